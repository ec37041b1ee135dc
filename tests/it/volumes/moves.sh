# shellcheck shell=bash
# A volume moves between worker1 and worker2 under a writer of numbered rows. The arguments name the parts to run.
. "${0%/*}/../harness/story.sh"

mkdir log
# The writer goes on from the last row on its volume, and notes each row outside of it too. So a lost row, an empty
# volume and a second writer all show as a number that is noted twice. It does not stop while /log/hold exists.
# A row is synced before it is noted, so no power cut may take it.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
writer='trap "while test -e /log/hold; do sleep 0.05; done; test ! -e /log/last || cp /log/last /data; exit" TERM
    n=$(tail -n 1 /data/rows); while :; do n=$((n + 1)); echo $n >>/data/rows; sync /data/rows /data; echo $n >>/log/rows; sleep 0.05; done'
start() {
    shoal svc create --name db --constraint node.role==worker --stop-grace-period 5m --restart-delay 100ms \
        --mount type=volume,src=data,dst=/data --mount "type=bind,src=$PWD/log,dst=/log" busybox sh -c "$writer"
    if [ "$has_snapshots" ]; then has 'has snapshots' shoal volume update data --snapshots --size 256m; writes; fi
    find_holder
}
has_snapshots=
with_snapshots() { has_snapshots=1; }
volume() { shoal volume inspect --cluster -f "$1" data; }
step() { volume '{{with .Operation}}{{.Step}}{{end}}'; }
find_holder() { from=$(volume '{{.Node}}'); to=$(printf '%s\n' worker1 worker2 | grep -vx "$from"); }
volumes() { echo "$HOSTS/$1"/data/volumes; }
# `in_data NODE SCRIPT [VOLUME]`
in_data() { inside "$1" sh -ec "cd $(volumes "$1")/${3:-data}/_data; $2"; }
staged() { inside "$1" sh -ec "cd $(volumes "$1"); test ! -e .staged || ls .staged"; }
has_grown() { (($(wc -l <log/rows) > $1)); }
writes() { soon has_grown "$(wc -l <log/rows)"; sort -cnu log/rows; }

make_files() {
    in_data "$from" "mkdir -m 2750 files; cd files; head -c $1 /dev/urandom >noise
        echo a >owned; chown 1234:4321 owned; chmod 4711 owned; ln owned twin; ln -s /etc/passwd link; mkfifo pipe
        truncate -s 1G holes; echo end >>holes; setfattr -n user.colour -v blue owned; touch -d @981173106.789 owned
        sync -f ."
    files=$(describe "$from")
}
describe() {
    # shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
    in_data "$1" 'find files -printf "%p %y %m %U:%G %n %T@ %l\n" | sort; cd files; cksum noise owned; tail -c 4 holes
        getfattr -d owned; stat -c %s holes; test $(stat -c %b holes) -lt 1000' "$2"
}
# The task runs on the target with all its data, and nothing else is left.
arrived() {
    soon is "$to" volume '{{.Node}}{{with .Operation}} {{.Step}}{{end}}{{range .Former}} {{.Name}}{{end}}'
    writes
    is "$(one_line "$files")" describe "$to"
    # shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
    in_data "$to" 'awk "NR != \$1 { exit 1 }" rows'
    is '' on "$from" shoal volume ls -q
    is data on "$to" shoal volume ls -q
    soon is '' staged "$from"
    soon is '' staged "$to"
    find_holder
}

basics() {
    start
    make_files 1M
    on "$from" shoal run -d --name visitor --stop-signal KILL -v data:/data busybox sleep 1000
    refused 'not a task' shoal volume move data "$to"
    on "$from" shoal stop visitor

    touch log/hold
    shoal volume move -d data "$to"
    soon is stopping step
    soon refused 'being moved' on "$from" shoal run --rm -v data:/data busybox true
    rm log/hold
    soon is "$to" volume '{{.Node}}'
    # A container that has ended does not bring the volume back empty.
    soon refused 'no such volume' on "$from" shoal volume inspect data
    refused data on "$from" shoal start visitor
    arrived

    # The old copy stays until a task has run on the new one. A local volume of the same name is kept too.
    shoal svc scale db=0
    on "$to" shoal rm visitor
    on "$to" shoal run --rm -v data:/data busybox sh -c 'echo mine >/data/file'
    shoal volume move data "$to"
    soon is data.aside-2 volume '{{range .Former}}{{.Name}}{{end}}'
    is "$(one_line "$files")" describe "$from" data.aside-2
    is mine in_data "$to" 'cat file' data.aside-0
    on "$to" shoal volume rm data.aside-0
    shoal svc scale db=1
    arrived

    shoal volume reset data
    soon shoal svc exec db test ! -e /data/files
    is "$(one_line "$files")" describe "$from" data.aside-3
    # The cluster stops listing data that its user has removed.
    soon is data.aside-3 volume '{{range .Former}}{{.Name}}{{end}}'
    on "$from" shoal volume rm data.aside-3
    soon is '' volume '{{range .Former}}{{.Name}}{{end}}'
}

