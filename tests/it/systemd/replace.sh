#!/usr/bin/env bash
# A dead worker is reinstalled, and replaces its own former node. One database has a backup, and the other must not start empty.
. "$(dirname "$0")/lib.sh"
. "$(dirname "$0")/databases.sh"
up 1 2
give_program 2 restic
shoal machine init root@m1
shoal machine add root@m2
shoal node update --label-add data=yes m2
shoal ingress address m2 10.98.0.2
import_busybox 1
kept=$(database kept 2)
database bare 2
echo RESTIC_PASSWORD=secret | shoal secret create backup -
shoal volume backup --to /srv/backups kept
old=$(shoal node inspect --format '{{.ID}}' m2)

says 'service kept will be UNAVAILABLE until the machine is back' shoal machine reboot --plan m2
says 'volume kept .* is moved to the new machine' shoal machine replace --plan m2

# The directory stands for storage that outlives the machine.
cp -a "$LAB/m2/root/srv/backups" "$LAB/backups"
reinstall 2
cp -a "$LAB/backups" "$LAB/m2/root/srv/"
give_program 2 restic
eventually has_state m2 down

refuses 'volume kept .* is restored from the backup' shoal machine replace m2 root@m2
for text in 'volume bare .* IS LOST' --node-is-off --force; do grep -q -- "$text" <<<"$output"; done
refuses 'no usable standby copy and no backup' shoal machine replace --node-is-off m2 root@m2
replace() { shoal machine replace --node-is-off --force m2 root@m2; }
refuses 'has a new host key' replace
is_clean 2
accept_new_key 2
says 'of bare.1 was on that node: its tasks wait' replace

is "$kept" word kept 2
is 0/1 shoal svc ls --filter name=bare --format '{{.Replicas}}'
is kept on 2 shoal volume ls --quiet
is 'map[data:yes shoal.ssh:root@m2]' shoal node inspect --format '{{.Spec.Labels}}' m2
says 'm2 .*10.98.0.2' shoal ingress ls
fails shoal node inspect "$old"
says 'nothing is left to do' replace
