# shellcheck shell=bash
# Standby copies and failover of the volume `data`, which the service `db` uses on a worker. The arguments name the parts.
#
# Each task writes numbered rows, and notes each one with its time in a file in `out` once it is on the disk.
. "${0%/*}/../harness/story.sh"
here=${0%/*}

volume() { shoal volume inspect --cluster -f "$1" data; }
holder() { volume '{{.Node}}'; }
status() { shoal status || true; }
standbys() { volume '{{range .Copies}}{{.Node}} {{end}}'; }
problems() { volume '{{range .Copies}}{{.Problem}} {{end}}'; }
as_of() { volume "{{range .Copies}}{{if eq .Node \"$1\"}}{{.AsOf}}{{end}}{{end}}" | grep ^2 | date -f - +%s.%N | grep .; }
now() { date +%s.%N; }
holds() { awk "BEGIN { exit !($1) }" || { echo "not true: $1" >&2; false; }; }
is_newer() { local time; time=$(as_of "$1") && holds "$time > $2"; }
# Waits until these standbys, or all, have what was written so far.
copied() {
    local node since wanted
    since=$(now)
    wanted=${*:-$(standbys)}
    for node in $wanted; do (soon is_newer "$node" "$since") || fail "$(problems)"; done
}
in_task() { on "$(holder)" within db "$@"; }
data_root() { echo "$HOSTS/$1"/data; }
snapshots() { inside "$1" sh -c "ls $(data_root "$1")/volumes/data/fs/snapshots"; }
power_off() { host kill "$1"; rm -rf "$HOSTS/$1"/run/*; }
is_ready() { is Ready docker node ls -f "name=$1" --format '{{.Status}}'; }
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
received_bytes() { nsenter --net="$NETNS/$1" awk '$1 == "eth0:" { print $2 }' /proc/net/dev; }

mkdir -m 777 out
# A run begins its file with the number of rows that it has found, if they are whole.
cat >out/.program <<'END'
file=/out/$(cat /out/.epoch)-$NODE-$(date +%s%N); touch /data/rows
n=$(wc -l </data/rows); seq $n | cmp -s - /data/rows || n=torn
echo found $n >$file
while :; do
    [ -e /out/.idle ] || { n=$((n + 1)); echo $n >>/data/rows && sync /data/rows && echo $n $(date +%s.%N) >>$file || exit; }
    sleep 0.1
done
END
echo 1 >out/.epoch
# The tasks use this machine's programs.
system=()
for dir in /usr /lib /lib64 /etc/passwd; do [ ! -e "$dir" ] || system+=(--mount "type=bind,src=$dir,dst=$dir,ro"); done
start() {
    create db --constraint node.role==worker -e 'NODE={{.Node.Hostname}}' -e PATH=/usr/bin:/bin "${system[@]}" \
        --mount src=data,dst=/data --mount "type=bind,src=$PWD/out,dst=/out" busybox bash /out/.program
    soon serves 1
}
finish() {
    docker service rm db
    soon shoal volume rm --cluster data
    rm -f out/* out/.idle; echo 1 >out/.epoch
    for node in $(docker node ls --format '{{.Hostname}}'); do
        soon is '' inside "$node" find "$(data_root "$node")" -path '*/data/copies/*' -prune -print
        for name in $(on "$node" docker volume ls -q); do on "$node" soon docker volume rm -f "$name"; done
    done
}
runs() { ls out/"$1"-*; }
# shellcheck disable=SC2086 # Without a second argument the pattern matches every node.
serves() { grep -qs '^[0-9]' out/"$1"-${2:-*}-*; }
next_epoch() { epoch=$(($(cat out/.epoch) + 1)); echo $epoch >out/.epoch; }
# `has_rows_until TIME`: the first run of this epoch found every row that the runs before it wrote up to that time.
has_rows_until() {
    soon serves "${prefix:-}$epoch" "$(holder)"
    local found
    # shellcheck disable=SC2012 # The names are plain, and ls sorts them.
    found=$(awk '$1 == "found" { print $2; exit }' "$(ls "out/$prefix$epoch-$(holder)"-* | head -1)")
    local needed
    needed=$(awk -v "time=$1" '$1 != "found" && $2 < time && $1 > n { n = $1 } END { print n + 0 }' out/"$prefix"$((epoch - 1))-*)
    [[ $found =~ ^[0-9]+$ ]] && holds "$needed > 0 && $found >= $needed"
}
# Standbys that can't keep up skip different snapshots. This gives them one in common.
settle() { touch out/.idle; copied; copied; }
# Powers the primary node off, and continues with the copy on that standby.
fail_over() {
    old=$(holder)
    power_off "$old"; next_epoch; rm -f out/.idle
    soon is_down "$old"
    stated=$(as_of "$1")
    shoal volume failover data --node "$1" --node-is-off
    is "$1" holder
    has_rows_until "$stated"
}

by_hand() {
    start
    shoal volume update data --copies 1 --copy-every 200ms --size 128m
    is btrfs volume '{{.Layout}}'
    local standby old
    standby=$(one_line "$(standbys)")
    old=$(holder)
    soon is 1/1 replicas db
    soon in_task sh -c 'echo kept >/data/file; sync /data/file /data'
    copied
    power_off "$old"; next_epoch
    soon has 'shoal volume failover data' shoal svc explain db
    refused --node-is-off shoal volume failover data
    local stated
    stated=$(as_of "$standby")
    shoal volume failover data --node-is-off
    is "$standby" holder
    has_rows_until "$stated"
    is kept in_task cat /data/file

    host reboot "$old"
    soon has data.aside-2 volume '{{range .Former}}{{if .Kept}}{{.Name}}{{end}}{{end}}'
    is kept on "$old" docker run --rm --network none -v data.aside-2:/data busybox cat /data/file
    is '' find out -name "$epoch-$old-*"
    copied "$old"

    # Data that is removed by mistake is never shown as well, and its copy brings it back.
    docker service rm db
    soon on "$standby" docker volume rm data
    soon has "does not have the volume's data: use" volume '{{.Problem}}'
    shoal volume failover data
    is kept on "$old" docker run --rm --network none -v data:/data:ro busybox cat /data/file
}

# A cluster that was restored from an older state may take a standby for the primary node.
unasked_copy() {
    start
    local holder
    holder=$(holder)
    local copy
    copy=$(data_root "$holder")/copies/$(volume '{{.ID}}')
    inside "$holder" mkdir -p "$copy"
    host crash "$holder"
    soon grep -q 'incomplete and unknown to the cluster' "$HOSTS/$holder"/daemon.log
    inside "$holder" rmdir "$copy"
}

# Goes on from `unasked_copy`.
machine_rm() {
    shoal volume update data --copies 1 --copy-every 200ms --size 128m
    local standby
    standby=$(one_line "$(standbys)")
    copied
    power_off "$(holder)"
    soon is_down "$(holder)"
    refused 'may be its only remaining data' shoal machine rm "$standby"
    local old
    old=$(holder)
    shoal volume failover data --node-is-off
    host reboot "$old"
    soon has data.aside-2 volume '{{range .Former}}{{.Name}}{{end}}'
    refused 'earlier data in a retained volume' shoal machine rm --purge "$old"
}

# Goes on from `machine_rm`. Without copies there is no failover, so a reboot needs no manager.
copies_off() {
    local holder
    holder=$(holder)
    local mark
    mark=$(seen_on "$holder" "$(data_root "$holder")")/volumes/data/mark.copied
    soon test -e "$mark"
    shoal volume update data --copies 0
    soon test ! -e "$mark"
    sync "${mark%/*}"
    power_off manager1
    power_off "$holder"; host reboot "$holder"
    on "$holder" docker run --rm --network none -v data:/data:ro busybox test -s /data/rows
    host reboot manager1
}

# `flip_needle IMAGE` damages one file in the disk image of a node that is off.
flip_needle() {
    soon is '' losetup --associated "$1"
    python3 -c 'import mmap, sys
with open(sys.argv[1], "r+b") as file, mmap.mmap(file.fileno(), 0) as image:
    assert image.find(b"needle-in-table") > 0
    while (at := image.find(b"needle-in-table")) > 0:
        image[at] ^= 1
    image.flush()' "$1"
}

# A bit flips in a part of the copy that no difference touches.
rotten_copy() {
    start
    in_task sh -c 'mkdir /data/old; yes precious | head -c 3000000 >/data/old/table; echo needle-in-table >>/data/old/table
        mkfifo /data/pipe; ln -s / /data/root; sync /data/old/table'
    shoal volume update data --copies 1 --copy-every 500ms --size 32m --failover-within 10m
    local standby image
    standby=$(one_line "$(standbys)")
    copied
    power_off "$standby"
    image=$(echo "$(data_root "$standby")"/copies/*/*/btrfs.img)
    flip_needle "$image"
    # While the primary node can't send a new copy, the damaged one stays, and whoever wants it is warned.
    docker node update --availability pause "$standby"
    host unplug "$(holder)"
    host reboot "$standby"
    soon has 'the standby copy is damaged' problems
    soon is_down "$(holder)"
    docker node update --availability active "$standby"
    soon has "on node \`$standby\` is damaged" shoal volume inspect --cluster data
    is false volume '{{.FailoverArmed}}'
    refused 'has a problem: the standby copy is damaged' shoal volume failover data
    has "on node \`$standby\` is damaged" shoal machine replace --plan "$(holder)"
    shoal doctor --report report.txt
    has "copies-with-problem=$standby" cat report.txt
    test -e "$image"
    host plug "$(holder)"
    soon is_ready "$(holder)"
    soon test ! -e "$image"
    copied
    soon is true volume '{{.FailoverArmed}}'
}

