# shellcheck shell=bash
# The files of a manager and a worker that use everything get flipped bits, are cut short, and are removed. No task
# notices, and the nodes show what they showed before. The arguments name the parts, and damaged_files.py has the rules.
. "${0%/*}/../harness/story.sh"
here=${0%/*}
nodes='manager1 worker1'

files() { python3 "$here/damaged_files.py" "$@"; }
# The data root as its host sees it.
root() { seen_on "$1" "$HOSTS/$1/data"; }
# `kinds NODE RULES` prints the kinds of files that have one of these rules, which are a regular expression.
kinds() { files list "$(root "$1")" | awk "\$2 ~ /^($2)\$/ { print \$1 }"; }
is_ready() { is Ready docker node ls -f "name=$1" --format '{{.Status}}'; }
copy_time() { volume data '{{range .Copies}}{{.AsOf}}{{end}}' | grep ^2; }
has_new_copy() { local time; time=$(copy_time) && [ "$time" != "$1" ]; }

use_everything() {
    local node
    printf hush | docker secret create word -
    printf 'RESTIC_PASSWORD=word\n' | shoal secret create backup -
    docker network create -d overlay --attachable shop
    shoal svc create -d --name web --mode global --stop-signal KILL --network shop --secret word -p 8080:80 \
        --route shop.test:80 busybox httpd -f -h /run/secrets
    docker node update --label-add disk=yes worker1
    create db --constraint node.labels.disk==yes --network shop --mount src=data,dst=/data \
        busybox sh -c 'echo row >>/data/rows; exec sleep 99999'
    create probe --mode global --network shop --restart-delay 0s --update-parallelism 0 --update-monitor 1ms \
        busybox sh -c 'echo started; exec sleep 99999'
    shoal swarm update --access-log --task-history-limit 1
    for node in $nodes; do
        setpriv --pdeathsig KILL nsenter --net="$NETNS/$node" socat -u UDP-RECV:514,bind=127.0.0.1 /dev/null 8>&- 9<&- &
        disown
    done
    shoal audit send udp://127.0.0.1:514
    mkdir context
    printf 'FROM busybox\nRUN --mount=type=cache,target=/cache echo built >/built\n' >context/Dockerfile
    for node in $nodes; do
        use "$node"
        shoal build -q -t own context
        docker network create --subnet 10.77.1.0/24 --label rack=17 local
        docker volume create --label rack=17 kept
        docker run -d --name own --restart always --stop-signal KILL --network local -p 8081:80 -v kept:/kept -e RACK=17 \
            --log-driver syslog --log-opt syslog-address=udp://127.0.0.1:514 \
            own sh -c 'echo row >>/kept/rows; echo started; exec httpd -f -h /kept'
        docker run -d --name bridged --stop-signal KILL busybox sleep 99999
        docker run --name ended --network shop busybox sh -c 'exit 17' || true
        docker exec -d own sleep 99999
    done
    use manager1
    soon is true volume data '{{.Materialized}}'
    docker node update --label-add disk=yes manager1
    shoal volume update data --copies 1 --copy-every 1s --size 128m
    soon copy_time
    soon is '1/1 2/2 2/2' docker service ls --format '{{.Replicas}}'
    mkdir wiki; echo hello >wiki/motd
    echo 'services: {app: {image: busybox, command: sleep 99999, stop_signal: SIGKILL, volumes: ["./motd:/motd"]}}' >wiki/compose.yaml
    (cd wiki && git init -q && git add -A && shoal deploy)
    shoal volume backup data --to "$PWD/repository"
    soon is hush nsenter --net="$NETNS/manager1" curl -fsSk --noproxy '*' -m 10 -L \
        --resolve shop.test:80:127.0.0.1 --resolve shop.test:443:127.0.0.1 http://shop.test/word
    has 404 nsenter --net="$NETNS/manager1" curl -sSk --noproxy '*' -m 10 \
        --resolve shop.test:443:127.0.0.1 https://shop.test/missing
    # A daemon that stops in order records its execs.
    for node in $nodes; do host restart "$node"; done
    soon probe
    # The log of a removed task is kept.
    shoal svc create -q --name gone --mode global --stop-signal KILL busybox sh -c 'echo started; exec sleep 99999'
    docker service rm gone
    rows=$(on worker1 within db cat /data/rows)
    soon is hush page worker1 8080/word
    for node in $nodes; do on "$node" facts >"$node.before"; done
    tasks >tasks.before
}

# Everything that a node says about what runs on it.
facts() {
    local ids
    ids=$(containers web; containers db)
    # shellcheck disable=SC2086 # `ids` is a list.
    docker inspect -f '{{.Id}} {{.Name}} {{.Image}} {{.State.Status}} {{.State.Pid}} {{.State.StartedAt}} {{.State.ExitCode}}
        {{.State.Error}} {{json .Config}} {{json .HostConfig}} {{json .Mounts}} {{json .NetworkSettings}}' $ids own bridged ended
    docker volume inspect kept
    docker network inspect -f '{{.Id}} {{json .IPAM}} {{json .Labels}}' local bridge
    docker info -f '{{.Swarm.NodeID}} {{.Swarm.NodeAddr}} {{.Swarm.LocalNodeState}}'
}
tasks() { docker service ps -f desired-state=running --no-trunc --format '{{.ID}} {{.Node}}' web db wiki_app | sort; }
same() { "${@:2}" >now && diff "$1.before" now >&2; }

# Replaces a task on each node. A node can only do that after it has acted on all of its assignments.
probe() {
    local round
    round=$(date +%s%N)
    update --env-add "ROUND=$round" probe && soon runs_round manager1 && soon runs_round worker1
}
runs_round() { on "$1" within probe env | grep -qx "ROUND=$round"; }

is_unharmed() {
    local node
    soon is_ready manager1
    soon probe
    same tasks tasks
    is "$(one_line "$rows")" on worker1 within db cat /data/rows
    for node in $nodes; do
        use "$node"
        same "$node" facts
        is built docker exec own cat /built
        is row page "$node" 8081/rows
        soon is hush page "$node" 8080/word
        refused 'in use' docker volume rm kept
        docker events --since 1h --until "$(this_moment)"
        no_match panicked "$HOSTS/$node/daemon.log"
    done
    use manager1
    # This crosses the mesh.
    soon within web busybox ping -c 1 -W 1 tasks.db
    shoal audit
    soon has_new_copy "$(copy_time)"
}

# `hurt NODE HOW KIND…` damages files while the node's daemon is down.
hurt() {
    echo "$*" >&2
    host kill-daemon "$1"
    files "$2" "$(root "$1")" "${@:3}" >hurt
    test -s hurt
    host start-daemon "$1"
}

# This test restores the files whose loss needs an operator.
save() { (cd "$(root "$1")" && shopt -s nullglob && tar -c --xattrs certs/node.* images/blobs volumes/*/stamp.*) >saved.tar; }
put_back() { host kill-daemon "$1"; tar -x --xattrs -C "$(root "$1")" -f saved.tar; host start-daemon "$1"; }
still_run() { local id; for id in $2; do is true on "$1" docker inspect -f '{{.State.Running}}' "$id"; done; }

