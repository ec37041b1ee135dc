# shellcheck shell=bash
# A failover makes nothing worse, and a narrow link causes none. The arguments name the part to play.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
. "${0%/*}/../harness/story.sh"
. "${0%/*}/../harness/slow_links.sh"
here=${0%/*}

# `wait_at NAME NETNS ADDRESS PORT` starts a client that waits in silence, and notes its fate in NAME.client.
wait_at() {
    setpriv --pdeathsig KILL nsenter --net="$2" python3 "$here/waiting_client.py" "$3" "$4" >"$1.client" 2>&1 8>&- 9<&- &
    disown
    soon is waiting cat "$1.client"
}
clients_are() { local name; for name in "${@:2}"; do is "$1" tail -n 1 "$name.client" || return; done; }
resolve() { within app busybox ping "-$1" -c 1 -W 1 "$2" | sed -n 's/^PING .*(\(.*\)):.*/\1/p'; }
nodes_of() { sorted docker service ps -f desired-state=running --format '{{.Node}}' "$1"; }
# `server NAME FLAG…` greets each client, and then says nothing more.
server() { create "$@" --network back busybox busybox nc -ll -p 80 -e sh -c 'echo hello; sleep 9999'; }

outages() {
    local name app web to_db=(virtual virtual6 direct loopback outside global)
    docker network create -d overlay --ipv6 back
    docker node update --availability pause manager1
    server db --label shoal.on-partition=stop -p 5432:80
    server all --label shoal.on-partition=stop --mode global --constraint node.role==worker
    server files --mount src=files,dst=/files
    # A replacement on the other node never finishes its start.
    server web -e 'NODE={{.Node.Hostname}}' --health-cmd 'test $NODE = worker1' --health-interval 1s --health-start-period 1h
    for name in db all files web; do soon is 1/1 replicas $name; done
    docker node update --availability active manager1
    create app --network back --constraint node.role==manager busybox sleep 9999
    soon is 1/1 replicas app
    app=$(seen_on manager1 "/proc/$(docker inspect -f '{{.State.Pid}}' "$(containers app)")/ns/net")
    wait_at virtual "$app" "$(resolve 4 db)" 80
    wait_at virtual6 "$app" "$(resolve 6 db)" 80
    wait_at direct "$app" "$(resolve 4 tasks.db)" 80
    wait_at loopback "$NETNS/manager1" 127.0.0.1 5432
    in_net switch ip address add "$(address_of manager1 | sed 's/[0-9]*$/200/')/24" dev br0
    wait_at outside "$NETNS/switch" "$(address_of manager1)" 5432
    wait_at global "$app" "$(resolve 4 all)" 80
    wait_at files "$app" "$(resolve 4 files)" 80
    wait_at web "$app" "$(resolve 4 web)" 80
    web=$(on worker1 containers web)

    host unplug worker1
    soon is 'manager1 worker1' nodes_of web
    host plug worker1
    soon is worker1 nodes_of web
    is "$web" on worker1 containers web
    clients_are waiting "${to_db[@]}" files web

    host unplug worker1
    host kill worker1
    soon is manager1 nodes_of db
    soon_seconds=10 soon clients_are reset "${to_db[@]}"
    # This task waits for its node, and may be alive for all that anybody knows.
    clients_are waiting files
    host reboot worker1
    host plug worker1
    soon clients_are reset files web
    soon is 1/1 replicas all
}

upsets() { cat "$HOSTS"/*/daemon.log | grep -E 'leadership changed|node is down|session (opened|ended)'; }
has_sent() { [ "$(in_net manager1 tc -s qdisc show dev eth0 | awk '/Sent/ { print $2 }')" -gt "$1" ]; }
has_config() { docker exec "$(containers reader)" cat /big | cmp - big; }

# Starts a fenced task on a node. Then all that the leader sends passes a link of 256 kbit/s, whose queue holds half a minute.
narrow_down() {
    create db --label shoal.on-partition=stop --constraint "node.hostname==$1" busybox sleep 9999
    soon is 1/1 replicas db
    db=$(on "$1" containers db)
    upsets >upsets.before
    in_net manager1 tc qdisc add dev eth0 root tbf rate 256kbit burst 4k limit 1m
    head -c 450k /dev/urandom >big
}

large_entry() {
    narrow_down manager2
    on manager2 docker config create big big &
    local creation=$!
    # A read passes the entry, and a write waits behind it.
    soon has_sent 100000
    is 1/1 replicas db
    echo small | docker config create small -
    wait $creation
    upsets | diff upsets.before - >&2
    is "$db" on manager2 containers db
}

narrow_link() {
    narrow_down "$1"
    docker config create big big
    create reader --config big --constraint "node.hostname==$1" busybox sleep 9999
    soon on "$1" has_config
    upsets | diff upsets.before - >&2
    is "$db" on "$1" containers db

    # A new session begins with all configs again. The next task arrives behind them.
    host crash "$1"
    create next --constraint "node.hostname==$1" busybox sleep 9999
    soon is 1/1 replicas next
    is "$db" on "$1" containers db
}

"$@"