# Goes on from `rotten_copy`.
missing_bind() {
    local standby
    standby=$(one_line "$(standbys)")
    mkdir -p own/conf
    inside "$standby" mount -t tmpfs none "$PWD/own"
    shoal svc update -d --mount-add "type=bind,src=$PWD/own/conf,dst=/conf,ro" db
    soon has "its task binds $PWD/own/conf" shoal volume inspect --cluster data
    is false volume '{{.FailoverArmed}}'
    inside "$standby" mkdir "$PWD/own/conf"
    soon is true volume '{{.FailoverArmed}}'
}

# Goes on from `missing_bind`.
lost_data() {
    local old
    old=$(holder)
    # No failover may begin during the reboot.
    docker node update --availability pause "$(one_line "$(standbys)")"
    power_off "$old"
    rm "$(data_root "$old")/volumes/data/btrfs.img"
    host reboot "$old"
    soon has 'has lost the data' shoal volume inspect --cluster data
    docker node update --availability active "$(one_line "$(standbys)")"
    soon has 'fail over to its standby copy' status
    shoal volume failover data
    soon has needle-in-table in_task tail -n 1 /data/old/table
    soon lacks 'is missing on' status
}

# Goes on from `lost_data`. A new copy reads all of the volume, and so finds damage in the live data.
rotten_volume() {
    local holder standby
    holder=$(holder)
    soon has worker standbys
    standby=$(one_line "$(standbys)")
    shoal volume update data --copies 0
    soon is '' inside "$standby" find "$(data_root "$standby")" -path '*/data/copies/*' -prune -print
    power_off "$holder"
    flip_needle "$(data_root "$holder")/volumes/data/btrfs.img"
    host reboot "$holder"
    shoal volume update -d data --copies 1 --size 32m
    soon has "the volume itself has unreadable files" problems
}

