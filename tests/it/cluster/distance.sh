# shellcheck shell=bash
# A cluster is formed and used across slow links, and must never take them for a fault. The arguments are the far host or
# `all`, the round trip in milliseconds, the loss in percent, and the parts to run. The times that it prints are not checked.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
. "${0%/*}/../harness/story.sh"
. "${0%/*}/../harness/slow_links.sh"

# Each look is a request across the slow links.
# shellcheck disable=SC2034 # `soon` reads it.
soon_pause=0.5
REST_SECONDS=${REST_SECONDS:-120}
far=$1
beginning=$(this_moment)
move_away "$1" "$2" "$3"

# Gives the hosts' present processes priority over other tests. A daemon that waits two seconds for a CPU loses its
# session, which says nothing about distance. With autogroups, the kernel weighs whole sessions, and threads only within them.
# A cgroup with more shares would not do: on cgroup v1 it can take the real-time priority from Raft.
favour_hosts() {
    local node pid threads
    for node in $nodes; do
        host find "$node"
        for pid in $(pgrep --ns "$init_pid" --nslist pid); do
            threads=("/proc/$pid/task/"*)
            # A thread may have ended, and not every kernel has autogroups.
            { renice --priority -10 -p "${threads[@]##*/}"; echo -10 >"/proc/$pid/autogroup"; } 2>/dev/null || true
        done
        is -10 ps -o nice= -p "$init_pid"
    done
}
favour_hosts

timed() {
    local began=${EPOCHREALTIME/./}
    "${@:2}"
    echo "$1: $(((${EPOCHREALTIME/./} - began) / 1000)) ms" >&2
}
managers() { sorted docker node ls -f role=manager --format '{{.ManagerStatus}}'; }
join() { on "$1" shoal join --token "$(shoal join-token -q "${1%[0-9]}")" "$(address_of manager1)"; }
post() { curl -fsS -m 60 -o /dev/null --unix-socket "$HOSTS/$1/run/shoal.sock" "http://shoal$2" --json "${@:3}"; }
form() {
    shoal init ${ELECTION_TICK:+--election-tick "$ELECTION_TICK"}
    for node in manager2 manager3 worker1 worker2; do join $node; done
    soon is 'Ready Ready Ready Ready Ready' docker node ls --format '{{.Status}}'
    soon is 'Leader Reachable Reachable' managers
}

# `write HOST` changes the store through that manager, and prints how many seconds that took.
write() { post "$1" /configs/create "{\"Name\": \"note-$SRANDOM\", \"Data\": \"eA==\"}" -w '%{time_total}\n'; }

# With a vote, a manager this far away would leave the leader without a lease, and the cluster could not write.
if [ "$4" = no_vote ]; then
    shoal init
    join "$far" || true
    soon grep -q "so it can't become a voter" "$HOSTS/manager1/daemon.log"
    write manager1
    soon_seconds=120 soon refused "\`$far\` can't vote yet" shoal status
    shoal node demote "$far"
    soon is Leader managers
    # The other fix.
    shoal swarm update --election-tick 30
    host restart manager1
    soon shoal node promote "$far"
    soon is 'Leader Reachable' managers
    write "$far"
    exit
fi