crash_holder() { host crash "$from"; }
crash_target() { host crash "$to"; }
power_holder() { host reboot "$from"; }
power_target() { host reboot "$to"; }
cut_off() { host unplug "$1"; soon is_down "$1"; host plug "$1"; }
cut_holder() { cut_off "$from"; }
cut_target() { cut_off "$to"; }
new_leader() { host reboot "$(leader)"; }
fill_target() { host fill "$to"; full=$to; }

# Starts a move, and returns while it is at the step that is named.
reach() {
    case $1 in
    stopping) touch log/hold ;;
    finishing) head -c "$size" /dev/urandom >log/last ;;
    # The target can't close what has the volume's name.
    activating) inside "$to" sh -ec "cd $(volumes "$to"); mkdir data; ln -s mark.closed data/mark.closed; sync -f ." ;;
    esac
    soon shoal volume move -d data "$to"
    local end=$((SECONDS + 60))
    until [ "$(step)" = "$1" ]; do ((SECONDS < end)); done
}
# `faults FAULT…`: each meets a move at each step. The move completes automatically, or when it is repeated.
faults() {
    for fault; do for at in ${steps:-staging stopping finishing activating}; do
        reach "$at"
        full=
        $fault
        rm -f log/hold
        if [ "$at" = activating ]; then inside "$to" rm -r "$(volumes "$to")/data"; fi
        soon is '' step
        echo "$fault while $at: $(volume '{{or .LastOperation.Error "moved"}}')" >&2
        if [ "$full" ]; then host clear "$full"; fi
        rm -f log/last
        if ! (is "$to" volume '{{.Node}}') 2>/dev/null; then
            writes
            soon shoal volume move data "$to"
        fi
        arrived
    done; done
}
large() { size=${SIZE:-64M}; start; make_files "$size"; }
daemons() { large; faults crash_holder crash_target new_leader; }
power() { large; faults power_holder power_target; }
cables() { large; faults cut_holder cut_target; }
disks() {
    host shrink worker1
    host shrink worker2
    size=8M; start; make_files $size
    # A target that is full from the start, or too full for the last difference, costs the task nothing but a restart.
    host fill "$to"
    refused "$to" shoal volume move data "$to"
    host clear "$to"
    head -c 30M /dev/urandom >log/last
    inside "$to" fallocate -l 25M "$(volumes "$to")/../ballast"
    refused 'would stay free' shoal volume move data "$to"
    rm log/last
    host clear "$to"
    writes
    in_data "$from" 'rm last'
    soon is '' staged "$to"
    steps='stopping activating' faults fill_target
    # A volume can leave a full disk.
    shoal svc scale db=0
    host fill "$from"
    shoal volume move data "$to"
    host clear "$from"
    shoal svc scale db=1
    arrived
}

# Moves the volume while one large file is written all the time, and sets `read_mib` to what the primary node's daemon has
# read since the task was told to stop. The arguments are a command for that moment.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
move_and_count() {
    read_so_far() { inside "$from" sh -c 'cat /proc/$(pgrep -of "[d]aemon --data-root")/io' | awk '$1 == "rchar:" { print $2 }'; }
    local change='dd if=/dev/urandom of=large bs=4k count=1 seek=$((RANDOM % 12000)) conv=notrunc'
    on "$from" eval 'docker exec -d -w /data $(containers db) sh -c "until test -e /log/calm; do $change; sleep 0.02; done; touch /log/calmed"'
    reach stopping
    touch log/calm; soon rm log/calmed; rm log/calm
    "$@"
    in_data "$from" "${change/RANDOM/7}"
    local sum before
    sum=$(in_data "$from" 'cksum large')
    before=$(read_so_far)
    rm log/hold
    soon is "$to" volume '{{.Node}}'
    read_mib=$((($(read_so_far) - before) >> 20))
    arrived
    is "$sum" in_data "$from" 'cksum large'
}
leftovers() { inside "$1" find "$(volumes "$1")/data/" -regex '.*/\(snapshots\|outgoing\)/[0-9a-f]*' -prune -print; }
differences() {
    start
    make_files 1M
    in_data "$from" 'head -c 48M /dev/urandom >large'
    move_and_count true
    ((read_mib < 8))
    soon is '' leftovers "$from"

    # A move that is given up leaves no snapshot.
    reach stopping
    has outgoing leftovers "$from"
    shoal volume cancel data
    rm log/hold
    soon is '' leftovers "$from"
    soon is '' staged "$to"
    writes

    # The snapshots outlast the primary node's daemon.
    move_and_count host crash "$from"
    ((read_mib < 8))

    # A snapshot would leave out a subvolume of the task's, so the files are compared.
    in_data "$from" 'btrfs subvolume create inner; echo kept >inner/file'
    move_and_count true
    ((read_mib >= 48))
    is kept in_data "$from" 'cat inner/file'
}
# Continues from `differences`. The old data is gone, so the new primary node must have synced all of it.
power_after() {
    shoal volume move data "$to"
    soon is '' volume '{{range .Former}}{{.Name}}{{end}}'
    host reboot "$to"
    arrived
}

