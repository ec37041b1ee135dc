# shellcheck shell=dash
# The scripts of cluster_events.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
set -e

change_objects() {
    echo a | docker secret create key -; echo b | shoal secret update key -; docker secret rm key
    echo a | docker config create conf -; docker config rm conf
    docker network create -d overlay net; docker network rm net
    docker node update --availability drain worker1
    docker service create -d --no-resolve-image --name web --replicas 0 busybox sleep 600
    docker service scale -d web=1; docker service rm web
}

read_events() {
    events() { docker events --since 1 --until "$(this_moment)" "$@"; }
    ended() { events -f event=remove | grep -q 'service remove'; }
    soon ended
    events -f type=secret -f type=config -f type=service --format '{{.Scope}} {{.Type}} {{.Action}}'
    events -f scope=swarm -f network=net --format '{{.Action}}'
    events -f service=web -f event=update --format '{{json .Actor.Attributes}}'
    events -f node=worker1 | grep availability | sed 's/.* node update [a-z0-9]* //'
    events -f scope=local -f type=service; events -f secret=other
}

# shellcheck disable=SC2094 # No command writes a file that it reads.
follow_changes() {
    create() { docker service create --no-resolve-image --stop-signal KILL --name "$@"; }
    for name in grown updated undone failing; do
        create $name -d --replicas 2 --update-monitor 1s --update-failure-action rollback busybox sleep 600
    done >/dev/null
    docker service update -d --no-resolve-image --env-add A=b undone >/dev/null
    state() { test "$(docker service inspect -f '{{.UpdateStatus.State}}' "$1")" = "$2"; }
    create new --replicas 2 busybox sleep 600 >new 2>&1 &
    create each --mode global busybox sleep 600 >each 2>&1 &
    create job --mode replicated-job --replicas 3 --max-concurrent 2 busybox true >job 2>&1 &
    create chore --mode global-job busybox true >chore 2>&1 &
    docker service scale grown=3 >grown 2>&1 &
    docker service update --no-resolve-image --env-add A=b updated >updated 2>&1 &
    docker service update --no-resolve-image --update-monitor 10m --args false failing >failing 2>&1 &
    soon state undone completed
    docker service rollback undone >undone 2>&1
    wait
    reported() { grep -q "$2" "$1" || { echo "$1 lacks $2"; tail -5 "$1"; }; }
    for name in new each grown updated undone; do reported $name 'verify: Service.* converged'; done
    reported new '2 out of 2 tasks'; reported each '3 out of 3 tasks'; reported grown '3 out of 3 tasks'
    for name in job chore; do
        reported $name 'job complete'
        docker service ps $name --format '{{.CurrentState}}' | grep -c ^Complete >count; reported count 3
    done
    reported undone 'rollback: '; reported failing 'rollback: update rolled back'
    state updated completed; state undone rollback_completed; state failing rollback_completed
}