cut_cable() {
    start
    shoal volume update data --copies 2 --copy-every 500ms --size 128m --failover-within 2m
    # shellcheck disable=SC2034 # A command that is given to `eval` reads it.
    for round in 1 2; do
        soon is true volume '{{.FailoverArmed}}'
        soon is 1/1 replicas db
        copied
        local old cut
        old=$(holder)
        cut=$(now)
        local stated
        stated=$(for node in $(standbys); do as_of "$node"; done | sort | head -1)
        next_epoch; host unplug "$old"
        # shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
        soon eval '[ $(holder) != $old ]'
        has_rows_until "$stated"
        local last
        last=$(tail -qn1 out/*-"$old"-* | awk '$2 > t { t = $2 } END { print t }' OFMT=%f CONVFMT=%f)
        local first
        first=$(awk 'NR == 2 { print $2 }' out/$epoch-"$(holder)"-*)
        holds "$cut < $last && $last < $first"
        echo "serving again $(awk "BEGIN { print $first - $last }") s after the fence stopped the task" >&2

        # Cut off and rebooted, it still believes that it is the primary node.
        power_off "$old"; host reboot "$old"
        refused 'no manager has confirmed' on "$old" docker run --rm --network none -v data:/data:ro busybox true
        host plug "$old"
        soon has data.aside- on "$old" docker volume ls -q
        is '' find out -name "$epoch-$old-*"
        soon is 2 eval 'standbys | wc -w'
    done
}

idle() {
    start
    shoal volume update data --copies 2 --copy-every 200ms --size 128m
    touch out/.idle
    local holder standby
    holder=$(holder)
    standby=$(standbys | cut -d' ' -f1)
    # shellcheck disable=SC2329 # Another function runs it by its name.
    writes() { inside "$1" sh -c "cat /sys/block/\$(findmnt -nro SOURCE $(data_root "$1")/$2/fs | cut -d/ -f3)/stat" | awk '{ print $5 }' | grep .; }
    # shellcheck disable=SC2329 # Another function runs it by its name.
    activity() { writes "$holder" volumes/data; writes "$standby" 'copies/*/*'; snapshots "$holder"; }
    # shellcheck disable=SC2329 # Another function runs it by its name.
    is_quiet() { local before; before=$(activity); copied; copied; copied; [ "$before" = "$(activity)" ]; }
    soon is_quiet
    is 3 lines activity

    # A page that is dirtied through a mapping changes no time, if it was dirty at the last snapshot too.
    in_task python3 -c '
import mmap, os, time
direct = os.open("/data/direct", os.O_CREAT | os.O_WRONLY | os.O_DIRECT)
mapped = os.open("/data/mapped", os.O_CREAT | os.O_RDWR); os.ftruncate(mapped, 4096)
page, block = mmap.mmap(mapped, 4096), mmap.mmap(-1, 4096)
for n in range(1000, 2001):
    page[:5] = block[:5] = b"%d\n" % n; os.pwrite(direct, block, 0); time.sleep(0.001)'
    copied
    is '2000 2000' inside "$standby" sh -c "cd $(data_root "$standby")/copies/*/*/fs/snapshots &&
        cd \$(btrfs subvolume list --sort=-ogen -r . | grep -om1 '[0-9a-f]*\$') && head -qn1 direct mapped"
    rm out/.idle
}

# Goes on from `idle`.
dead_standby() {
    local holder dead live
    holder=$(holder)
    read -r dead live < <(standbys)
    in_task sh -c 'head -c 30m /dev/urandom >/data/large'
    copied
    power_off "$dead"
    for _ in 1 2 3 4 5; do copied "$live"; done
    holds "$(lines snapshots "$holder") <= 5"
    host restart "$holder"
    local before
    before=$(received_bytes "$dead")
    host reboot "$dead"
    copied
    holds "$(received_bytes "$dead") - $before < 5e6"

    settle
    before=$(received_bytes "$dead")
    fail_over "$live"
    copied "$dead"
    holds "$(received_bytes "$dead") - $before < 5e6"
    host reboot "$old"
    soon is 2 eval 'standbys | wc -w'
    copied
}

bandwidth() {
    shoal volume update data --bandwidth 2m
    copied
    local began
    began=$(now)
    in_task sh -c 'head -c 5m /dev/urandom >/data/slow'
    copied
    holds "$(now) - $began > 4.5"
    shoal volume update data --bandwidth 0
}

room() {
    local holder
    holder=$(holder)
    mib() { inside "$holder" df "--output=$1" -BM "$(data_root "$holder")/volumes/data/_data/" | tail -1 | tr -dc 0-9; }
    is 576 mib size
    in_task fallocate -l $(($(mib avail) - 25))m /data/ballast
    soon has 'too full for snapshots' problems
    is '' snapshots "$holder"
    shoal volume update -d data --size 512m
    soon is 1536 mib size
    copied
    shoal volume update data --copies 0
    soon is '' snapshots "$holder"
    is 1 lines runs "$epoch"
    finish
    for node in worker1 worker2 worker3; do is '' inside $node sed -n "\\|$(data_root $node)/|p" /proc/mounts; done
}

# Each fault meets a transfer of everything, and then a failover.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
faults() {
    start
    in_task sh -c 'head -c 12m /dev/urandom >/data/large; sha256sum /data/large >/data/sum; sync -f /data'
    shoal volume update data --copies 2 --copy-every 500ms --size 128m
    strike() {
        case $1 in
        crash) host crash "$2" ;;
        power) power_off "$2"; host reboot "$2" ;;
        leader) local leader; leader=$(leader); power_off "$leader"; host reboot "$leader"; soon eval 'leader | grep -q .' ;;
        esac
    }
    for fault in crash power leader; do
        soon is 1/1 replicas db
        shoal volume update -d data --bandwidth 4m
        for victim in $(standbys | cut -d' ' -f1) $(holder); do
            soon in_task sh -c 'head -c 8m /dev/urandom >/data/more; sync /data/more'
            local before
            before=$(received_bytes "$(standbys | cut -d' ' -f1)")
            soon eval 'holds "$(received_bytes $(standbys | cut -d" " -f1)) > $before + 1e6"'
            strike $fault "$victim"
            soon is_ready "$victim"
            copied
        done
        shoal volume update -d data --bandwidth 0
        local old target
        old=$(holder)
        target=$(standbys | cut -d' ' -f1)
        power_off "$old"; next_epoch
        soon is_down "$old"
        local stated
        stated=$(as_of "$target")
        shoal volume failover -d data --node "$target" --node-is-off
        strike $fault "$target"
        # A failover whose target was away may have been given up.
        soon eval '(is $target holder) || { shoal volume failover -d data --node $target --node-is-off; false; }'
        has_rows_until "$stated"
        soon in_task sha256sum -c /data/sum
        host reboot "$old"
        soon is 2 eval 'standbys | wc -w'
        copied
        is '' find out -name "$epoch-$old-*"
    done
    no_match -r torn out --exclude=.program
}

