# shellcheck shell=bash
# The scripts of neighbours.rs.
set -e

reused_process_id() {
    up --data-root "$PWD/data"
    docker run -d --name box --ipc shareable busybox sleep 600
    record=$(grep -rl --include state.json init_start_ticks data); cp "$record" true-record
    sed -i -E 's/("init_start_ticks": ?)[0-9]+/\11/' "$record"
    refused 'non running container' docker run --rm --network container:box busybox true
    refused 'is not running' docker run --rm --pid container:box busybox true
    refused 'is not running' docker run --rm --ipc container:box busybox true
    mv true-record "$record"
    docker run --rm --network container:box --pid container:box --ipc container:box busybox true
    docker rm -f box; down
}