# A switch that is stuck is replaced by a reset. What it has transferred may be the only data, so that is kept.
replaced() {
    start
    make_files 1M
    reach activating
    host kill "$to"
    soon is_down "$to"
    shoal volume reset data --node "$from" --node-is-off
    while_off "$to" rm -r "$(volumes "$to")/data"
    host reboot "$to"
    soon is "$(one_line "$files")" describe "$to" data.aside-2
}

# What keeps a second writer from a volume with copies.
guards() {
    start
    make_files 1M
    shoal volume update --copies 1 --copy-every 1s --size 128M data
    writes
    local task
    task=$(on "$from" containers db)
    on "$from" shoal run -d --name visitor --stop-signal KILL -v data:/data busybox sleep 1000
    shoal volume update -d --failover-within 1m data
    soon refused 'only fenced tasks' on "$from" shoal run --rm -v data:/data busybox true
    is false volume '{{.FailoverArmed}}'
    on "$from" shoal rm -f visitor
    soon is true volume '{{.FailoverArmed}}'
    shoal volume update --failover-within 0 data
    soon on "$from" shoal run --rm -v data:/data busybox true
    soon is false volume '{{.FailoverArmed}}'

    # The same container got a deadline and lost it again: it writes for more than twice the fence timeout.
    soon has_grown $(($(wc -l <log/rows) + 20))
    host kill manager1
    soon has_grown $(($(wc -l <log/rows) + 260))
    is "$task" on "$from" containers db

    # A restart of the daemon needs no manager, but a reboot does.
    host crash "$from"
    on "$from" shoal run --rm -v data:/data busybox true
    host reboot "$from"
    refused 'no manager has confirmed' on "$from" shoal run --rm -v data:/data busybox true
    soon has 'com.docker.swarm.task' on "$from" shoal ps -af status=created --format '{{.Labels}}'
    is '' on "$from" containers db
    host reboot manager1
    writes

    # A node that leaves keeps its data, and can use it.
    host kill manager1
    host reboot "$from"
    on "$from" shoal swarm leave --force
    is a on "$from" shoal run --rm -v data:/data busybox cat /data/files/owned
    host reboot manager1
}

postgres() {
    local node bin
    bin=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)
    for node in worker1 worker2; do
        CLIENT=$SHOAL SHOAL_HOST=unix://$HOSTS/$node/run/shoal.sock sh "${0%/*}/../../../examples/compose/images.sh" postgres
    done
    shoal svc create --no-resolve-image --name db --constraint node.role==worker -p 5400:5432 --stop-signal INT \
        --stop-grace-period 1m -e POSTGRES_PASSWORD=secret --mount type=volume,src=data,dst=/data example/postgres
    find_holder
    export PGHOST=127.0.0.1 PGPORT=5400 PGUSER=postgres PGPASSWORD=secret PGCONNECT_TIMEOUT=2
    client() { nsenter --net="$NETNS/manager1" "$bin/$1" "${@:2}" 8>&- 9<&-; }
    sql() { client psql -Atc "$1"; }
    soon sql 'create table numbered (n int primary key)'
    client pgbench -i -I dtGvp -s "${SCALE:-68}" 2>log/init
    # Both clients also end if the test script fails, because its directory is removed.
    touch log/go
    while test -e log/go; do client pgbench -n -c 2 -T 5 || sleep 0.2; done 2>/dev/null 8>&- 9<&- &
    for ((n = 1; ; n++)); do
        test -e log/go || break
        if sql "insert into numbered values ($n)"; then echo $n >>log/rows; fi
        sleep 0.1
    done 2>/dev/null 8>&- 9<&- &
    soon test -s log/rows
    local began size
    began=$SECONDS
    size=$(sql 'select pg_size_pretty(pg_database_size(current_database()))')
    timeout 900 "$SHOAL" --host "$DOCKER_HOST" volume move data "$to"
    echo "$size moved in $((SECONDS - began)) s; stopped for $(volume '{{.LastOperation.StoppedMs}}') ms" >&2
    writes
    rm log/go
    wait
    is "$to" shoal svc ps -f desired-state=running --format '{{.Node}}' db
    is 0 sql "select count(*) from unnest(array[$(paste -sd, log/rows)]) as n where n not in (select numbered.n from numbered)"
    is t sql 'select (select sum(abalance) from pgbench_accounts) = (select sum(delta) from pgbench_history)'
}

for part; do $part; done
