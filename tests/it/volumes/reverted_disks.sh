# shellcheck shell=bash
# The primary node and the standby of a group of two volumes are reverted to snapshots of their disks.
. "${0%/*}/../harness/story.sh"

status() { shoal status || true; }
both() { shoal volume inspect --cluster -f "$1" data wal; }
as_of() { volume "$1" '{{range .Copies}}{{.AsOf}}{{end}}' | grep ^2 | date -f - +%s%N | grep .; }
is_after() { local at; at=$(as_of "$1") && [ "$at" -gt "$2" ]; }
is_before() { local at; at=$(as_of "$1") && [ "$at" -lt "$2" ]; }
# Writes a word into both volumes, and waits until the standby has it.
write() {
    soon shoal svc exec db sh -c "echo $1 | tee /data/word >/wal/word"
    written_at=$(date +%s%N)
    soon is_after data "$written_at"
    soon is_after wal "$written_at"
}
serves() { soon is "$1 $1" shoal svc exec db cat /data/word /wal/word; }
set_aside() { soon has "$2" volume "${2%%.*}" '{{range .Former}}{{.Name}}{{end}}'; is "$3" inside "$1" cat "$HOSTS/$1/data/volumes/$2/_data/word"; }

# Only the primary node has the task's image, and the one that it mounts.
for name in db files; do printf 'FROM busybox\nLABEL name=%s\n' $name | shoal build -q -t $name -; done
docker node update --availability pause worker1
snapshot manager1
mv "$HOSTS"/manager1/snapshot "$HOSTS"/manager1/earliest
mkdir -m 777 out
shoal svc create --name db --stop-signal KILL --mount src=data,dst=/data --mount src=wal,dst=/wal --mount type=image,src=files,dst=/files \
    --mount "type=bind,src=$PWD/out,dst=/out" db sh -c 'cat /data/word >>/out/found; exec sleep 9999'
docker node update --availability active worker1
for name in data wal; do shoal volume update -d $name --copies 1 --copy-every 500ms --size 16m; done
for name in db files; do soon is 1 lines on worker1 docker image ls -aqf label=name=$name; done
soon is 'btrfs btrfs' both '{{.Layout}}'

# The first look at a changed directory sets its access time. That is done now, so that each word below takes one transfer.
soon shoal svc exec db touch /data/word /wal/word
soon shoal svc exec db ls /data /wal

# The primary node is the only manager, so the cluster's record is reverted with it.
write one
snapshot manager1
write two
# The standby answers the primary node, but can't correct the record: first it reaches no manager, and then its copies are locked.
inside worker1 nft 'add table inet cut; add chain inet cut out { type filter hook output priority 0; }; add rule inet cut out udp dport 2377 drop'
put_back manager1
soon has 'shoal volume failover data --node worker1' status
soon is 'true true' both '{{.InDoubt}}'
refused 'was reverted to an earlier state' shoal volume move data worker1
host kill-daemon worker1
copies=("$HOSTS"/worker1/data/copies/*)
exec 5<"${copies[0]}" 6<"${copies[1]}"
flock 5; flock 6
soon lacks Ready docker node ls -f name=worker1
inside worker1 nft delete table inet cut
host start-daemon worker1
soon shoal volume failover -d data --node worker1
exec 5<&- 6<&-
soon has 'try again' volume data '{{json .LastOperation}}'
shoal volume failover data --node worker1
serves two
no_match one out/found
set_aside manager1 data.aside-2 one

# The conflict is resolved automatically if the newer disk comes back.
write three
snapshot worker1
write four
mv "$HOSTS"/worker1/snapshot "$HOSTS"/worker1/other
host stop worker1
snapshot worker1
swap_snapshots() { (cd "$HOSTS"/worker1; mv snapshot swapped; mv other snapshot; mv swapped other); }
swap_snapshots
put_back worker1
soon is 'true true' both '{{.InDoubt}}'
swap_snapshots
put_back worker1
serves four
is 'false false' both '{{.InDoubt}}'

# This time the operator wants the older data. The newer copy is kept all the same.
swap_snapshots
put_back worker1
soon is 'true true' both '{{.InDoubt}}'
no_match three out/found
has 'wal: this volume is moved too' shoal volume adopt data
serves three
write five
set_aside manager1 data.aside-3 four
set_aside manager1 wal.aside-3 four

# A standby that is reverted to a snapshot shows the age of the copy that it has now, and then catches up.
shoal volume move data manager1
write six
snapshot worker1
write seven
# Without its programs the primary node can't send.
btrfs=$(command -v btrfs)
inside manager1 mount --bind /bin/false "$btrfs"
put_back worker1
soon is_before data "$written_at"
inside manager1 umount -l "$btrfs"
write eight
is 'false false' both '{{.InDoubt}}'

# The only manager goes back to before the volumes were made, so the standby has all that is left.
rm -r "$HOSTS"/manager1/snapshot
mv "$HOSTS"/manager1/earliest "$HOSTS"/manager1/snapshot
put_back manager1
soon has 'data.aside-0 wal.aside-0' status
docker node update --availability active worker1
shoal volume adopt data --from data.aside-0
is eight inside worker1 cat "$HOSTS/worker1/data/volumes/data/_data/word"
has 'kept a standby copy' status
on worker1 shoal volume rm wal.aside-0
soon lacks 'kept a standby copy' status
