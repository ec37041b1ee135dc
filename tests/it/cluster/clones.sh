# shellcheck shell=bash
# A snapshot of a node is booted beside the original. The argument names the part to play.
. "${0%/*}/../harness/story.sh"

flagged() { shoal status --format '{{range .Conditions}}{{.Kind}} {{.Severity}} {{.Reason}} {{.Command}} {{end}}.' || true; }
is_settled() { lacks node_cloned flagged && got_has .; }
is_kept_out() { has "another machine has this node's identity" on "$1" docker info -f '{{.Swarm.Error}}'; }
runs() { is "$2" lines on "$1" containers db; }
write() { on "$1" within db sh -c "echo $2 >/data/row; sync"; }
row_on() { cat "$HOSTS/$1/data/volumes/rows/_data/row"; }
serves() { is "$2" page "$1" 8080/row; }

# A database on this node, which has written a new row since the node's snapshot. No lease holds it back.
database_on() {
    create db --constraint "node.hostname==$1" -p 8080:80 --mount src=rows,dst=/data busybox httpd -f -h /data
    soon is 1/1 replicas db
    write "$1" old
    snapshot "$1"
    write "$1" new
    soon serves manager1 new
}

worker() {
    database_on worker1
    boot_beside worker1 copy
    soon has 'node_cloned critical' flagged
    has '10.99.0.2 is the node, 10.99.0.3 is kept out' flagged
    has 'shoal node choose worker1 10.99.0.2' flagged
    is_kept_out copy; runs copy 0; serves manager1 new
    refused "another machine has this node's identity" on copy shoal join --token "$(shoal join-token -q worker)" 10.99.0.1

    # The clone is the first to reach a new leader, and the original comes back with a new boot.
    host kill worker1; host restart manager1; host restart copy
    soon is_kept_out copy
    host reboot worker1
    soon serves manager1 new
    runs copy 0

    # This clone starts without an answer, and finds the cluster later.
    boot_beside worker1 late unplugged
    soon is active on late docker info -f '{{.Swarm.LocalNodeState}}'
    host plug late
    soon has '10.99.0.4 is kept out' flagged
    runs late 0; serves manager1 new
    on late shoal leave --force
    soon lacks 10.99.0.4 flagged
    is old row_on late

    refused 'choose one of these: 10.99.0.2, 10.99.0.3' shoal node choose worker1 10.99.0.9
    shoal node choose worker1 10.99.0.3
    soon runs copy 1
    runs worker1 0; is_kept_out worker1
    soon serves manager1 old
    soon is_settled

    shoal node choose worker1 10.99.0.2
    soon serves manager1 new
    runs copy 0
    on copy shoal leave --force
    on copy shoal join --token "$(shoal join-token -q worker)" 10.99.0.1
    soon is 3 lines docker node ls -q
    soon is_settled; serves manager1 new
}

only_manager() {
    database_on manager1
    boot_beside manager1 copy unplugged
    # The hosts have the same hardware, so the clone takes itself for the original at a new address.
    soon serves copy old
    host plug copy
    soon has '10.99.0.1 is the node, 10.99.0.2 is kept out' flagged
    runs copy 0
    is false on copy docker info -f '{{.Swarm.ControlAvailable}}'
    refused 'force-new-cluster' shoal node choose manager1 10.99.0.2
    refused 'its cluster still responds' on copy shoal init --force-new-cluster
    shoal node choose manager1 10.99.0.1
    soon is_settled

    host kill manager1
    use copy
    shoal init --force-new-cluster
    soon is 'ready 10.99.0.2' docker node inspect -f '{{.Status.State}} {{.Status.Addr}}' self
    soon serves copy old
}

one_of_three() {
    database_on manager1
    boot_beside manager1 copy
    soon has node_cloned flagged
    host kill manager1; host stop manager3
    use manager2
    soon has quorum_lost flagged
    is_kept_out copy
    host start manager3
    soon refused 'shoal node demote manager1' shoal node choose manager1 10.99.0.4
    soon shoal node demote manager1
    soon shoal node choose manager1 10.99.0.4
    soon serves manager2 old
    soon is_settled
}

in_place() {
    database_on worker1
    host kill worker1
    boot_beside worker1 copy
    soon serves manager1 old
    is_settled

    # The original was only switched off.
    host reboot worker1
    soon has '10.99.0.3 is the node, 10.99.0.2 is kept out' flagged
    runs worker1 0; is new row_on worker1
    soon serves manager1 old
}

manager_in_place() {
    database_on manager1
    host kill manager1
    boot_beside manager1 copy
    use copy
    soon serves copy old
}

"$@"