full_disk() {
    start
    local holder other
    holder=$(holder)
    other=worker1
    [ "$holder" != $other ] || other=worker2
    host shrink $other
    shoal volume update -d data --copies 1 --copy-every 200ms --size 128m
    soon has 'MiB of disk space is available' problems
    soon is '' inside $other find "$(data_root $other)/copies" -name btrfs.img
    is $other volume '{{range .Copies}}{{if not .AsOf}}{{.Node}}{{end}}{{end}}'
    soon is 1/1 replicas db
}

# Goes on from `full_disk`.
damaged_image() {
    local holder
    holder=$(holder)
    local image
    image=$(data_root "$holder")/volumes/data/btrfs.img
    power_off "$holder"; next_epoch
    while_off "$holder" sh -ec "dd if=$image of=head bs=1M count=1; dd if=/dev/zero of=$image bs=1M count=1 conv=notrunc" 2>/dev/null
    host reboot "$holder"
    soon has btrfs.img docker service ps --no-trunc db
    is '' find out -name "$epoch-*"
    inside "$holder" dd if=head "of=$image" conv=notrunc status=none
    has_rows_until "$(now)"
    host crash "$holder"
    is 1 lines inside "$holder" losetup -j "$image"
}

native() {
    # An image's content gets into a subvolume.
    has busybox on worker1 docker run --rm --network none -v filled:/bin busybox ls /bin
    on worker1 docker volume rm filled
    start
    soon is btrfs volume '{{.Layout}}'
    in_task sh -c 'head -c 20m /dev/urandom >/data/large'
    shoal volume update data --copies 2 --copy-every 200ms
    is 1 lines runs 1
    in_task btrfs subvolume create /data/inner
    soon has 'nested subvolumes' problems
    in_task rmdir /data/inner
    settle

    local old target other
    old=$(holder)
    read -r target other < <(standbys)
    local before
    before=$(received_bytes "$other")
    host unplug "$old"; on "$old" docker kill "$(on "$old" containers db)"
    soon is_down "$old"
    local stated
    stated=$(as_of "$target")
    next_epoch; rm out/.idle
    shoal volume failover data --node "$target" --node-is-off
    has_rows_until "$stated"
    copied "$other"
    holds "$(received_bytes "$other") - $before < 5e6"
    host plug "$old"
    soon is 2 eval 'standbys | wc -w'
    copied
    is '' inside "$old" find "$(data_root "$old")" -name btrfs.img
    finish
    for node in worker1 worker2 worker3; do soon is '' inside $node btrfs subvolume list "$(data_root $node)"; done
}