# All tasks run on the workers. `client` asks `web` through the overlay, and `db` is fenced if its node loses the leader.
deploy() {
    mkdir out
    cat >shop.yaml <<END
services:
  web:
    image: busybox
    # Like a real server, it finishes its open connections after the stop signal. One that has lost a packet takes a second.
    # If that was its SYN, the server can't know of it yet, so it listens for that second too.
    command:
      - sh
      - -c
      - |
        trap 'sleep 1; while busybox netstat -tn | grep -Eq ":80 .*(SYN_RECV|ESTABLISHED|FIN_WAIT1)"; do sleep 0.1; done; exit' TERM
        httpd -f -p 80 -h /etc & wait
    x-routes: ["shop.test:80,tls=off"]
    deploy: {replicas: 2, placement: &workers {constraints: [node.role==worker]}, update_config: {monitor: 1s}}
  client:
    image: busybox
    command: [sh, -c, 'echo started; while sleep 0.5; do wget -qO- http://web/hostname || echo failed; done >>/out/overlay 2>&1']
    stop_signal: SIGKILL
    volumes: [{type: bind, source: "$PWD/out", target: /out, x-one-writer: false}]
    deploy: {mode: global, placement: *workers}
END
    shoal stack deploy -c shop.yaml shop
    shoal svc create -q --name db --constraint node.role==worker --on-partition stop --stop-signal KILL \
        --mount src=data,dst=/data --mount "type=bind,src=$PWD/out,dst=/out" busybox \
        sh -c 'echo started >>/out/db; test -e /data/rows || head -c 1m /dev/urandom >/data/rows; exec sleep 9999'
}
visit() { in_net manager2 curl -fsS --noproxy '*' -m 20 -H 'Host: shop.test' http://127.0.0.1/hostname; }
begin_visits() {
    soon visit
    soon has_answers overlay
    : >out/overlay
    # Without `exec`, the shell would keep copies of both descriptors, and the test would never see the script end.
    (exec 8>&- 9<&-; while kill -0 $$ && sleep 0.5; do visit || echo failed; done >>out/route 2>&1) &
    disown
}
has_answers() { grep -qx 'shop-web-[0-9]' "out/$1"; }

logged() { cat "$HOSTS"/*/daemon.log | grep "$@" || test $? = 1; }
upsets() { logged -E 'leadership changed|node is down|session ended|manager is unreachable'; }
tasks() { sorted docker service ps -q "$@"; }
containers_of() { local node; for node in worker1 worker2; do on $node containers "$1"; done; }
# `settle SERVICE…` accepts the tasks and containers that these services have now.
settle() { local name; for name; do { tasks "$name"; containers_of "$name"; } >"$name.settled"; done; }
# Since the cluster was formed, nothing has happened that nobody asked for.
is_calm() {
    local name
    upsets | diff upsets.accepted - >&2
    for name in shop_web shop_client db; do { tasks $name; containers_of $name; } | diff $name.settled - >&2; done
    is "$db_starts" lines cat out/db
    has_answers route
    has_answers overlay
    no_match -B 1 failed out/route out/overlay
    shoal events --since "$beginning" --until "$(this_moment)" -f type=condition -f event=begin --format '{{.Actor.Attributes.kind}} {{.Text}}' >conditions
    no_match -Ev "^($true_conditions) " conditions
    no_match -Ev "^(began|ended) ($true_conditions) " team.alerts
}

# `holds SERVICE PATH FILE`: the service's container on this node has the content of FILE at PATH.
holds() { docker exec "$(containers "$1")" cat "$2" | cmp - "$3" >&2; }

rest() { sleep "$REST_SECONDS"; }

# An image that only manager1 has reaches both workers in a rolling update.
release() {
    mkdir image
    head -c 1200k /dev/urandom >image/noise
    printf 'FROM busybox\nCOPY noise /\n' >image/Dockerfile
    shoal build -q -t web:2 image
    shoal svc update -q --image web:2 shop_web
    # The update is complete while its last old task still drains.
    soon is 2 lines containers_of shop_web
    for node in worker1 worker2; do on $node holds shop_web /noise image/noise; done
    settle shop_web
}

# It takes seconds to cross a lossy link, in Raft's log and in the sessions, whose heartbeats wait behind it.
big_config() {
    head -c 450k /dev/urandom >big
    docker config create big big
    shoal svc create -q --name reader --mode global --constraint node.role==worker --config big --stop-signal KILL busybox sleep 9999
    for node in worker1 worker2; do on $node holds reader /big big; done
}

move() {
    local from to
    from=$(volume data '{{.Node}}')
    to=$(printf '%s\n' worker1 worker2 | grep -vx "$from")
    cp "$HOSTS/$from/data/volumes/data/_data/rows" rows
    shoal volume move data "$to"
    soon on "$to" holds db /data/rows rows
    db_starts=$((db_starts + 1))
    settle db
}

reach() {
    is 'started started' on manager3 shoal svc logs --raw shop_client
    is hello on manager3 shoal svc exec db echo hello
}

writes() {
    local node
    for node in manager1 manager2 manager3; do
        for _ in {1..21}; do write $node; done >seconds
        echo "median write through $node: $(sort -n seconds | sed -n 11p) s" >&2
    done
}

# The leader loses its cable. Writes go on after the election, and only that manager is missed.
failover() {
    is manager1 leader
    host unplug manager1
    timed 'first write after the loss of the leader' soon write manager2
    use manager2
    soon is_down manager1
    soon is 'Down Ready Ready Ready Ready' sorted docker node ls --format '{{.Status}}'
    is 1 lines logged 'node is down'
    host plug manager1
    soon is 'Ready Ready Ready Ready Ready' docker node ls --format '{{.Status}}'
    soon is 'Leader Reachable Reachable' managers
    upsets >upsets.accepted
    # The manager that was cut off sends an alert of its own.
    true_conditions+='|node_down|quorum_fragile|quorum_lost'
}

timed joining form
upsets >upsets.accepted
touch team.alerts
setpriv --pdeathsig KILL nsenter --net="$NETNS/manager2" python3 "${0%/*}/../harness/alert_receiver.py" 2>receiver.log 8>&- 9<&- &
disown
shoal alert add "http://$(address_of manager2):9000/team" --name team --wait 0s --severity notice
soon shoal alert test team
true_conditions='test|not_backed_up'
# On the longest links, the first piece of an image may take the 30 s after which its release gets a notice.
[ "$2" -le 150 ] || true_conditions+='|update_stuck'
timed deploying deploy
# By now netd and the proxy run, in sessions of their own.
favour_hosts
db_starts=1
begin_visits
settle shop_web shop_client db
for part in "${@:4}"; do
    timed "$part" "$part"
    is_calm
done
