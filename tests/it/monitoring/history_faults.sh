# shellcheck shell=bash
# The history while nodes die and disks are full. Three managers and a worker.
. "$(dirname "$0")/../harness/story.sh"
events() { shoal events --since 24h --until 0s --format '{{.Action}}' "$@"; }

host shrink worker1
create web --constraint node.role==worker busybox sh -c 'echo first; echo second; echo other; sleep 999'
soon is 1/1 replicas web

# Following begins with the last match, and goes on in the task that replaces this one.
"$SHOAL" --host "$DOCKER_HOST" svc logs -f --raw --tail 1 --grep 'first|second' web >lines 8>&- 9<&- &
soon is second cat lines
update --force web
soon is 'second first second' cat lines
kill $!

# A full disk costs events, and stops nothing.
box=$(soon on worker1 containers web)
host fill worker1
for _ in {1..30}; do on worker1 docker top "$box"; done
host clear worker1
on worker1 docker top "$box"
is events_lost events --node worker1 -f event=events_lost
is 1/1 replicas web

# The managers report the history of a dead node, and say that the node's own records are missing.
update --constraint-rm node.role==worker web
soon is completed state web
create pinned --placement-pref spread=node.id --replicas 4 busybox sleep 999
soon is 4/4 replicas pinned
host kill worker1
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
has 'the events of node `worker1` are missing' events
soon is 'assigned running stopping' events --node worker1 --service pinned -f type=task
has 'Node worker1 stopped responding' shoal events --since 24h --until 0s --node worker1 -f type=node
has begin events --node worker1 -f type=condition
refused 'error from node worker1' shoal svc logs web
refused 'no such task or service: nothing' shoal svc logs nothing

# Each event is told once, whoever leads, and also without a quorum.
old=$(leader)
mapfile -t others < <(printf '%s\n' manager{1..3} | grep -vx "$old")
before=$(date +%s.%N)
host kill "$old"
use "${others[0]}"
soon create after --replicas 0 busybox true
is 'create create create' events -f type=service -f event=create
host kill "${others[1]}"
is 'create create create' events -f type=service -f event=create
# A bug report has what this manager still knows, and says what it lacks.
soon refused quorum_lost shoal status --format json
shoal doctor --report report.txt
for part in 'kind=quorum_lost' 'service create .*name=after' 'Missing: .*no quorum'; do grep -q "$part" report.txt || { cat report.txt >&2; false; }; done
host reboot "$old"
soon has "A container of service pinned on node $old started" shoal events --since 24h --until "$before" --node "$old" --service pinned -f type=container
