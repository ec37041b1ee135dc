# shellcheck shell=bash
# Each fault meets four kinds of update at once, all from version 1 to version 2.
#
# The programs themselves write a log of when they start and stop serving, so no moment is missed.
. "${0%/*}/../harness/story.sh"

updated='stop-first start-first global'
read -ra services <<<"$updated rollback"
declare -A wanted=([stop-first]=4 [start-first]=4 [global]=5 [rollback]=4)
declare -A promised=([stop-first]=3 [start-first]=4 [global]=4 [rollback]=2)
mkdir gate
# A version serves once its gate is open.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
program='note() { echo $1 $ME $V $SLOT >>/gate/ledger; }; trap "note down; exit" TERM; note waits
    until test -e /gate/$V; do sleep 0.1; done; note up; nc -ll -p 7 -e true & wait'

serve() {
    docker service create -d --no-resolve-image --name "$1" -e 'ME={{.Service.Name}} {{.Node.Hostname}} {{.Task.ID}}' \
        -e 'SLOT={{.Task.Slot}}' --mount "type=bind,src=$PWD/gate,dst=/gate" \
        --stop-grace-period 1m -l shoal.readiness=tcp:7 -l shoal.readiness.timeout=20s \
        --update-monitor 100ms --rollback-monitor 100ms "${@:2}" sh -c "$program"
}
# `prepare IMAGE 'FLAGS' 'UNDO'`: version 2 has this image and these flags. UNDO takes the flags back.
prepare() {
    read -ra change <<<"--image $1 --env-add V=2 $2"
    read -ra undo <<<"$3"
    rm -f gate/*; touch gate/1
    serve stop-first --replicas 4 -e V=1 busybox
    serve start-first --replicas 4 --update-order start-first --rollback-order start-first -e V=1 busybox
    serve global --mode global -e V=1 busybox
    serve rollback --replicas 4 --rollback-parallelism 2 -e V=1 busybox
    update "${change[@]}" rollback
    update --image busybox --env-add V=1 "${undo[@]}" rollback
    soon is completed state rollback
    all_run 1
    soon is '5/5 4/4 4/4 4/4' docker service ls --format '{{.Replicas}}'
    echo begin >>gate/ledger
}
begin() {
    for name in $updated; do update "${change[@]}" "$@" "$name"; done
    docker service rollback -d rollback
}
# Each service has a new task that waits at its gate.
in_the_middle() { for name in "${services[@]}"; do soon has Starting docker service ps "$name" --format '{{.CurrentState}}'; done; }
lose() { host kill "$1"; echo lost "$1" >>gate/ledger; }

# `ledger SERVICE fewest` is the lowest number of serving tasks, with the places that were lost with a node counted in.
# `ledger SERVICE waiting` is the number of tasks at their gate, and `ledger SERVICE now` lists the version of each serving task.
ledger() {
    awk -v "name=$1" -v "ask=$2" '
        $1 == "begin" { begun = 1; fewest = count }
        $2 == name { place[$4] = name == "global" ? $3 : $6 }
        $2 == name && $1 == "waits" { waiting[$4] = $3 }
        $2 == name && $1 != "waits" { delete waiting[$4] }
        $2 == name && $1 == "up" && !($4 in node) { node[$4] = $3; version[$4] = $5; count++; serving[place[$4]]++ }
        $2 == name && $1 == "down" && $4 in node { delete node[$4]; count--; serving[place[$4]]-- }
        # An update does not wait for a place on a lost node, whether its task served there or had only just replaced the old one.
        # The place is excused until it serves again.
        $1 == "lost" {
            for (id in node) if (node[id] == $2) { delete node[id]; count--; serving[place[id]]--; waiting[id] = $2 }
            for (id in waiting) if (waiting[id] == $2 && !serving[place[id]] && !lost[place[id]]++) excused++
        }
        $2 == name && $1 == "up" && lost[place[$4]] { lost[place[$4]] = 0; excused-- }
        begun && count + excused < fewest { fewest = count + excused }
        END {
            for (id in waiting) waits++
            if (ask == "fewest") print fewest; else if (ask == "waiting") print waits + 0; else for (id in node) print version[id]
        }' gate/ledger
}
all_run() {
    for name in "${services[@]}"; do
        soon is "$(one_line "$(yes "$1" | head -n "${wanted[$name]}")")" ledger "$name" now
    done
}
ends() { soon is "$1 $1 $1 $2" state "${services[@]}"; }
# Only that version is left, and no service has ever had fewer tasks than its settings promise.
finish() {
    all_run "$1"
    soon is 17 lines everywhere docker ps -q
    for name in "${services[@]}"; do
        (($(ledger "$name" fewest) >= promised[$name])) || { echo "$name fell too low"; grep -E "^(begin|lost)| $name " gate/ledger; false; } >&2
    done
    docker service rm "${services[@]}"
    soon is '' everywhere docker ps -aq
}

dies() {
    prepare busybox
    begin; in_the_middle
    for name in $updated; do soon is 1 ledger "$name" waiting; done
    soon is 2 ledger rollback waiting
    lose "$1"
    touch gate/2
    ends completed rollback_completed
    host reboot "$1"
    finish 2
}
worker_dies() { dies worker1; }
leader_dies() {
    local leader
    leader=$(leader)
    [ "$leader" != manager1 ] || use manager2
    dies "$leader"
}

health_never_comes() {
    prepare busybox '--health-cmd false --health-interval 100ms --health-retries 2' --no-healthcheck
    begin --update-failure-action rollback
    ends rollback_completed rollback_paused
    update --env-add V=1 --no-healthcheck rollback
    ends rollback_completed completed
    finish 1
}

image_vanishes() {
    mv "$BLOB" aside
    prepare "$IMAGE"
    begin
    ends paused rollback_paused
    is '' sed -n '/^begin/,$ { /^down/p }' gate/ledger
    mv aside "$BLOB"
    for name in "${services[@]}"; do shoal svc rollout resume -d "$name"; done
    in_the_middle
    # The nodes that still lack it get it from the others.
    mv "$BLOB" aside
    touch gate/2
    ends completed rollback_completed
    finish 2
}

disk_is_full() {
    host shrink worker2
    prepare busybox '--label-add shoal.update-deadline=5s' '--label-rm shoal.update-deadline'
    host fill worker2
    touch gate/2
    begin
    # A replica may find capacity on another node. A global task can't.
    soon is paused state global
    host clear worker2
    for name in "${services[@]}"; do update --label-rm shoal.update-deadline "$name"; done
    # A service whose update had ended before has no state now.
    # shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
    soon is '' eval '(set -o pipefail; state "${services[@]}" | sed /completed/d)'
    finish 2
}

ten_updates() {
    prepare busybox
    touch gate/{2..10}
    for version in {10..2}; do for name in "${services[@]}"; do update --env-add "V=$version" "$name"; done; done
    update --env-add V=10 rollback
    change=(--force); begin
    ends completed rollback_completed
    finish 2
}

for fault; do echo "--- $fault, after ${SECONDS}s" >&2; $fault; done
