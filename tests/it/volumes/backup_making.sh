# shellcheck shell=bash
# How backups are made, and when they don't count as good. The results are verified with restic. The arguments name the parts.
. "${0%/*}/../harness/story.sh"

export RESTIC_PASSWORD=password RESTIC_CACHE_DIR=$PWD/restic-cache
echo RESTIC_PASSWORD=$RESTIC_PASSWORD | shoal secret create backup -
data() { echo "$HOSTS/manager1/data/volumes/$1"/_data; }
# `flagged KIND`: the subjects and severities of the conditions of that kind.
flagged() {
    local list
    list=$(shoal status --format "{{range .Conditions}}{{if eq .Kind \"$1\"}}{{.Subject.Name}}:{{.Severity}} {{end}}{{end}}") || (($? == 1)) || return
    echo "$list"
}
says() { has "$1" eval 'shoal status --all || true'; }
# `tags REPOSITORY KEY`: the values of that tag, the oldest snapshot's first, with `-` for one that lacks it.
tags() {
    restic -r "$1" --no-lock snapshots --json | python3 -c 'import json, sys
for snapshot in json.load(sys.stdin):
    print(*[tag.split("=")[1] for tag in snapshot["tags"] if tag.startswith(sys.argv[1] + "=")] or "-")' "$2"
}
newest() { (set -o pipefail; tags "$@" | tail -n 1); }
count() { lines ls "$1/snapshots"; }
# Holds the exclusive lock of a repository, until `unlock`.
lock() {
    mkfifo password
    restic -r "$1" key passwd --new-password-file password 8>&- 9<&- &
    locker=$!
    soon is 1 lines ls "$1/locks"
}
unlock() { echo $RESTIC_PASSWORD >password; wait "$locker"; rm password; }

# The task appends to `one` and then to `two`. Backups that are not crash-consistent have more in `two`, or far more in `one`.
is_of_one_instant() {
    local id name
    id=$(volume one '{{.LastBackup.ID}}')
    for name in one two; do
        rm -rf plain-$name
        restic -r $name --no-lock restore latest --tag "backup=$id,instant=$id" --target plain-$name
    done
    local ahead=$(($(stat -c %s plain-one/volume/log) - $(stat -c %s plain-two/volume/log)))
    ((ahead == 0 || ahead == 1))
}
start_pair() {
    create db --mount src=one,dst=/one --mount src=two,dst=/two busybox sh -c \
        'while :; do echo >>/one/log; echo >>/two/log; usleep 1000; done'
    soon is 'true 1' volume one '{{.Materialized}} {{len .Together}}'
    soon is 'true 1' volume two '{{.Materialized}} {{len .Together}}'
}

# shellcheck disable=SC2016 # Single quotes hold plain backticks, and commands that are expanded later.
group() {
    start_pair
    soon is 'one:notice two:notice' flagged not_backed_up
    shoal status

    has 'also writes volume `two`' shoal volume backup one --to "$PWD/one" --min-size 0 --keep-last 1 --keep-all-for 0
    is two tags one with
    soon is one:warning flagged backup_split
    says 'shoal volume update --apart two'

    # Each volume's command runs before the instant. An instant stays as long as one of the volumes keeps it.
    shoal volume backup two --to "$PWD/two" --min-size 0 --keep-last 2 --keep-all-for 0 --before 'touch /one/before' >output 2>&1
    has 'one: it is backed up too' cat output
    is 2 grep -c 'were paused for' output
    is_of_one_instant
    test -e plain-one/volume/before
    soon is '' flagged backup_split
    shoal volume backup one
    local whole
    whole=$(one_line "$(tags two instant)")
    is "$whole" tags one instant

    # A schedule takes the group along, and goes on beside a repository that hangs.
    lock two
    shoal volume backup -d one --schedule '@every 2s'
    soon eval '[[ $(volume one "{{with .LastBackup}}{{.Split}}{{end}}") == *"was not ready"* ]]'
    local id
    id=$(volume one '{{.LastBackup.ID}}')
    soon eval '[ $(volume one "{{.LastBackup.ID}}") != $id ]'
    has "$whole -" eval 'echo $(tags one instant)'
    unlock
    soon is '1 1' eval 'for name in one two; do volume $name "{{if .LastBackup.Split}}0{{else}}1{{end}}"; done'
    shoal volume backup one --schedule ''
    is_of_one_instant

    # So does a request beside one that is broken.
    mv two/config config
    refused 'Volume `one` is backed up' shoal volume backup one
    has 'had backups' volume two '{{.FailedBackup.Reason}}'
    is - newest one instant
    mv config two/config

    shoal volume backup two --max-pause 0
    is - newest two instant
    soon says '`--max-pause 0`'
    shoal volume update two --apart
    soon is '' flagged backup_split
}

