# shellcheck shell=bash
# Helpers for all test scripts that drive a cluster. They run in an empty directory, with `docker` and `shoal` talking to manager1.
set -eE
. "${BASH_SOURCE%/*}/checks.sh"
. "${BASH_SOURCE%/*}/background.sh"
. "${BASH_SOURCE%/*}/provider.sh"
# Standard output and input belong to `host`.
exec 8>&1 9<&0 >/dev/null </dev/null
trap 'echo "${BASH_SOURCE##*/}:$LINENO: $BASH_COMMAND" >&2' ERR
# shellcheck disable=SC2154 # The trap assigns it.
trap 'failed=$?; trap - ERR; set +e; [ $failed = 0 ] || describe_services >&2; exit $failed' EXIT
# Prints all tasks, and the last output of each service that lacks a replica.
describe_services() {
    local name
    # shellcheck disable=SC2046 # Each id is one argument.
    docker service ps --no-trunc $(docker service ls -q)
    for name in $(docker service ls --format '{{.Name}} {{.Replicas}}' | awk -F '[ /]' '$2 < $3 { print $1 }'); do
        timeout 5 "$DOCKER" service logs --timestamps --tail 40 "$name" 8>&- 9<&-
    done
}
export DOCKER_CONFIG=$PWD/docker-config LC_ALL=C
nodes='manager1 manager2 manager3 worker1 worker2'

docker() { timeout 90 "$DOCKER" "$@" 8>&- 9<&-; }
shoal() { timeout 90 "$SHOAL" --host "$DOCKER_HOST" "$@" 8>&- 9<&-; }
# `host ACTION NAME` does something to a machine: see `act` in story.rs.
host() { echo "$*" >&8; read -r init_pid <&9; }
# `inside NAME COMMAND…` runs a command on a host, in the current directory unless that is on the laptop.
inside() {
    host find "$1"
    env -C "${PWD/#$LAPTOP*//}" "$SHOAL" playground enter --init-pid "$init_pid" -- "${@:2}" 8>&- 9<&-
}
# `in_project NAME` makes a project's directory on the user's laptop, and goes there. No host can see it.
in_project() { mkdir -p "$LAPTOP/$1"; cd "$LAPTOP/$1"; }
# `seen_on NAME PATH` prints the path by which this machine sees that host's file, such as one on the host's own disk.
seen_on() { host find "$1"; echo "/proc/$init_pid/root$2"; }
# `while_off NAME COMMAND…` runs a command with the disk of a host that is off in the place of its data root.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
while_off() { unshare -m sh -ec 'mount -o loop "$0/disk.ext4" "$0/data"; "$@"' "$HOSTS/$1" "${@:2}" 8>&- 9<&-; }
use() { export DOCKER_HOST=unix://$HOSTS/$1/run/shoal.sock; }
on() { (use "$1"; "${@:2}"); }
everywhere() { local node; for node in $nodes; do on "$node" "$@" || return; done; }
use manager1

# Both fail if their command does, so that a failure is never taken for empty output.
sorted() { (set -o pipefail; "$@" | sort); }
lines() { (set -o pipefail; "$@" | wc -l); }
# `more_than NUMBER COMMAND…` checks the number that a command prints. `grows COMMAND…` waits until that number has risen.
more_than() { [ "$("${@:2}")" -gt "$1" ]; }
grows() { local before; before=$("$@"); soon more_than "$before" "$@"; }

create() { docker service create -d --no-resolve-image --stop-signal KILL --name "$@"; }
update() { docker service update -d --no-resolve-image "$@"; }
replicas() { docker service ls -f "name=$1" --format '{{.Replicas}}'; }
state() { docker service inspect -f '{{with .UpdateStatus}}{{.State}}{{end}}' "$@"; }
leader() { docker node ls --format '{{.Hostname}} {{.ManagerStatus}}' | sed -n 's/ Leader$//p'; }
is_down() { is Down docker node ls -f "name=$1" --format '{{.Status}}'; }
# `volume NAME FORMAT` and `cert HOST FORMAT` inspect one. A test script about a single volume has a `volume FORMAT` instead.
volume() { shoal volume inspect --cluster -f "$2" "$1"; }
cert() { shoal cert inspect -f "$2" "$1"; }
# Saves the root of the cluster's local CA.
trust() { shoal cert root >root.pem; }
# The running containers of a service on one node, and a command in each of them.
containers() { docker ps -qf "label=com.docker.swarm.service.name=$1"; }
within() { local id; for id in $(containers "$1"); do docker exec "$id" "${@:2}" || return; echo; done; }
# `page NODE PORT[/PATH]` asks a published port from that node itself.
page() { nsenter --net="$NETNS/$1" curl -fsS --noproxy '*' -m 10 "http://127.0.0.1:$2"; }
# Gives each worker a small data root on btrfs, until it is switched off.
on_btrfs() {
    local node root
    for node in $(docker node ls -f role=worker --format '{{.Hostname}}'); do
        root=$HOSTS/$node/data
        truncate -s 400m "$node.btrfs"; mkfs.btrfs -q --mixed "$node.btrfs"; mkdir "$root.new"
        inside "$node" sh -ec "mount -o loop $PWD/$node.btrfs $root.new; cp -a $root/. $root.new/; mount --move $root.new $root"
        host crash "$node"
        soon is Ready docker node ls -f "name=$node" --format '{{.Status}}'
    done
}
