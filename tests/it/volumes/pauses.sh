# shellcheck shell=bash
# Backups of a volume without snapshots, whose task is frozen for the last difference. The arguments name the parts.
. "${0%/*}/../harness/story.sh"

export RESTIC_PASSWORD=password RESTIC_CACHE_DIR=$PWD/restic-cache
echo RESTIC_PASSWORD=$RESTIC_PASSWORD | shoal secret create backup -
volume() { shoal volume inspect --cluster -f "$1" data; }
back_up() { shoal volume backup data --to "$PWD/repository" "$@"; }
scratch() { inside "${1:-manager1}" find "$HOSTS/${1:-manager1}/data/backups" -mindepth 2; }
dir=$HOSTS/manager1/data/volumes/data/_data

# The task appends to `a` and then to `z`. A copy that is not of one moment has more in `z`, or far more in `a`.
start() {
    create db "$@" --mount src=data,dst=/data busybox sh -c 'cd /data; httpd -p 80; touch index.html lease1 lease2 lease3 lease4
        head -c 8000000 /dev/zero >middle; while :; do echo >>a; chmod 644 middle lease*; echo >>z; usleep 1000; done'
    soon test -s "$dir/z"
    soon is true volume '{{.Materialized}}'
}
has_grown() { (($(stat -c %s "$dir/z") > $1)); }
writes() { soon has_grown "$(stat -c %s "$dir/z")"; }
is_of_one_moment() {
    restic -r repository --no-lock restore latest --target plain --exclude middle
    local ahead=$(($(stat -c %s plain/volume/a) - $(stat -c %s plain/volume/z)))
    ((ahead == 0 || ahead == 1))
}

moment() {
    start
    back_up
    is_of_one_moment
    # shellcheck disable=SC2016 # The backticks in single quotes are plain text.
    refused 'raise `--max-pause`' back_up --max-pause 1ms
    writes
    soon is '' scratch
}

# Holds up a pass that opens the file while the task is frozen, until that has lasted 5 s.
lease() {
    exec python3 - "$dir/$1" "$dir/z" 8>&- 9<&- <<'PYTHON'
import fcntl, os, signal, sys, time
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGIO])
file, written = open(sys.argv[1]), lambda: os.stat(sys.argv[2]).st_mtime
while os.path.exists('leases'):
    time.sleep(0.015)
    try: fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
    except BlockingIOError: continue
    while not signal.sigtimedwait([signal.SIGIO], 0.5) and os.path.exists('leases'): pass
    last = written()
    while written() == last and time.time() < last + 5: time.sleep(0.002)
    fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_UNLCK)
PYTHON
}
long() {
    local probe labels=() number
    for probe in readiness liveness; do
        labels+=(-l "shoal.$probe=http:80" -l "shoal.$probe.interval=100ms" -l "shoal.$probe.timeout=2s" -l "shoal.$probe.retries=1")
    done
    start "${labels[@]}" --health-cmd 'sleep 0.2' --health-interval 10ms --health-timeout 2s --health-retries 1
    soon is 1/1 replicas db
    task() { docker service ps --format '{{.ID}}' db; docker inspect -f '{{.State.StartedAt}} {{.State.Health.Status}}' "$(containers db)"; }
    local before
    before=$(one_line "$(task)")
    touch leases
    for number in 1 2 3 4; do lease lease$number & done
    for number in 1 2 3 4; do soon grep -q "LEASE.*:$(stat -c %i "$dir/lease$number") " /proc/locks; done

    back_up &
    while kill -0 $! 2>/dev/null; do is 1/1 replicas db; sleep 0.1; done
    wait $!
    (($(volume '{{.LastBackup.PauseMs}}') > 4000))
    is_of_one_moment
    refused 'within a pause of 3s' back_up --max-pause 3s
    writes
    is "$before" task

    # shellcheck disable=SC2329 # Another function runs it by its name.
    is_frozen() { (($(date +%s) > $(stat -c %Y "$dir/z") + 1)); }
    back_up -d --max-pause 10m
    soon is_frozen
    host crash manager1
    writes
    rm leases
    soon is '' volume '{{with .RunningBackup}}running{{end}}'
    soon is '' scratch
    soon is "$before" task
    is_of_one_moment
    wait
}

room() {
    host shrink worker1
    create db --constraint node.hostname==worker1 --mount src=data,dst=/data busybox sh -c \
        'head -c 36000000 /dev/urandom >/data/noise; ln -s /etc /data/link; touch /data/done; exec sleep 9999'
    soon inside worker1 test -e "$HOSTS/worker1/data/volumes/data/_data/done"
    soon is true volume '{{.Materialized}}'
    refused 'not enough disk space for a temporary copy' back_up
    soon is '' scratch worker1
    back_up --max-pause 0
    is 0 volume '{{.LastBackup.PauseMs}}'
    soon is '' scratch worker1
    restic -r repository --no-lock restore latest --target plain
    is '36000000 /etc' eval 'stat -c %s plain/volume/noise; readlink plain/volume/link'
}

postgres() {
    CLIENT=$SHOAL SHOAL_HOST=$DOCKER_HOST sh "${0%/*}/../../../examples/compose/images.sh" postgres
    shoal svc create --name db -p 5400:5432 --stop-signal INT -e POSTGRES_PASSWORD=secret \
        --mount src=data,dst=/data example/postgres
    local bin
    bin=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)
    export PGHOST=127.0.0.1 PGPORT=5400 PGUSER=postgres PGPASSWORD=secret
    slowly() { timeout 1800 "$SHOAL" --host "$DOCKER_HOST" "$@" 8>&- 9<&-; }
    client() { nsenter --net="$NETNS/manager1" "$bin/$1" "${@:2}" 8>&- 9<&-; }
    soon client psql -c 'select 1'
    client pgbench -i -I dtGvp -s "${SCALE:-68}" -q
    # It ends with its server, at the restore or with the hosts.
    client pgbench -n -c 2 -T 1800 2>load &
    for _ in 1 2 3; do
        slowly volume backup data --to "$PWD/repository" --keep-last 1 --keep-all-for 0 --max-pause 1m
        echo "$(du -sm "$dir" | cut -f 1) MiB: paused for $(volume '{{.LastBackup.PauseMs}}') ms" >&2
    done
    # No client has noticed more than the wait.
    kill -0 $!
    slowly volume restore data
    soon client psql -c 'select 1'
    is t client psql -Atc 'select (select sum(abalance) from pgbench_accounts) = (select sum(delta) from pgbench_history)'
    is $((${SCALE:-68} * 100000)) client psql -Atc 'select count(*) from pgbench_accounts'
}

for part; do $part; done
