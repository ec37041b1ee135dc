# shellcheck shell=bash
# A host with a disk of its own loses its power, with one volume in a directory and one in a btrfs image.
. "${0%/*}/../harness/story.sh"

host disk manager1
for name in plain image; do
    soon create $name --mount src=$name,dst=/data busybox sleep 9999
    soon is true shoal volume inspect --cluster -f '{{.Materialized}}' $name
done
shoal volume update -d image --copies 1 --size 16m
soon is btrfs shoal volume inspect --cluster -f '{{.Layout}}{{with .Operation}} busy{{end}}' image
in_both() { inside manager1 sh -ec "for name in plain image; do cd $HOSTS/manager1/data/volumes/\$name/_data; $1; done"; }

# Whoever syncs this whole machine saves the unsynced files by chance, so there are several attempts.
for round in 1 2 3 4 5; do
    in_both "echo kept >synced$round; sync synced$round ."
    in_both "echo lost >cached$round"
    host reboot manager1
    soon is 'kept kept' in_both "cat synced$round"
    if (is '' in_both "test ! -e cached$round || cat cached$round"); then exit 0; fi
done
false
