# shellcheck shell=bash
# The scripts of faulty_nodes.rs.
# shellcheck disable=SC2329 # The last line calls these functions.
# shellcheck disable=SC2016 # The containers expand each `$` in single quotes.
. "${BASH_SOURCE%/*}/../harness/story.sh"

conditions() { shoal status --all || true; }
node_of() { docker service ps -f desired-state=running --format '{{.Node}}' "$1"; }
address() { docker node inspect -f '{{.Status.Addr}}' "$1"; }
# `drop NODE MATCH` drops the packets that arrive at a node, and `allow NODE` ends that.
drop() { nsenter --net="$NETNS/$1" nft "table inet fault { chain in { type filter hook prerouting priority -400; $2 drop; }; }"; }
allow() { nsenter --net="$NETNS/$1" nft delete table inet fault; }
site() {
    create web -e V=1 --update-order start-first --update-monitor 1s "$@" \
        busybox sh -c 'echo $V >/tmp/index.html; exec httpd -f -h /tmp'
}

closed_port() {
    site -p 8080:80 --constraint node.role==manager
    soon is 1 page manager1 8080
    drop worker1 'udp dport 4789'
    soon has 'no path through the mesh' conditions
    shoal svc update -q --constraint-rm node.role==manager --env-add V=2 --replicas 2 web
    is 'manager1 manager1' node_of web

    docker node update --availability pause manager1
    shoal svc update --env-add V=3 web 2>update.log &
    soon has "other nodes can't reach" cat update.log
    is 2 lines containers web
    allow worker1
    wait $!
    is 3 page manager1 8080
}

relay() {
    docker network create -d overlay back
    site --network back --constraint node.hostname==worker1
    create client --network back --constraint node.hostname==worker2 busybox sleep 600
    fetch() { on worker2 within client timeout 2 wget -qO- web; }
    soon is 1 fetch
    drop worker1 "ip saddr $(address worker2)"
    drop worker2 "ip saddr $(address worker1)"
    soon has relay shoal net check
    soon is 1 fetch
}

lost_leader() {
    local leader follower third
    leader=$(leader)
    read -r follower third <<<"$(printf 'manager%s\n' 1 2 3 | grep -v "$leader" | xargs)"
    use "$leader"
    site -p 8080:80 --label shoal.routes=web.test:80,tls=off --constraint "node.hostname==$third"
    route() { nsenter --net="$NETNS/$follower" curl -fsS --noproxy '*' -m 2 -H 'Host: web.test' http://127.0.0.1; }
    soon is 1 page "$follower" 8080
    drop "$follower" "ip saddr $(address "$leader")"
    drop "$leader" "ip saddr $(address "$follower")"
    soon is_down "$follower"
    shoal svc update -q --env-add V=2 web
    soon is 2 page "$follower" 8080
    soon is 2 route
    is_down "$follower"
}

bad_tasks() {
    docker node update --availability pause manager1
    create crasher -e 'NODE={{.Node.Hostname}}' busybox sh -c '[ $NODE = manager1 ] && sleep 600'
    shoal svc create -q --name deaf --no-resolve-image --stop-grace-period 1s busybox sh -c 'trap "" TERM; sleep 600 & wait'
    shoal svc create -q --name stuck --no-resolve-image --stop-grace-period 1s --update-monitor 1s busybox sleep 600
    docker node update --availability active manager1

    # A process that waits for the answer to a request that a FUSE server has read can't be killed.
    python3 "${BASH_SOURCE%/*}/dead_file_server.py" "$(on worker1 containers stuck)" 8>&- 9<&- >server.log 2>&1 &
    local server=$!
    soon has mounted cat server.log
    on worker1 docker exec -d "$(on worker1 containers stuck)" stat /tmp/file
    soon has asked cat server.log
    update --force stuck

    shoal svc update -q --force --update-monitor 1s --stop-signal KILL deaf
    has 'killed after its grace period of 1s' shoal svc ps --no-trunc deaf
    soon is manager1 node_of crasher
    soon has 'task `stuck.1` on node `worker1` has not ended after SIGKILL' conditions
    soon is completed state stuck
    kill $server
    soon lacks SIGKILL conditions
}

rejoin() {
    local token
    token=$(docker swarm join-token -q worker)
    on worker1 docker swarm leave
    on worker1 docker swarm join --token "$token" "$(docker node inspect -f '{{.ManagerStatus.Addr}}' manager1)"
    soon is ready docker node inspect -f '{{.Status.State}}' worker1
    is 2 lines docker node ls -qf name=worker1
    shoal node drain worker1
}

"$@"
