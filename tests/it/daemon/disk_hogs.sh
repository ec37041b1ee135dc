# shellcheck shell=bash
# PostgreSQL writes all the time on a disk of 500 MiB, beside everything that can fill it. The arguments name the parts.
# shellcheck disable=SC2016 # Single quotes hold plain backticks, and commands that are expanded later.
. "${0%/*}/../harness/story.sh"

host small-disk manager1
soon is Ready docker node ls --format '{{.Status}}'
data=$HOSTS/manager1/data out=$PWD/out
postgres=$(echo /usr/lib/postgresql/*/bin | awk '{ print $NF }')
mkdir -m 777 out
# Each write needs new blocks and a new inode.
cat >out/program <<END
set -eo pipefail
export PATH=$postgres:\$PATH PGHOST=/tmp PGUSER=nobody PGDATABASE=postgres PGDATA=/data/pg
[ \$UID != 0 ] || { mkdir -p /tmp; chmod 1777 /tmp; chown 65534 /data; exec setpriv --reuid 65534 --regid 65534 --clear-groups bash \$0; }
echo start >>/out/starts
[ -e \$PGDATA ] || { initdb -N --wal-segsize 1; sync -f /data; }
rm -f \$PGDATA/postmaster.pid
postgres -k /tmp -h '' -c dynamic_shared_memory_type=sysv -c shared_buffers=1MB -c max_wal_size=4MB -c min_wal_size=2MB &
until pg_isready -q; do sleep 0.05; done
while echo "create temp table t as select generate_series(1, 500); drop table t; select 1;"; do sleep 0.05; done |
    psql -qAt >>/out/rows 2>>/out/failures
END
system=()
for dir in /usr /lib /lib64 /etc/passwd; do [ ! -e "$dir" ] || system+=(--mount "type=bind,src=$dir,dst=$dir,ro"); done
create db -e PATH=/usr/bin:/bin "${system[@]}" --mount "type=bind,src=$out,dst=/out" --mount src=data,dst=/data busybox bash /out/program
create site -p 8080:80 busybox httpd -f -h /etc
soon page manager1 8080/hostname
site=$(containers site)
# It has many bytes, and takes no more.
docker exec "$site" sh -c 'head -c 15000000 /dev/zero >/cache'
soon test -s out/rows

has_rows() { [ "$(wc -l <"$out/rows")" -gt "$1" ]; }
nobody_has_suffered() {
    soon has_rows "$(wc -l <"$out/rows")"
    is start cat "$out/starts" "$out/failures"
    is "$site" containers site
}
status() { shoal status --format json || true; }
has_room() { is Ready docker node ls --format '{{.Status}}'; }
# `hog NAME REMEDY SCRIPT`
hog() {
    create "$1" --restart-max-attempts 1 --log-opt max-size=-1 busybox sh -c "$3; sleep 600"
    soon has "service \`$1\` ($2)" status
    [ "$2" != "$stopped" ] || soon has 'filling the disk' docker service ps --no-trunc "$1"
    shoal svc rm "$1"
    soon is '' docker ps -aqf "name=$1"
    nobody_has_suffered
}
stopped='its task was stopped'

# It leaves 60 MiB at once, and then goes on ever more slowly, so that a busy node has time to act.
fill='free() { df -k / | awk "END { print \$4 }"; }
    fallocate -l $(($(free) / 1024 - 60))M /large
    while sleep 1; do head -c $((($(free) - 14000) * 150)) /dev/zero >>/large; done'

hogs_with_volumes() {
    create uploads --stop-signal TERM --stop-grace-period 1m --mount src=uploads,dst=/uploads -e "FILL=$fill" busybox sh -c '
        trap "echo closed >>/uploads/file; exit" TERM
        until [ -e /go ]; do sleep 1; done
        echo written >/uploads/file
        eval "$FILL"'
    soon is 1/1 replicas uploads
    # A dump is killed, and its database is not.
    local code=0
    within db busybox sh -c "$fill" 2>"$out/dump" || code=$?
    is 137 echo "$code"
    has 'shoal: stopped because it was filling the disk' cat "$out/dump"
    soon has 'service `db` (a command in it was killed' status
    nobody_has_suffered
    within db truncate -s 5M /large
    soon has_room

    within uploads touch /go
    soon_seconds=180 soon has "service \`uploads\` ($stopped)" status
    soon has 'filling the disk' docker service ps --no-trunc uploads
    soon has 'because it was filling the disk' shoal events --since 1h --until 0s --service uploads
    is 'written closed' docker run --rm -v uploads:/uploads busybox cat /uploads/file
    within db rm /large
    shoal svc rm uploads
    # A new service of that name is not blamed.
    soon create uploads --replicas 0 busybox true
    soon lacks '`uploads` (' status
    nobody_has_suffered
}

hogs() {
    hog fast "$stopped" 'dd if=/dev/zero of=/file bs=1M'
    hog hidden "$stopped" 'exec 3>/file; rm /file; cat /dev/zero >&3'
    soon_seconds=180 hog many "$stopped" 'mkdir /d; cd /d; seq 200000 | xargs touch'
    soon lacks disk_filled status

    in_project greedy
    printf 'FROM busybox\nRUN cat /dev/zero >/file\n' >Dockerfile
    refused 'filling the disk' shoal build .
    truncate -s 600m zeros
    tar -c zeros | gzip -1 >zeros.tar.gz
    refused 'no space left' shoal import zeros.tar.gz
    nobody_has_suffered

    # A log grows slowly, so most of the disk is taken beforehand.
    inside manager1 sh -c 'fallocate -l "$(($(df -m --output=avail "$0" | tail -1) - 65))M" "$0/junk"' "$data"
    hog talker 'its log was emptied' 'cat /dev/zero'
    inside manager1 rm "$data/junk"
    # It leaves 35 MiB.
    docker run -d --name plain busybox sh -c 'dd if=/dev/zero of=/file bs=1M count=$(($(df -m / | awk "END { print \$4 }") - 35)); sleep 600'
    soon has 'container `plain` (left running)' status
    docker exec plain test -s /file
    docker rm -f plain
    soon has_room
    soon lacks disk_filled status
    nobody_has_suffered
    hogs_with_volumes
}

releases() {
    in_project shop
    printf 'FROM busybox\nCOPY code version /\n' >Dockerfile
    echo 'services: {web: {build: ., command: sleep 600, stop_signal: SIGKILL, deploy: {update_config: {monitor: 1ms}}}}' >compose.yaml
    local version
    for version in $(seq 9); do
        echo "$version" >version
        yes "$version" | head -c 22000000 >code
        shoal deploy
        [ "$version" != 3 ] || is 'kept kept kept' shoal stack history --format '{{.Images}}' shop
    done
    is 'gone kept' eval "shoal stack history --format '{{.Images}}' shop | uniq"
    refused "can't be restored" shoal stack rollback --to 1 shop
    refused "can't be restored" shoal svc rollback --to 1 shop_web
    shoal stack rollback shop
    soon is 8 within shop_web cat /version
    nobody_has_suffered
}

reboot_when_full() {
    for _ in 1 2; do
        host kill manager1
        while_off manager1 sh -c 'for size in 1M 1k; do dd if=/dev/zero bs=$size >>"$0/junk" 2>/dev/null; sync -f "$0"; done' "$data"
        host reboot manager1
        soon page manager1 8080/hostname
        soon docker node ls
    done
    shoal svc rm site
    soon is '' containers site
}

for part; do "$part"; done
