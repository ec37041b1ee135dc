# shellcheck shell=bash
# On a server with 700 MiB and 1,000 processes, the database is the last to suffer.
. "${0%/*}/../harness/story.sh"
. "${0%/*}/hogs.sh"

# `setting SERVICE CONTROLLER FILE` reads a file of a task's cgroup, of either version.
setting() { in_task "$1" "cd /sys/fs/cgroup; cat $2/$3 2>/dev/null || cat $3"; }
weight() { setting "$1" cpu cpu.shares 2>/dev/null || setting "$1" cpu cpu.weight; }
of_server() { cat "/sys/fs/cgroup/pids$CGROUPS/manager1/$1" 2>/dev/null || cat "/sys/fs/cgroup$CGROUPS/manager1/$1"; }
events() { shoal events --since 1 --until "$(this_moment)"; }
score() { in_task "$1" 'cat /proc/1/oom_score_adj'; }

ranks_hold_unless_the_spec_says_otherwise() {
    service usual $image sleep 9999
    service stated --oom-score-adj 7 --limit-pids 900 $image sleep 9999
    soon is 7 score stated
    is 900 setting stated pids pids.max
    local usual
    usual=$(soon score usual)
    is 400 setting usual pids pids.max
    [ "$usual" -gt "$(score db)" ]
    [ "$(weight usual)" -lt "$(weight db)" ]
    is "$usual" in_task usual 'cat /proc/self/oom_score_adj'
    is 0 shoal run --rm $image cat /proc/self/oom_score_adj

    # A version without ranks has left its tasks like this.
    inside manager1 sh -c "echo 0 >/proc/$(shoal inspect -f '{{.State.Pid}}' "$(task_of usual)")/oom_score_adj"
    host restart manager1
    soon is "$usual" score usual
    soon shoal svc rm usual stated
}

# The server has enough memory for one task of this size, and not for two.
an_update_gives_way() {
    service large --update-order start-first $image sh -c "$(holding 220 9999)"
    soon in_task large 'pidof dd'
    update --force --update-monitor 2s large
    soon is completed state large
    database_is_unharmed
    shoal svc rm large
}

# It has the database's rank, and each of its workers is far smaller than the writer's backend.
a_leak_with_a_volume_gives_way() {
    service uploads --mount source=uploads,target=/uploads $image \
        sh -c "seq 16 | while read -r _; do $(holding 30 9999) & sleep 0.7; done; sleep 9999"
    soon has 'its node ran out of memory' explain uploads
    shoal svc rm uploads
    database_is_unharmed
}

# The kernel would kill the neighbour first, whose process is the larger one.
a_full_tmpfs_gives_way() {
    service neighbour $image sh -c "$(holding 20 9999)"
    soon in_task neighbour 'pidof dd'
    service files --restart-condition none --mount type=tmpfs,target=/files $image \
        sh -c 'head -c 200000000 /dev/zero >/files/all; while head -c 2000000 /dev/zero >>/files/all; do sleep 0.1; done'
    soon has 'its node ran out of memory' explain files
    in_task neighbour 'pidof dd'
    shoal svc rm files neighbour
    database_is_unharmed
}

forks_leave_processes_to_others() {
    service forks --init $image sh -c 'sh -c "while :; do sleep 9999 & done"; exec sleep 9999'
    soon has "can't fork" shoal svc logs forks
    soon has 'could not start a process or a thread: its limit was reached' events
    is 700 of_server without-data/pids.max
    shoal svc update -d --replicas 3 forks
    soon has "it was exhausting the node's process limit" events
    soon has 'it exhausted the process and thread limit' shoal svc ps --no-trunc forks
    shoal run --rm $image sh -c 'seq 50 | while read -r _; do sleep 99 & done'
    database_is_unharmed
    shoal svc rm forks
}

SHOAL_HOST=$DOCKER_HOST CLIENT=$SHOAL sh "${0%/*}/../../../examples/compose/images.sh" postgres
host small manager1
soon is $((700 << 20)) docker node inspect -f '{{.Description.Resources.MemoryBytes}}' self
database_starts
a_build_gives_way 120
a_leak_gives_way
the_kill_of_a_child_is_reported
a_full_tmpfs_gives_way
a_leak_with_a_volume_gives_way
an_update_gives_way
forks_leave_processes_to_others
ranks_hold_unless_the_spec_says_otherwise
database_is_unharmed
