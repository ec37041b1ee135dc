# shellcheck shell=bash
# Repositories that differ from the backup catalog: the only server is reverted to a snapshot, a drill runs beside it, and
# snapshots are deleted.
. "$(dirname "$0")/../harness/story.sh"

data() { shoal volume inspect -f '{{.Mountpoint}}' db; }
counts() { for name in volumes cluster; do lines ls $name/snapshots; done; }
# `flagged KIND`: the subjects and severities of the conditions of that kind.
flagged() {
    local list
    list=$(shoal status --format "{{range .Conditions}}{{if eq .Kind \"$1\"}}{{.Subject.Name}}:{{.Severity}} {{end}}{{end}}") || (($? <= 2)) || return
    xargs -n1 <<<"$list" | sort
}

echo RESTIC_PASSWORD=for-volumes | shoal secret create backup -
echo RESTIC_PASSWORD=for-the-cluster | tee cluster.credentials | shoal secret create cluster-backup -
create db --mount src=db,dst=/data busybox sleep 9999
soon is true volume db '{{.Materialized}}'
echo old >"$(data)/orders"
shoal volume backup db --to "$PWD/volumes" --keep-last 1 --keep-all-for 0
shoal swarm backup --to "$PWD/cluster" --keep-last 1 --keep-all-for 0 --verify-every 0
restore=(shoal swarm restore --from "$PWD/cluster" --credentials cluster.credentials)

# The server forgets one backup of each kind.
snapshot manager1
echo new >"$(data)/orders"
shoal volume backup db
shoal swarm backup
forgotten=$(volume db '{{.LastBackup.Snapshot}}' | cut -c-8)
put_back manager1
soon is 1/1 replicas db
soon is db:warning flagged backups_unknown
has "$forgotten" shoal volume backup db
has 'has no record of' shoal swarm backup
is '2 2' counts
soon is 'cluster:warning db:warning' flagged backups_unknown
refused "shoal volume restore db --snapshot $forgotten" shoal status
refused "$forgotten" shoal volume restore db
refused 'reverted to a snapshot or cloned' "${restore[@]}" --dry-run
shoal volume restore db --snapshot "$forgotten"
is new cat "$(data)/orders"
shoal volume backup db --accept
shoal swarm backup --accept
is '1 1' counts
soon is '' flagged backups_unknown

# A drill makes backups, but removes none, and nobody takes them for production's.
host add drill
host start drill
on drill "${restore[@]}"
on drill shoal node rm --force "$(shoal info -f '{{.Swarm.NodeID}}')"
soon is cluster:warning on drill flagged cluster_restored
on drill shoal volume restore --all --from "$PWD/volumes"
has 'may be a recovery drill' on drill shoal volume backup db
soon is '2 2' counts
refused 'may have been a restore test' shoal volume restore db --prefer newest
refused 'may have been a restore test' "${restore[@]}" --dry-run

# Deleted snapshots are missed until they are back.
for name in volumes cluster; do mv $name/snapshots $name.snapshots && mkdir $name/snapshots; done
refused 'lacks 1 backup' shoal volume backup db --check
refused 'lacks 1 backup' shoal swarm backup --check
soon is 'cluster:warning db:warning' flagged backups_missing
for name in volumes cluster; do mv $name.snapshots/* $name/snapshots; done
has 'is intact' shoal volume backup db --check
soon is cluster:warning flagged backups_missing
soon is db:notice flagged backups_unknown

# Production is lost after all, and the drill takes its place.
host kill manager1
on drill shoal swarm backup --accept
on drill shoal volume backup db
is '1 1' counts
soon is '' on drill flagged cluster_restored