rules() {
    local roots=() node
    for node in $nodes; do roots+=("$(root "$node")"); done
    soon files check "${roots[@]}"
}

# shellcheck disable=SC2046 # `kinds` prints a list.
together() {
    local how node wanted
    for how in flip cut remove; do
        wanted='state|plain|identity'
        [ $how != remove ] || wanted='state|plain|mark'
        for node in $nodes; do
            hurt "$node" $how $(kinds "$node" "$wanted")
            has 'the disk may be failing' on "$node" docker info -f '{{.Warnings}}'
        done
        is_unharmed
    done
}

# `apart NODE` damages one kind of file at a time. That takes over a hundred rounds, so each node has a test of its own.
apart() {
    local node=$1 kind how rule running
    for kind in $(kinds "$node" '.*'); do
        for how in flip cut remove; do
            # An earlier round may have removed it for good.
            rule=$(files list "$(root "$node")" | awk -v kind="$kind" '$1 == kind { print $2 }')
            case $rule-$how in
            -* | mark-flip | mark-cut | stamp-flip | stamp-cut) continue ;;
            blob-* | identity-remove | stamp-remove)
                running=$(on "$node" docker ps -q)
                save "$node"
                hurt "$node" $how "$kind"
                [ "$rule" != identity ] || soon has 'shoal join' on "$node" docker info -f '{{.Swarm.Error}}'
                still_run "$node" "$running"
                put_back "$node"
                ;;
            *) hurt "$node" $how "$kind" ;;
            esac
            is_unharmed
        done
    done
}
apart_on_manager() { apart manager1; }
apart_on_worker() { apart worker1; }

use_everything
for part; do $part; done