# shellcheck disable=SC2016 # Single quotes hold plain backticks, and commands that are expanded later.
snapshots() {
    start_pair
    local name
    for name in one two; do shoal volume update $name --snapshots --size 160m; done
    soon is 1/1 replicas db
    shoal volume backup one --to "$PWD/one"
    has 'were paused for' shoal volume backup two --to "$PWD/two"
    is_of_one_instant
    has 'not crash-consistent' shoal volume backup two --max-pause 1ms
    is '- -' eval 'newest one instant; newest two instant'
    soon is 'one:warning two:warning' flagged backup_split
    shoal volume update two --apart

    # A backup that waits for a lock has no snapshot, and can be cancelled.
    local stills=$HOSTS/manager1/data/volumes/one/fs/stills
    soon is 0 volume one '{{len .Together}}'
    lock one
    shoal volume backup -d one
    soon inside manager1 pgrep -f '^/restic .* unlock'
    is '' inside manager1 ls "$stills"
    has 'The backup of `one` is cancelled' shoal volume cancel one
    soon is one:notice flagged backup_late
    unlock

    # One that hangs releases its snapshot when the task needs the disk space. Two copies of the file don't fit.
    local rewrite='for block in $(seq 0 39); do dd if=/dev/urandom of=/one/file bs=4M count=1 seek=$block conv=notrunc,fsync status=none || exit; usleep $0; done'
    shoal svc exec db sh -c "$rewrite" 0
    local free pid
    free=$(inside manager1 df --output=avail -BM "$(data one)/" | tr -dc 0-9)
    ((free <= 150)) || inside manager1 fallocate -l $((free - 150))M "$(data one)/filler"
    shoal volume backup -d one
    pid=$(soon inside manager1 pgrep -f -- '^/restic .* backup --json')
    # shellcheck disable=SC2086 # pgrep may have found several processes.
    inside manager1 kill -STOP $pid
    # This is a reader that takes a moment to end. Until then the kernel can't free the snapshot's space.
    host find manager1
    "$SHOAL" playground enter --init-pid "$init_pid" -- timeout 80 sh -c "exec 3<\$(echo $stills/*/file); while [ -n \"\$(ls $stills)\" ]; do sleep 0.05; done; sleep 0.3" 8>&- 9<&- &
    soon inside manager1 sh -c "ls -l /proc/[0-9]*/fd/3 | grep -q $stills"
    shoal svc exec db sh -c "$rewrite" 400000
    has "was cancelled, because the backup's snapshot uses" volume one '{{.FailedBackup.Reason}}'
    is '' inside manager1 ls "$stills"
}

