# shellcheck shell=bash
# Volumes with snapshots, and the free space in their images. The arguments name the parts to run.
. "${0%/*}/../harness/story.sh"

holder() { volume "$1" '{{.Node}}'; }
other() { printf '%s\n' manager1 worker1 | grep -vx "$(holder "$1")"; }
# `in_data VOLUME SCRIPT`
in_data() { local node; node=$(holder "$1"); inside "$node" sh -ec "cd $HOSTS/$node/data/volumes/$1/_data; $2"; }
start() {
    create db --mount src=data,dst=/data "$@" busybox sleep 9999
    soon is true volume data '{{.Materialized}}'
}

# The file has 470 MiB, and btrfs needs more than twice that once each row was updated.
random_writes() {
    start --label shoal.volume.data.snapshots.size=512m
    is btrfs volume data '{{.Layout}}'
    {
        echo 'pragma journal_mode = wal; create table rows (n integer primary key, text);'
        for batch in {0..23}; do
            echo "insert into rows select null, printf('%.3900c', 'a') from generate_series(1, 5000);"
        done
        for batch in {0..23}; do
            echo "update rows set text = printf('%.3900c', 'b') where n * 7 % 24 = $batch;"
        done
        echo "select count(*) from rows where text like 'b%';"
    } >updates.sql
    is 'wal 120000' in_data data "sqlite3 -bail db <$PWD/updates.sql"
    is '' volume data '{{range .Shortages}}{{.}}{{end}}'
}

# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
growth() {
    start
    shoal volume update data --copies 1 --copy-every 500ms --size 16m
    soon is 1/1 replicas db
    local holder standby node
    holder=$(holder data)
    standby=$(other data)
    local task
    task=$(on "$holder" containers db)
    # shellcheck disable=SC2329 # Another function runs it by its name.
    mib() { inside "$1" sh -c "df --output=size -BM $HOSTS/$1/data/$2/fs" | tail -1 | tr -dc 0-9; }
    # shellcheck disable=SC2329 # Another function runs it by its name.
    sizes() { mib "$holder" volumes/data; echo; mib "$standby" 'copies/*/*'; }
    # shellcheck disable=SC2329 # Another function runs it by its name.
    conditions() { shoal status 2>&1 || true; }
    is '296 296' sizes

    # One block keeps its whole extent, so the image runs short with hardly any data.
    in_data data 'for name in 1 2; do
        fallocate -l 128m $name
        for mib in $(seq 0 2 126); do fallocate --punch-hole -o $((mib * 1024 + 4))k -l 2044k $name; done
    done'
    soon is '336 296' sizes
    in_data data 'rm 1 2'

    # Both images are now smaller than the size needs, as those of 0.1.0 are.
    for node in $holder $standby; do inside "$node" fallocate -l 58g "$HOSTS/$node"/data/ballast; done
    shoal volume update -d data --size 128m
    soon has "its disk image on \`$holder\` must grow by 240 MiB" conditions
    local copied
    # shellcheck disable=SC2034 # A command that is given to `eval` reads it.
    copied=$(volume data '{{range .Copies}}{{.AsOf}}{{end}}')
    in_data data 'echo more >file'
    soon eval '[ "$(volume data "{{range .Copies}}{{.AsOf}}{{end}}")" != $copied ]'
    host clear "$holder"
    soon is '576 296' sizes
    soon has "its disk image on \`$standby\` must grow by 280 MiB" conditions
    host clear "$standby"
    soon is '576 576' sizes
    soon eval '! (has "low on space" conditions)'

    # Files beyond the size get no more space.
    soon in_data data 'sync -f .; fallocate -l 530m ballast'
    soon has 'is nearly full' shoal volume ls --cluster
    is '576 576' sizes
    is "$task" on "$holder" containers db
}

settings() {
    cat >shop.yaml <<END
services:
  db: {image: busybox, command: sleep 9999, stop_signal: SIGKILL, volumes: ["data:/data", "wal:/wal"]}
volumes:
  data: {x-snapshots: {size: 16m}}
  wal: {}
END
    shoal stack deploy -c shop.yaml shop
    # shellcheck disable=SC2329 # Another function runs it by its name.
    layouts() { volume shop_data '{{.Layout}} {{.Epoch}}'; volume shop_wal '{{.Layout}} {{.Epoch}}'; }
    soon is 'btrfs 2 directory 1' layouts
    soon shoal svc exec shop_db sh -c 'echo one >/data/file; echo two >/wal/file'

    refused 'add --snapshots' shoal volume update shop_wal --size 16m
    # shellcheck disable=SC2016 # The backticks in single quotes are plain text.
    refused 'maximum size with `--size`' shoal volume update shop_wal --snapshots
    shoal volume update shop_wal --copies 1 --size 16m
    has 'keeps its snapshots' shoal volume update shop_wal --copies 0
    soon is 1/1 replicas shop_db
    local target
    target=$(other shop_data)
    shoal volume move shop_data "$target"
    soon is 'btrfs 3 btrfs 3' layouts
    is "$target" holder shop_wal
    soon is 'one two' on "$target" within shop_db cat /data/file /wal/file

    # A file without the key changes nothing, and `false` ends it with the next move.
    sed -i 's/{x-snapshots: {size: 16m}}/{}/' shop.yaml
    shoal stack deploy -c shop.yaml shop
    has 'only until its next move' shoal volume update shop_wal --snapshots=false
    is true volume shop_data '{{.Policy.Snapshots.Enabled}}'
    sed -i 's/data: {}/data: {x-snapshots: false}/' shop.yaml
    shoal stack deploy -c shop.yaml shop
    soon is false volume shop_data '{{.Policy.Snapshots.Enabled}}'
    target=$(other shop_data)
    soon shoal volume move shop_data "$target"
    soon is 'directory 4 directory 4' layouts
    soon is 'one two' on "$target" within shop_db cat /data/file /wal/file
}

for part; do $part; done
