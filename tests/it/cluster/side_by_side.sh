# shellcheck shell=bash
# The scripts of side_by_side.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
# shellcheck disable=SC2154 # The test or its prelude sets `cgroup`, `here` and `far`.
set -e

# `member N [NAME]` starts a daemon, and `on N …` talks to it. `who N URL` asks from the task of `web` there.
# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
prepare_members() {
    ln -s "$1" bin/shoal
    member() {
        shoal daemon --data-root "$PWD/d$1" --run-root "/run/m$1" --socket "$PWD/$1.sock" --hostname "${2:-m$1}" \
            --cgroup-parent "$cgroup/m$1" --listen 0.0.0.0:$((2476 + $1)) --wireguard userspace 2>>daemon.log &
        pid[$1]=$!
        soon on "$1" ps
        [ -n "$(on "$1" images -q)" ] || on "$1" load -i image.tar
    }
    on() { shoal -H "unix://$PWD/$1.sock" "${@:2}"; }
    task() { on "$1" ps -qf "label=com.docker.swarm.service.name=${2:-web}"; }
    who() { on "$1" exec "$(task "$1")" timeout 2 wget -qO- "$2"; }
    serve() {
        on "$1" svc create -d --stop-signal KILL -e 'NODE={{.Node.Hostname}}' "${@:2}" busybox sh -c 'mkdir -p /w/cgi-bin; cd /w
            echo $NODE >index.html; printf "\043!/bin/sh\necho; echo \$REMOTE_ADDR" >cgi-bin/who; chmod +x cgi-bin/who; exec httpd -f'
    }
    answers() { for n in $(seq 24); do curl -sS -m 2 "$1" || return; done | sort -u | xargs; }
    on 0 save -o image.tar busybox
}

same_host_name() {
    member 1; on 1 init --advertise-addr 127.0.0.1
    member 2 m1; on 2 join --token "$(on 1 join-token -q worker)" --advertise-addr 127.0.0.1 127.0.0.1:2477
    name=m1-$(on 2 info -f '{{.Swarm.NodeID}}' | cut -c-8)
    for command in info 'node ls'; do soon eval "on 1 $command 2>&1 | grep 'WARNING: node .$name.: its host name .m1. belongs to'"; done
    serve 1 --name bound --mode global --constraint node.hostname==m1
    serve 1 --name web --mode global -p 8080:80
    soon is "m1 $name" answers 127.0.0.1:8080
    is m1 on 1 svc ps bound --format '{{.Node}}'
}

proxy_of_a_later_member() {
    member 1; on 1 init --advertise-addr "$here"
    member 2; on 2 join --token "$(on 1 join-token -q worker)" --advertise-addr "$here" "$here:2477"
    on 4 join --token "$(on 1 join-token -q worker)" "$here:2477"
    on 1 node update --label-add shoal.ingress=false m1; on 1 node update --label-add shoal.ingress=true m2
    on 1 network create -d overlay net
    # The first member is in the network too, so the main table leads into its mesh.
    serve 1 --name web --mode global --network net --route web.test:80,tls=off
    routed() { for n in $(seq 24); do curl -fsS -m 2 -H 'Host: web.test' 127.0.0.1 || return; done | sort -u | xargs; }
    soon is 'm1 m2 worker1' routed
}

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
# shellcheck disable=SC2086 # `pair` is a list of words.
neighbouring_ports() {
    member 1; on 1 init --advertise-addr "$here"
    # Each control port is the bulk port of the member before it.
    for n in 2 3; do member $n; on $n join --token "$(on 1 join-token -q worker)" --advertise-addr "$here" "$here:2477"; done
    on 4 join --token "$(on 1 join-token -q worker)" "$here:2477"
    on 1 network create -d overlay net; on 1 network create -d overlay other
    serve 1 --name web --mode global --network net -p 8080:80
    serve 1 --name apart --network other --constraint node.hostname==m3
    address() { on "$1" inspect -f "{{.NetworkSettings.Networks.${3:-net}.IPAddress}}" "$(task "$1" "$2")"; }
    sees() { is "[::ffff:$(address "$1")]" who "$1" "$(address "$2")/cgi-bin/who"; }
    for pair in '1 2' '3 1' '2 3' '1 4' '2 4' '4 3'; do soon sees $pair; done
    for door in 127.0.0.1 $far; do soon is 'm1 m2 m3 worker1' answers "$door:8080"; done
    soon who 2 web; soon who 3 "$here:8080"
    # The first member does not know the other network.
    soon is m3 eval 'on 3 exec $(task 3 apart) wget -qO- 127.0.0.1'
    far_task=$(address 3 apart other)
    is apart on 1 exec "$(task 1)" sh -c "timeout 0.5 wget -qO- ${far_task:?} || echo apart"
    soon on 1 net check
    on 2 network inspect -v net | grep '"web"'
    # The first member's bulk port has moved, and is closed to containers there too.
    moved=$(sed -n '/changed the bulk port because another daemon/{s/.*port=//p;q}' daemon.log)
    soon eval "nft list ruleset | grep -A5 'set daemon_ports' | grep -w ${moved:?}"

    # A member that leaves takes only its own routes and rules along.
    on 2 leave; soon is 'm1 m3 worker1' answers "$far:8080"; soon sees 3 4
}

