#!/bin/bash
# volumes.sh SHOAL [PERCENT] [PART…]: prints how long backups, moves and copies of volumes take, for the program SHOAL.
#
# PERCENT scales all sizes and times down, to try the script. The parts are `postgres`, `freezes`, `moves` and `whole`.
# ROUNDS is the number of moves with snapshots, 3 by default.
# It needs root, and at full size 25 GiB in TMPDIR, which should be on ext4.
set -eEo pipefail
percent=${2:-100} parts=${*:3}
# shellcheck source=prelude.sh
. "${0%/*}/prelude.sh"

scaled() { echo $((($1 * percent + 99) / 100)); }
volume() { shoal volume inspect --cluster -f "$2" "$1"; }
holder() { volume "$1" '{{.Node}}'; }
other() { if [ "$(holder "$1")" = worker1 ]; then echo worker2; else echo worker1; fi; }
data_dir() { echo "$SHOAL_PLAYGROUND"/hosts/"$(holder "$1")"/data/volumes/"$1"/_data; }
# Returns once the old data is gone, so that its removal disturbs no later figure.
move() { shoal volume move "$1" "$(other "$1")"; soon is '' volume "$1" '{{range .Former}}old{{end}}'; }
back_up() { shoal volume backup "$1" --to "$work/repository" --max-pause 1m; }
remove() {
    local name node
    shoal svc rm "$1"
    for name in "${@:2}"; do
        node=$(holder "$name")
        soon shoal volume rm --cluster "$name"
        soon on "$node" volume rm "$name"
    done
}

postgres_bin=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)
export PGHOST=127.0.0.1 PGPORT=5400 PGUSER=postgres PGPASSWORD=secret PGCONNECT_TIMEOUT=2
client() { nsenter --net="$SHOAL_PLAYGROUND/netns/$1" "$postgres_bin/$2" "${@:3}"; }
answers() { client "${1:-$(holder pg)}" psql -c 'select 1' >/dev/null 2>&1; }
tps() { soon answers; client "$(holder pg)" pgbench -n -c 4 -T "$(scaled 10)" | awk '/^tps/ { print int($3) }'; }
# `under_load COMMAND…`. The load also ends with its server.
under_load() {
    soon answers
    nsenter --net="$SHOAL_PLAYGROUND/netns/$(holder pg)" "$postgres_bin/pgbench" -n -c 2 -T 600 &
    local load=$!
    "$@"
    kill $load || true
    wait $load || true
}
rsync_ms() {
    local from to
    from=$(holder pg)
    to=$(other pg)
    ssh-keygen -q -t ed25519 -N '' -f key; dropbearkey -t ed25519 -f host_key >&2; mkdir rsynced
    inside "$to" sh -ec "mount -t tmpfs -o mode=700 home ~root; mkdir ~root/.ssh; cp $work/key.pub ~root/.ssh/authorized_keys
        dropbear -s -W 10000000 -r $work/host_key -P /run/dropbear.pid -p 2222" >&2
    local address dir began
    address=$(shoal node inspect -f '{{.Status.Addr}}' "$to")
    dir=$(data_dir pg)
    began=$(now_ms)
    inside "$from" rsync -a --fsync "$dir/" "$address":"$work"/rsynced/ \
        -e "ssh -q -F none -p 2222 -i $work/key -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null" || return
    echo $(($(now_ms) - began))
}
postgres() {
    shoal svc create --no-resolve-image --name db --constraint node.role==worker -p 5400:5432 --stop-signal INT \
        --stop-grace-period 1m -e POSTGRES_PASSWORD=secret --mount src=pg,dst=/data example/postgres
    soon answers
    client "$(holder pg)" pgbench -i -q -I dtGvp -s "$(scaled 16)"
    size() { echo "$(inside "$(holder pg)" du -sm "$(data_dir pg)/" | cut -f1) MiB"; }
    local layout rates=()
    for layout in 'in a directory' 'with snapshots'; do
        [ "$layout" = 'in a directory' ] || shoal volume update pg --snapshots --size 1g
        rates+=("$(tps)")
        under_load back_up pg
        row "a backup pauses PostgreSQL, $layout" "$(size)" "$(volume pg '{{.LastBackup.PauseMs}}') ms"
        under_load move pg
        row "a move stops PostgreSQL, $layout" "$(size)" "$(volume pg '{{.LastOperation.StoppedMs}}') ms"
    done

    soon answers
    client "$(holder pg)" psql -c checkpoint
    local rival began
    rival=$(rsync_ms)
    rm -r rsynced
    began=$(now_ms)
    shoal volume update pg --copies 1 --copy-every 10s
    row 'the first standby copy' "$(size)" "$(($(now_ms) - began)) ms; \`rsync --fsync\` over ssh takes $rival ms"
    rates+=("$(tps)")
    row 'transactions a second' "$(size)" "${rates[0]} in a directory, ${rates[1]} with snapshots, ${rates[2]} with a copy every 10 s"

    local old new
    old=$(holder pg)
    new=$(other pg)
    shoal volume update pg --failover-within 10m
    "$program" playground cut "$old"
    soon is '' on "$old" ps -q
    began=$(now_ms)
    soon answers "$new"
    row 'from the fence to an answer' "$(size)" "$(($(now_ms) - began)) ms"
    "$program" playground heal "$old"
    soon is ready shoal node inspect -f '{{.Status.State}}' "$old"
    remove db pg
}

