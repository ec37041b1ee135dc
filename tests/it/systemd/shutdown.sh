#!/usr/bin/env bash
# Only a shutdown of the machine stops containers, and then each gets its own signal and grace.
. "$(dirname "$0")/lib.sh"

up 1
install_shoal 1
import_busybox 1
on 1 shoal init --advertise-addr 10.98.0.1
# It needs a second to stop, and the network. SIGTERM would end it without a note.
database='trap "sleep 1; ping -c1 10.98.0.254 && echo clean >>/data/notes; exit" INT; trap exit TERM
    echo start >>/data/notes; sleep 9999 & wait'
on 1 shoal run -d --name plain --restart always --stop-signal INT -v plain:/data busybox sh -c "$database"
on 1 shoal svc create -d --name task --stop-signal INT --mount src=task,dst=/data busybox sh -c "$database"
both_noted() {
    for volume in plain task; do
        [ "$(on 1 cat /var/lib/shoal/volumes/$volume/_data/notes | xargs)" = "$*" ] || return 1
    done
}
daemon_pid() { on 1 systemctl show --property MainPID --value shoal; }
daemon_is_not() {
    local now
    now=$(daemon_pid) && [ "$now" != 0 ] && [ "$now" != "$1" ]
}
eventually both_noted start

pid=$(on 1 shoal inspect --format '{{.State.Pid}}' plain)
on 1 grep -q '^0::/system.slice/shoal-containers.service/' "/proc/$pid/cgroup"
on 1 systemctl daemon-reload
on 1 systemctl restart shoal
on 1 systemctl stop shoal
on 1 systemctl start shoal
fails on 1 systemctl restart shoal-containers
fails on 1 shoal daemon --stop-containers
# By default, systemd gives up after five starts within ten seconds.
for _ in $(seq 6); do
    daemon=$(daemon_pid)
    on 1 systemctl kill --kill-whom main --signal KILL shoal
    eventually daemon_is_not "$daemon"
done
eventually on 1 shoal svc ls
[ "$(on 1 shoal inspect --format '{{.State.Pid}}' plain)" = "$pid" ] || fail "the container was restarted"
both_noted start || fail "a container was stopped without a shutdown"

# journalctl finds a line by its priority, and the line has no time of its own.
on 1 journalctl --unit shoal --priority info..info --output cat --grep '^shoal_daemon::process: serving the API'
on 1 journalctl --unit shoal --priority err..err --output cat --grep 'serving the API' && fail "wrong priority"

reboot_machine 1
eventually both_noted start clean start

# No daemon runs at this shutdown.
on 1 systemctl stop shoal
reboot_machine 1
eventually both_noted start clean start clean start