# The primary node's `btrfs send` is replaced by a program that prints the attack which the file `attack` names.
hostile() {
    start
    shoal volume update data --copies 1 --copy-every 200ms
    local holder standby program
    holder=$(holder)
    standby=$(one_line "$(standbys)")
    program=$(command -v btrfs)
    cp "$program" btrfs
    printf '#!/bin/sh\ncd %s; test -e attack || exec ./btrfs "$@"; exec /usr/bin/python3 %s "$@"\n' "$PWD" "$here/hostile_send.py" >fake
    chmod +x fake; echo untouched >victim
    inside "$holder" mount --bind "$PWD/fake" "$program"
    inside "$standby" sh -c "head -c 4096 /dev/urandom >$(data_root "$standby")/secret"
    while read -r attack expected; do
        copied
        [ "$attack" != flood ] || inside "$standby" fallocate -l 300m "$(data_root "$standby")/ballast"
        echo "$attack" >attack.new; mv attack.new attack
        soon has "$expected" problems
        is untouched cat victim
        is '' find . /usr -maxdepth 1 -name planted
        [ "$attack" = flood ] || rm attack
    done <<END
link No such file
dots No such file
system Read-only file system
device Permission denied
steal cannot open
rename Device or resource busy
overwrite Read-only file system
misnamed did not contain the complete snapshot
cut btrfs send\` failed
flood nearly full
END
    fail_over "$standby"
}

postgres=$(echo /usr/lib/postgresql/*/bin | awk '{ print $NF }')
# `with_postgres SCRIPT`: the tasks run a server, and then that script.
with_postgres() {
    cat >out/.program <<END
set -eo pipefail
export PATH=$postgres:\$PATH PGHOST=/tmp PGUSER=nobody PGDATABASE=postgres PGDATA=/data/pg
[ \$UID != 0 ] || { mkdir -p /tmp; chmod 1777 /tmp; chown 65534 /data; exec setpriv --reuid 65534 --regid 65534 --clear-groups bash \$0; }
file=/out/\$(cat /out/.epoch)-\$NODE-\$(date +%s%N)
[ -e \$PGDATA ] || { rm -rf /data/new; initdb -k /data/new; mv /data/new \$PGDATA; }
rm -f \$PGDATA/postmaster.pid
postgres -k /tmp -h '' -c dynamic_shared_memory_type=sysv -c max_wal_size=\$(cat /out/.wal) -c min_wal_size=32MB &
until pg_isready -q; do sleep 0.05; done
$1
END
}

databases() {
    echo 48MB >out/.wal
    # shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
    with_postgres '
table="create table if not exists rows (n integer primary key, pad text)"
whole="select case when count(*) = coalesce(max(n), 0) then count(*) else -1 end from rows"
add="insert into rows select coalesce(max(n), 0) + 1, $(printf "\x27%02000d\x27" 7) from rows;"
psql -c "$table"; sqlite3 /data/lite "pragma journal_mode = wal; $table"
pg_amcheck --install-missing --heapallindexed --parent-check --table rows --table "pg_catalog.pg_class"
[ "$(sqlite3 /data/lite "pragma integrity_check")" = ok ]
echo found $(psql -Atc "$whole") >$file; echo found $(sqlite3 /data/lite "$whole") >/out/lite$(basename $file)
each() { while echo "$add $1"; do sleep 0.03; done; }
each "select max(n), extract(epoch from clock_timestamp()) from rows;" | psql -qAtF " " -v ON_ERROR_STOP=1 >>$file &
each "select max(n), (julianday() - 2440587.5) * 86400 + 0.002 from rows;" |
    stdbuf -oL sqlite3 -bail -separator " " -cmd "pragma mmap_size = 100000000; pragma synchronous = full" /data/lite |
    grep --line-buffered " " >>/out/lite$(basename $file) &
wait -n'
    start
    shoal volume update data --copies 2 --copy-every 500ms --size 256m
    next_epoch; docker service update -d --force db; soon serves $epoch
    for _ in $(seq "${FAILOVERS:-30}"); do
        soon is 2 eval 'standbys | wc -w'
        soon grep -qs '^[0-9]' out/lite$epoch-*
        copied
        # The cut comes at any moment of a transfer.
        sleep 0.$((RANDOM % 10))$((RANDOM % 10))
        local target
        target=$(standbys | xargs shuf -n1 -e)
        fail_over "$target"
        prefix=lite has_rows_until "$stated"
        host reboot "$old"
        soon has data.aside- on "$old" docker volume ls -q
        for name in $(on "$old" docker volume ls -qf name=aside); do soon on "$old" docker volume rm -f "$name"; done
    done
    no_match -r 'found -1' out
}

for part; do echo "--- $part, after ${SECONDS}s" >&2; $part; done
