# shellcheck shell=bash
# A worker loses records together with their spares, while two databases run. One is in a directory, and one on btrfs.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
. "${0%/*}/../harness/story.sh"
root=$HOSTS/worker1/data
databases='plain btrfs'

# Each run notes whether it has got the volume's lock.
mkdir out
for name in $databases; do
    shoal svc create -q --name "$name" --constraint node.role==worker --restart-delay 0s --mount "src=$name,dst=/data" \
        --mount "type=bind,src=$PWD/out,dst=/out" busybox sh -c '
            mkdir /data/lock || { echo second >>/out/$0; exit 1; }
            trap "rmdir /data/lock; exit" TERM
            echo row >>/data/rows; echo alone >>/out/$0
            sleep 9999 & wait' "$name"
    soon is alone cat "out/$name"
done
shoal volume update btrfs --snapshots --size 128m
soon is 'alone alone' cat out/btrfs
# The data from before the conversion goes once the task has run.
soon is 'btrfs plain' sorted on worker1 docker volume ls -q

lose() {
    host stop worker1
    truncate -s 0 out/*
    rm -r "$@"
    host start worker1
}
advised_pid() { docker service ps --no-trunc --format '{{.Error}}' "$1" | grep -oP 'record is lost.*`kill \K\d+'; }
# The next run waits until the user has done what the task's error says.
waits_for_the_stray() {
    local name
    soon has '0 of 2 replicas' eval 'shoal status || true'
    for name in $databases; do
        soon advised_pid "$name"
        is '' cat "out/$name"
        has 'record is lost' shoal svc explain "$name"
        refused 'record is lost' on worker1 docker run --rm -v "$name:/data" busybox true
        has row on worker1 docker run --rm -v "$name:/data:ro" busybox cat /data/rows
        inside worker1 kill "$(advised_pid "$name")"
        soon is alone cat "out/$name"
        soon is '' docker service ps -f desired-state=running --format '{{.Error}}' "$name"
    done
}

lose "$root"/containers/*/container.json*
waits_for_the_stray
lose "$root"/containers
waits_for_the_stray

lose "$root"/volumes/*/volume.json*
is 'btrfs plain' sorted on worker1 docker volume ls -q
printf 'RESTIC_PASSWORD=secret\n' | shoal secret create backup -
soon shoal volume backup plain --to "$PWD/repository"
is '' cat out/*

docker service scale -d plain=0
# A directory with backups may be missing after a restore, as on a node that has not mounted it.
shoal volume restore plain
rm -r repository
soon shoal volume backup plain
soon refused 'the earlier backups of volume `plain`' shoal status