ports_of_a_killed_member() {
    member 1; on 1 init --advertise-addr 127.0.0.1
    member 2; on 2 join --token "$(on 1 join-token -q worker)" --advertise-addr 127.0.0.1 127.0.0.1:2477
    serve 1 --name web --constraint node.hostname==m1 -p 8080:80
    soon is m1 answers 127.0.0.1:8080
    # Whichever member has the port now, the second one gets it while the first is down.
    kill -9 "${pid[1]}"
    holders() { nft list ruleset | grep -c '8080 : goto'; }
    table=shoal-$(ip -o link show type vxlan | grep 02:53:0a:ff:00:02 | sed -E 's/^[0-9]+: s(.{6})x.*/\1/')-net
    soon eval "nft list map inet $table published | grep 8080"
    member 1; soon is 1 holders
    kill -9 "${pid[2]}"
    soon on 1 svc update -d --force web
    soon eval "nft list map inet $table published >map && no_match 8080 map"
    soon is m1 answers 127.0.0.1:8080
}

tunnel_of_a_killed_member() {
    member 1; on 1 init; serve 1 --name web -p 8080:80; soon is m1 answers 127.0.0.1:8080
    kill -9 "${pid[1]}"
    # Its task still runs, and is not cut off.
    member 3; on 3 init; grep 'a node of another cluster' daemon.log; on 3 leave --force
    soon is m1 answers 127.0.0.1:8080
    mv d1 gone
    on 3 init; serve 3 --name web -p 8080:80; soon is m3 answers 127.0.0.1:8080
    is 1 sh -c 'ip -o link show type vxlan | wc -l'
}

seven_members() {
    member 1; on 1 init --advertise-addr 127.0.0.1
    for n in 2 3 4 5 6 7; do member $n; done
    # They race for member indexes and ports.
    for n in 2 3 4 5 6 7; do
        role=worker; [ $n -gt 3 ] || role=manager
        on $n join --token "$(on 1 join-token -q $role)" --advertise-addr 127.0.0.1 127.0.0.1:2477 & joins[n]=$!
    done
    for join in "${joins[@]}"; do wait "$join"; done
    on 1 network create -d overlay net
    serve 1 --name web --mode global --network net -p 8080:80
    address() { on "$1" inspect -f '{{.NetworkSettings.Networks.net.IPAddress}}' "$(task "$1")"; }
    sees() { is "[::ffff:$(address "$1")]" who "$1" "$(address "$2")/cgi-bin/who"; }
    everyone() { for n in $(seq 50); do curl -sS -m 2 127.0.0.1:8080 || return; done | sort -u | xargs; }
    for n in 1 2 3 4 5 6 7; do soon sees $n $((n % 7 + 1)); soon who $n web; done
    soon is 'm1 m2 m3 m4 m5 m6 m7' everyone
    soon on 1 net check
    no_match 'a local process is using it' daemon.log

    kill "${pid[1]}"; wait "${pid[1]}"; member 1; soon sees 1 7
    on 7 leave; soon is 'm1 m2 m3 m4 m5 m6' everyone; soon sees 6 1
}
