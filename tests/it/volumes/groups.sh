# shellcheck shell=bash
# PostgreSQL has its data and its WAL on two volumes, and dumps on a third. Its node loses power under load.
. "${0%/*}/../harness/story.sh"

conditions() { shoal status -a -f json | python3 -c 'import json, sys; print(*sorted({it["Kind"] for it in json.load(sys.stdin)["Conditions"]}))'; }
has_condition() { [[ " $(conditions) " == *" $1 "* ]]; }
lacks_condition() { local all; all=$(conditions) && [[ " $all " != *" $1 "* ]]; }
confirmed() { tail -1 out/rows; }
postgres=$(echo /usr/lib/postgresql/*/bin | awk '{ print $NF }')

mkdir -m 777 out
# Each run notes what it has found. Beside the server, a loop numbers one file in each volume in turn, so at any instant
# the two numbers differ by one at most.
cat >out/program <<END
set -eo pipefail
export PATH=$postgres:\$PATH PGHOST=/tmp PGUSER=nobody PGDATABASE=postgres PGDATA=/data/pg
[ \$UID != 0 ] || { mkdir -p /tmp; chmod 1777 /tmp; chown 65534 /data /wal /dumps; exec setpriv --reuid 65534 --regid 65534 --clear-groups bash \$0; }
[ -e \$PGDATA/made ] || { rm -rf \$PGDATA /wal/pg; initdb -N -k --wal-segsize 1 -X /wal/pg; touch \$PGDATA/made /data/n /wal/n; }
rm -f \$PGDATA/postmaster.pid
skew=\$((\$(wc -l </data/n) - \$(wc -l </wal/n))); cp /data/n /wal/n
postgres -k /tmp -h '' -c dynamic_shared_memory_type=sysv -c shared_buffers=1MB -c max_wal_size=8MB -c min_wal_size=2MB &
until pg_isready -q; do sleep 0.05; done
psql -c 'create table if not exists rows (n integer primary key, pad text)'
pg_amcheck --install-missing --heapallindexed --parent-check --table rows --table pg_catalog.pg_class
echo \$NODE skew \$skew rows \$(psql -Atc 'select case when count(*) = coalesce(max(n), 0) then count(*) else -1 end from rows') >>/out/found
while echo >>/data/n && echo >>/wal/n; do sleep 0.02; done &
while echo "insert into rows select coalesce(max(n), 0) + 1, repeat(md5(random()::text), 40) from rows returning n; checkpoint;"; do sleep 0.05; done |
    psql -qAt -v ON_ERROR_STOP=1 >>/out/rows &
wait -n
END
system=()
for dir in /usr /lib /lib64 /etc/passwd; do [ ! -e "$dir" ] || system+=(--mount "type=bind,src=$dir,dst=$dir,ro"); done
create db --constraint node.role==worker -e 'NODE={{.Node.Hostname}}' -e PATH=/usr/bin:/bin "${system[@]}" --mount "type=bind,src=$PWD/out,dst=/out" \
    --mount src=data,dst=/data --mount src=wal,dst=/wal --mount src=dumps,dst=/dumps busybox bash /out/program
soon test -s out/rows
old=$(volume data '{{.Node}}')

# Armed is shown only once the failover would really be made.
for name in data wal; do shoal volume update -d $name --copies 1 --copy-every 500ms --size 128m --failover-within 10m; done
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
soon has 'volume `dumps` has no standby copies' volume data '{{.FailoverObstacle}}'
is false volume data '{{.FailoverArmed}}'
soon has_condition failover_not_armed
soon has_condition copies_split
shoal volume update dumps --apart
soon is 'true true' shoal volume inspect --cluster -f '{{.FailoverArmed}}' data wal
soon lacks_condition copies_split
soon lacks_condition failover_not_armed

# The rows so far reach the standby. Then the copy of the WAL falls behind, as it did when the database was corrupt.
soon is 1/1 replicas db
# shellcheck disable=SC2034 # A command that is given to `eval` reads it.
before=$(confirmed)
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
soon eval '[ $(confirmed) -gt $((before + 20)) ]'
safe=$(confirmed) since=$(date +%s)
is_copied() { local at; at=$(volume "$1" '{{range .Copies}}{{.AsOf}}{{end}}') && [ "$(date -d "$at" +%s)" -gt "$since" ]; }
soon is_copied data
soon is_copied wal
shoal volume update -d wal --bandwidth 20k
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
soon eval '[ $(confirmed) -gt $((safe + 60)) ]'
runs=$(wc -l <out/found)
host kill "$old"
last=$(confirmed)
soon is $((runs + 1)) lines cat out/found
read -r node _ skew _ rows < <(tail -1 out/found)
[ "$node" != "$old" ] && [[ $skew = [01] ]] && [ "$rows" -ge "$safe" ] && [ "$rows" -lt "$last" ] || { cat out/found >&2; false; }
is "$node $node $node" shoal volume inspect --cluster -f '{{.Node}}' data wal dumps

# The failover stays in sight until somebody has seen it, and the lost rows can be had back.
shoal volume update -d wal --bandwidth 0
host reboot "$old"
soon has_condition writes_set_aside
soon has 'wal.aside-2' shoal volume ls --cluster
soon has 'data.aside-2' shoal volume ls --cluster
shoal volume acknowledge data
soon lacks_condition writes_set_aside
has 'wal: this volume is moved too' shoal volume adopt data --from data.aside-2
soon is $((runs + 2)) lines cat out/found
read -r node _ _ _ rows < <(tail -1 out/found)
[ "$node" = "$old" ] && [ "$rows" -ge "$last" ] || { cat out/found >&2; false; }
