#!/bin/bash
# Runs at both boots of the guest that `cargo xtask guest reboot` makes: Debian with systemd, AppArmor and ufw.
# shellcheck source-path=SCRIPTDIR/../it/harness
. ./scene.sh
image=example/postgres

step() { echo "guest: $*"; }

# On one emulated CPU, each attempt delays what it waits for.
soon_pause=1
hushed() { "$@" >attempt.txt 2>&1; }

# A client on another machine, to test the firewall.
plug_in_a_visitor() {
    ip netns add visitor
    ip link add wan type veth peer name eth0 netns visitor
    ip address add 198.51.100.1/24 dev wan
    ip link set wan up
    ip -n visitor address add 198.51.100.2/24 dev eth0
    ip -n visitor link set eth0 up
}
visit() { ip netns exec visitor curl -fsS -m 2 "http://198.51.100.1:$1/passwd"; }

# The guest has no time server. Any other finding would be a false alarm.
doctor_finds_nothing() {
    shoal doctor >doctor.txt || { cat doctor.txt; return 1; }
    no_match -P '^(warning|error|skipped) +(?!clock| )' doctor.txt
}

sql() { shoal exec -e PGPASSWORD=secret "$1" psql -h 127.0.0.1 -Atc "$2"; }
task() { shoal ps -q --filter label=com.docker.swarm.service.name=task; }
task_sql() { sql "$(task)" "$1"; }
processes() { shoal ps -q | sort | xargs shoal inspect -f '{{.Name}} {{.State.Pid}} {{.State.StartedAt}}'; }

package_is_installed() {
    ufw --force enable
    dpkg -i shoal.deb
    prints enabled systemctl is-enabled shoal
    systemd-analyze verify --man=no shoal.service shoal-containers.service
    doctor_finds_nothing
    mapfile -t import <postgres.args
    shoal "${import[@]}" <postgres.tar
    shoal init --advertise-addr 192.0.2.15 >/dev/null
    soon doctor_finds_nothing
    cat doctor.txt
}

databases_start() {
    # The log is kept in the volume, where it outlives the container.
    local settings=(--stop-signal INT -e POSTGRES_PASSWORD=secret "$image" start -c logging_collector=on)
    shoal run -d --name container --restart always --stop-timeout 30 -v container:/data "${settings[@]}"
    shoal svc create -d --name task --stop-grace-period 30s --mount source=task,target=/data "${settings[@]}"
    soon sql container 'create table kept as select generate_series(1, 1000) as n'
    soon task_sql 'create table kept as select generate_series(1, 1000) as n'
}

published_ports_wait_for_the_firewall() {
    shoal run -d --restart always --init -p 8080:80 "$image" httpd -f -h /etc
    shoal svc create -d --name web --init -p 8081:80 "$image" httpd -f -h /etc
    for port in 8080 8081; do
        soon prints 'root:*' curl -fsS -m 2 "http://127.0.0.1:$port/passwd"
        refused 'timed out' visit $port
        soon prints "*ufw allow $port/tcp*" shoal doctor
        ufw allow $port/tcp
        soon prints 'root:*' visit $port
    done
}

containers_are_confined() { sh apparmor.sh "$image"; }

an_upgrade_restarts_only_the_daemon() {
    local id group before daemon
    id=$(shoal run -d --init -m 64m --cpus 0.5 --cpuset-cpus 0 --pids-limit 50 --device /dev/kmsg "$image" sleep 10000)
    before=$(processes)
    daemon=$(systemctl show --value -p MainPID shoal)
    dpkg -i shoal.deb
    [ "$(systemctl show --value -p MainPID shoal)" != "$daemon" ]
    soon doctor_finds_nothing
    prints "$before" processes

    # The upgrade included a `daemon-reload`.
    group=/sys/fs/cgroup/system.slice/shoal-containers.service/$id
    prints $'67108864\n50000 100000\n0\n50' cat "$group"/{memory.max,cpu.max,cpuset.cpus,pids.max}
    shoal exec "$id" sh -c 'echo a device of a container >/dev/kmsg'
    prints '*05-shoal.link*' udevadm info /sys/class/net/s*-br0
}

# With a client connected, PostgreSQL ignores SIGTERM. Only its own stop signal ends it in time.
clients_stay_connected() {
    for id in container "$(task)"; do
        shoal exec -d -e PGPASSWORD=secret "$id" psql -h 127.0.0.1 -c 'select pg_sleep(10000)'
        soon prints 1 sql "$id" "select count(*) from pg_stat_activity where wait_event = 'PgSleep'"
    done
}

everything_is_back() {
    soon prints 500500 sql container 'select sum(n) from kept'
    soon prints 500500 task_sql 'select sum(n) from kept'
    soon prints 'root:*' visit 8080
    soon prints 'root:*' visit 8081
    soon prints 'Ready Active' shoal node ls --format '{{.Status}} {{.Availability}}'
    soon doctor_finds_nothing
    prints 'shoal-default (enforce)' shoal exec container cat /proc/1/attr/current
    prints running systemctl is-system-running
}

databases_needed_no_recovery() {
    for volume in container task; do
        cat "/var/lib/shoal/volumes/$volume/_data/log/"*.log >log.txt
        grep 'received fast shutdown request' log.txt
        grep 'database system is shut down' log.txt
        no_match -E 'interrupted|not properly shut down|recovery' log.txt
    done
}

removal_keeps_the_data() {
    dpkg --purge shoal
    soon eval 'ps -eo comm= >left.txt && no_match -E "shoal|postgres|httpd" left.txt'
    prints '' systemctl list-units --no-legend 'shoal*'
    no_match 2377 <(ufw status)
    test -e /var/lib/shoal/volumes/task/_data/PG_VERSION
}

# A boot is slow, so the steps after a failed one run too. In a condition, bash would ignore the failures inside a step.
steps() {
    for name; do
        step "${name//_/ }"
        "$name" &
        wait $! && continue
        step "FAILED: $name" | tee -a failures.txt
        journalctl --no-pager -n 20 -u shoal -u shoal-containers
    done
}

trap 'systemctl poweroff' EXIT
plug_in_a_visitor
if [ ! -e failures.txt ]; then
    touch failures.txt
    steps package_is_installed databases_start published_ports_wait_for_the_firewall containers_are_confined \
        an_upgrade_restarts_only_the_daemon clients_stay_connected
    trap - EXIT
    step rebooting
    systemctl reboot
else
    steps everything_is_back databases_needed_no_recovery removal_keeps_the_data
    no_match FAILED failures.txt
    step the reboot passed
fi