checks() {
    [ -z "$TODAYS" ] || inside manager1 mount --bind "${SHOAL_RESTIC:?names the newest restic}" "$(command -v restic)"
    local name
    for name in one two; do
        create $name --mount src=$name,dst=/data busybox sh -c 'head -c 2000000 /dev/urandom >/data/noise; touch /data/done; exec sleep 9999'
        soon test -e "$(data $name)/done"
        soon is true volume $name '{{.Materialized}}'
    done
    # restic 0.14 asks for a missing pack for most of a minute, so it must not be in the part that the second check reads.
    local pack
    while
        shoal volume backup one --to "$PWD/repository"
        pack=$(find repository/data -size +1M -type f)
        ((16#${pack: -64:2} % 20 == 1))
    do
        shoal volume backup one --off
        rm -r repository
    done
    shoal volume backup two --to "$PWD/repository" --keep-last 1 --keep-all-for 0

    # A check takes no lock, and waits for none.
    lock repository
    has 'is intact' shoal volume backup one --check
    unlock

    mv "$pack" pack
    shoal volume backup -d one --check --check-every 2s
    soon is 'one:warning two:warning' flagged repository_damaged
    refused 'is damaged' shoal volume backup one --check --check-every 0
    soon is "$(volume one '{{.Checks.Last.ID}}')" volume two '{{.Checks.Last.ID}}'
    has 'the repository is damaged' shoal volume backup two
    is 3 count repository
    has 'repository damaged' shoal volume ls --cluster
    "$SHOAL" --host "${DOCKER_HOST%/*}/read-only/shoal.sock" volume inspect --cluster one >seen
    no_match "${pack: -64:8}" seen

    # The guide's repair. The next check comes by its schedule.
    restic -r repository rebuild-index
    shoal volume backup one --check-every 2s
    soon is '' flagged repository_damaged
}

cluster() {
    echo RESTIC_PASSWORD=another | shoal secret create cluster-backup -
    shoal swarm backup --to "$PWD/cluster" --keep-last 1
    soon has 'Last Restore Test' shoal info
    shoal swarm backup
    is 2 count cluster
    shoal swarm backup --keep-all-for 0
    is 1 count cluster
    has 'the cluster state in it is intact' shoal swarm backup --check

    cp -r cluster/data data
    find cluster/data -type f -exec dd if=/dev/zero of={} bs=64 count=1 conv=notrunc status=none \;
    refused 'is damaged' shoal swarm backup --check
    soon is cluster:warning flagged repository_damaged
    soon is cluster:warning flagged cluster_rehearsal_failed
    cp -r data cluster
    shoal swarm backup --check-every 1s --verify-every 1s
    soon shoal status
}

first() {
    # The database takes a while to accept the command of a backup.
    cat >shop.yaml <<EOF
services:
  db: {image: busybox, command: httpd -f, stop_signal: SIGKILL, volumes: ["data:/data"]}
volumes:
  data:
    x-backup:
      {to: $PWD/repository, schedule: "@yearly", keep_last: 1, keep_all_for: 0, before: "test -e /data/up"}
EOF
    shoal stack deploy -c shop.yaml shop
    soon is shop_data:notice flagged backup_late
    local dir
    dir=$(data shop_data)
    head -c 100000 /dev/urandom >"$dir/table"
    touch "$dir/up"
    soon is 100000 volume shop_data '{{.LastBackup.SizeBytes}}'
    local good
    good=$(volume shop_data '{{.LastBackup.Snapshot}}')
    is "$(volume shop_data '{{.LastBackup.ID}}')" tags repository instant

    refused 'exit code 1' shoal volume backup shop_data --before 'false | gzip >/data/dump'
    rm "$dir/dump"

    # A cancellation ends the first command, and runs the second.
    shoal volume backup -d shop_data --before 'touch /data/begun; sleep 9999' --after 'rm /data/begun'
    soon test -e "$dir/begun"
    shoal volume cancel shop_data
    soon test ! -e "$dir/begun"

    # The last good backup stays while the later ones are too small.
    echo dropped >"$dir/table"
    has 'has shrunk' shoal volume backup shop_data --before '' --after ''
    soon is shop_data:warning flagged backup_too_small
    rm "$dir/table"
    has 'is empty' shoal volume backup shop_data
    is 2 count repository
    ls repository/snapshots/"$good"*
    shoal volume backup shop_data --min-size 0
    is 1 count repository
    soon shoal status

    # The last day is kept, whatever the counts are.
    shoal volume backup shop_data --keep-all-for 24h
    is 2 count repository
}

# Debian's shell can't tell that a part of a pipeline has failed, but its bash can.
dash() {
    local system=(--mount 'type=bind,src=/usr,dst=/usr,ro' --mount 'type=bind,src=/lib,dst=/lib,ro' --mount 'type=bind,src=/usr/bin,dst=/bin,ro')
    [ ! -d /lib64 ] || system+=(--mount 'type=bind,src=/lib64,dst=/lib64,ro')
    create debian "${system[@]}" --mount src=dumps,dst=/data busybox sleep 9999
    soon is 1/1 replicas debian
    soon is true volume dumps '{{.Materialized}}'
    refused 'exit code 1' shoal volume backup dumps --to "$PWD/repository" --before 'false | gzip >/data/dump'
}

for part; do $part; done