# Writes 4 KiB at a random place of each of its files, 250 times a second, and notes each time.
cat >"$times/writer.py" <<'END'
import os, random, sys, time
size, files = int(sys.argv[1]) << 20, []
for path in sys.argv[2:]:
    file = os.open(path, os.O_CREAT | os.O_RDWR)
    if os.fstat(file).st_size < size:
        for _ in range(size >> 20):
            os.write(file, os.urandom(1 << 20))
        os.fsync(file)
    files.append(file)
log = os.open("/times/log", os.O_CREAT | os.O_WRONLY | os.O_APPEND)
while True:
    for file in files:
        os.pwrite(file, os.urandom(4096), random.randrange(size // 4096) * 4096)
    os.write(log, b"%d\n" % (time.monotonic() * 1000))
    time.sleep(0.004)
END
system=()
for dir in /usr /lib /lib64; do [ ! -e "$dir" ] || system+=(--mount "type=bind,src=$dir,dst=$dir,ro"); done
# `start_writer directory|snapshots MIB VOLUME…`
start_writer() {
    local name options=() files=()
    for name in "${@:3}"; do
        options+=(--mount "src=$name,dst=/$name") files+=("/$name/file")
        [ "$1" = directory ] || options+=(--label "shoal.volume.$name.snapshots.size=$(($2 + 16))m")
    done
    rm -f "$times/log"
    shoal svc create -d --no-resolve-image --name writer --constraint node.role==worker --stop-signal KILL "${system[@]}" "${options[@]}" \
        --mount "type=bind,src=$times,dst=/times" --entrypoint /usr/bin/python3 example/postgres -S /times/writer.py "$2" "${files[@]}"
    soon test -s "$times/log"
}
# `longest_gap COMMAND…` prints the longest time in which the writer did not write, in milliseconds.
longest_gap() {
    # shellcheck disable=SC2329 # Another function runs it by its name.
    has_lines() { (($(wc -l <"$times/log") > $1)); }
    : >"$times/log"
    soon has_lines 0
    "$@" >&2 || return
    soon has_lines "$(wc -l <"$times/log")"
    awk 'NR > 1 && $1 - last > gap { gap = $1 - last } { last = $1 } END { print gap }' "$times/log"
}

freezes() {
    local mib layout gap
    mib=$(scaled 128)
    for layout in directory snapshots; do
        start_writer $layout "$mib" data wal
        # The two are taken together only once both have backups.
        back_up wal
        gap=$(longest_gap back_up data)
        row "a backup pauses a task with two volumes, $(words $layout)" "2 × $mib MiB" \
            "$(volume data '{{.LastBackup.PauseMs}}') ms; the writer's longest gap is $gap ms"
        [ $layout = snapshots ] || remove writer data wal
    done
    local without
    without=$(longest_gap sleep "$(scaled 5)")
    shoal volume update -d data --copies 1 --copy-every 1s
    shoal volume update wal --copies 1 --copy-every 1s
    shoal volume update data --copies 1
    gap=$(longest_gap sleep "$(scaled 10)")
    row 'the longest gap of that writer, with a copy every second' "2 × $mib MiB" "$gap ms; $without ms without copies"
    remove writer data wal
}
words() { if [ "$1" = directory ]; then echo 'in a directory'; else echo 'with snapshots'; fi; }

moves() {
    local layout mib rounds gap gaps
    for layout in directory snapshots; do
        for mib in $(scaled 256) $(scaled 4096); do
            start_writer $layout "$mib" data
            rounds=1 gaps=()
            [ $layout = directory ] || rounds=${ROUNDS:-3}
            for _ in $(seq "$rounds"); do gap=$(longest_gap move data); gaps+=("$gap"); done
            gap="$(printf '%s\n' "${gaps[@]}" | median) ms"
            # shellcheck disable=SC2001 # The text is a joined array, not a variable.
            ((rounds == 1)) || gap+=", the median of $(echo "${gaps[*]}" | sed 's/ /, /g')"
            row "a move stops the writer of one file, $(words $layout)" "$mib MiB" "$gap"
            remove writer data
        done
    done
}

whole() {
    local mib began rival gap
    mib=$(scaled 1024)
    start_writer directory "$mib" data
    began=$(now_ms)
    rsync -a --fsync "$(data_dir data)/" rsynced
    rival=$(($(now_ms) - began))
    rm -r rsynced
    began=$(now_ms)
    gap=$(longest_gap shoal volume move data "$(other data)")
    row 'the whole move of that file, in a directory' "$mib MiB" \
        "$(($(now_ms) - began)) ms, with a stop of $gap ms; a local \`rsync --fsync\` takes $rival ms"
    soon is '' volume data '{{range .Former}}old{{end}}'
    remove writer data
}

"$program" playground up --managers 1 --workers 2 3>&-
for node in worker1 worker2; do
    CLIENT=$program SHOAL_HOST=$(socket $node) sh "$repository/examples/compose/images.sh" postgres
done
echo RESTIC_PASSWORD=benchmark | shoal secret create backup -
printf '| | data | |\n|---|--:|---|\n' >&3
for part in ${parts:-postgres freezes moves whole}; do $part; done
printf '\nThe run took %s s.\n' $SECONDS >&3
