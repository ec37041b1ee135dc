# shellcheck shell=dash
# The scripts of interrupts.rs.
set -e

down_on_btrfs() {
    truncate -s 2g disk
    mkfs.btrfs -q disk
    mkdir top
    mount -o loop disk top
    export SHOAL_PLAYGROUND=$PWD/top/pg
    "$0" playground up --managers 1 --workers 0
    trap '"$0" playground down' EXIT
    btrfs subvolume create top/pg/volume
    touch top/pg/volume/file
    btrfs subvolume snapshot -r top/pg/volume top/pg/snapshot
    mkdir top/pg/copy
    btrfs send top/pg/snapshot | btrfs receive top/pg/copy
    trap - EXIT
    "$0" playground down
    test ! -e top/pg
}
