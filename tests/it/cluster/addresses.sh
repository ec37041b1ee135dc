# shellcheck shell=bash
# Servers get new addresses. The argument names the part to play.
. "${0%/*}/../harness/story.sh"

status() { shoal status || true; }
boot_at() { host kill "$1"; renumber "$1" "$2"; host reboot "$1"; }
is_at() { is "ready $2" docker node inspect -f '{{.Status.State}} {{.Status.Addr}}' "$1"; }
manages_at() {
    is_at "$@" && is "reachable $2:2377" docker node inspect -f '{{with .ManagerStatus}}{{.Reachability}} {{.Addr}}{{end}}' "$1"
}
site_on() {
    create site --constraint "node.hostname==$1" -p 8080:80 --mount src=rows,dst=/data busybox httpd -f -h /data
    soon is 1/1 replicas site
    on "$1" within site sh -c 'echo kept >/data/row; sync'
}
serves() { soon is kept page "$1" 8080/row; }
# Starts the daemon, which then finds this id in its machine's firmware.
as_hardware() {
    inside "$1" sh -ec "mount -t tmpfs none /sys/class; mkdir -p /sys/class/dmi/id; echo $2 >/sys/class/dmi/id/product_uuid"
    host start "$1"
}

one_manager() {
    site_on manager1
    echo RESTIC_PASSWORD=word | shoal secret create backup -
    soon is true volume rows '{{.Materialized}}'
    shoal volume backup rows --to "$PWD/repository" --keep-last 1 --keep-all-for 0
    boot_at manager1 10.99.0.11
    soon manages_at manager1 10.99.0.11
    serves manager1

    # A clone that is cut off from its original would have come as far, and shares the repository.
    has 'may be a clone' shoal volume backup rows
    is 2 lines ls repository/snapshots
    has disputed=new-address env RESTIC_PASSWORD=word restic --no-cache --no-lock -r repository snapshots
    shoal volume backup rows --accept
    is 1 lines ls repository/snapshots
    shoal volume backup rows --off

    # On other hardware it may be a clone, from which a firewall hides the original.
    host stop manager1; as_hardware manager1 first
    soon manages_at manager1 10.99.0.11
    host stop manager1; renumber manager1 10.99.0.21; as_hardware manager1 second
    soon has 'no longer has its address 10.99.0.11' status
    shoal join --token none 10.99.0.21
    soon manages_at manager1 10.99.0.21

    # It tells its worker, also if it gets the address while it runs.
    host add worker1; host start worker1
    on worker1 shoal join --token "$(shoal join-token -q worker)" 10.99.0.21
    serves worker1
    renumber manager1 10.99.0.31
    soon manages_at manager1 10.99.0.31
    shoal svc update --force site
    serves worker1
}

three_managers() {
    local number=20 node
    site_on worker1
    boot_at manager1 10.99.0.11
    soon manages_at manager1 10.99.0.11
    serves manager1

    for node in manager{1..3} worker1; do host kill "$node"; renumber "$node" 10.99.0.$((++number)); done
    for node in manager{1..3} worker1; do host reboot "$node"; done
    soon has 'no longer has its address 10.99.0.11' status
    got_has 'shoal join --token none'
    has 'reconnected to its cluster' shoal join --token none 10.99.0.{22..24}
    for number in 1 2 3; do soon manages_at "manager$number" "10.99.0.2$number"; done
    soon is_at worker1 10.99.0.24
    serves manager2
    # Logs come from the address that the worker advertises.
    soon lacks worker1 shoal svc logs site
}

"$@"
