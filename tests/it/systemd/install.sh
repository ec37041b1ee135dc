#!/usr/bin/env bash
# `shoal install` and `shoal uninstall` on one machine.
. "$(dirname "$0")/lib.sh"
daemon_pid() { on 1 systemctl show --value --property MainPID shoal; }
up 1

says 'write /usr/local/bin/shoal' install_shoal 1 --dry-run
is_clean 1
fails on 1 getent group shoal

says 'start shoal.service' on 1 /root/shoal install --user admin
# It reports a misplaced key, but does not fail for it.
is '' on 1 sh -c 'systemd-analyze verify /usr/local/lib/systemd/system/shoal*.service 2>&1'
says 'Server' desk ssh admin@m1 shoal version
refuses 'only root' desk ssh admin@m1 shoal install
says 'replicas' on 1 cat /usr/local/share/man/man1/shoal-service-create.1
on 1 bash -n /usr/local/share/bash-completion/completions/shoal

pid=$(daemon_pid)
is 'Nothing to change.' on 1 /root/shoal install
is "$pid" daemon_pid

# Another binary restarts the daemon, but no container.
import_busybox 1
on 1 shoal run -d --name db -p 80:80 -v data:/data --stop-signal INT busybox \
    sh -c 'trap "echo clean >/data/end; exit" INT; while :; do sleep 0.1; done'
container=$(on 1 shoal inspect -f '{{.State.Pid}}' db)
echo next >>"$LAB/m1/root/root/shoal"
says 'restart shoal.service' on 1 /root/shoal install
[ "$(daemon_pid)" != "$pid" ]
is "$container" on 1 shoal inspect -f '{{.State.Pid}}' db

on 1 shoal init >/dev/null
holds_address() { says 10.98.0.200 on 1 ip address show dev eth0; }
on 1 shoal ingress floating add 10.98.0.200
holds_address
refuses 'part of a cluster' on 1 shoal uninstall --purge
says 'stop the containers' on 1 shoal uninstall --dry-run
is "$container" on 1 shoal inspect -f '{{.State.Pid}}' db
says 'data stays in /var/lib/shoal' on 1 shoal uninstall
eventually is_clean 1
is clean on 1 cat /var/lib/shoal/volumes/data/_data/end
says 'Nothing to change' on 1 /root/shoal uninstall

# A new installation finds the data. Purging deletes it, but not what is mounted in it.
on 1 /root/shoal install >/dev/null
is db on 1 shoal ps -a --format '{{.Names}}'
on 1 sh -ec 'mkdir /srv/share "/var/lib/shoal/a share"; touch /srv/share/file; mount --bind /srv/share "/var/lib/shoal/a share"'
# The floating IP goes too if no daemon runs.
eventually holds_address
on 1 systemctl stop shoal
holds_address
on 1 shoal uninstall --purge --force
eventually is_clean 1
on 1 test ! -e /var/lib/shoal -a -e /srv/share/file
fails on 1 getent group shoal
