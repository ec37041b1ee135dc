# shellcheck shell=bash
# Which backup a restore takes, the volumes of a task together, single files, and restore tests.
. "$(dirname "$0")/../harness/story.sh"

export RESTIC_PASSWORD=for-volumes RESTIC_REPOSITORY=$PWD/repository
data() { on "$(volume "$1" '{{.Node}}')" shoal volume inspect -f '{{.Mountpoint}}' "$1"; }
mark() { local name; for name in "${@:2}"; do echo "$1" >"$(data "$name")/mark"; done; }
marks() { local name; for name; do cat "$(data "$name")/mark"; done; }
made() { local name; for name; do soon is true volume "$name" '{{.Materialized}}'; done; }
settled() { local name; for name; do soon is '' volume "$name" '{{with .RunningBackup}}busy{{end}}'; done; }
secret() { echo RESTIC_PASSWORD=$RESTIC_PASSWORD | shoal secret create backup -; }
# `forge MARK NAME ID [FLAG…]` prints the id of a snapshot that the cluster has not made, with the tags of 0.1.0.
forge() {
    mkdir -p forged/volume && echo "$1" >forged/volume/mark
    (cd forged && restic --no-cache backup --json --tag shoal-volume,volume="$2",volume-id="$3" "${@:4}" volume) |
        sed -n 's/.*"snapshot_id":"\(........\).*/\1/p'
}
# Hides a program from a host's daemon, or shows it again.
hide() { inside "$1" mount --bind /dev/null "$(command -v "$2")"; }
show() { inside "$1" umount "$(command -v "$2")"; }
stranger=0000000000000000000000007

choice() {
    secret
    create db --mount src=db,dst=/data busybox sleep 9999
    made db
    mark first db
    shoal volume backup db --to "$RESTIC_REPOSITORY"
    local id between staging forged future
    id=$(volume db '{{.ID}}')
    between=$(date +%s.%N)
    forged=$(forge forged db "$id")
    local later
    later=$(date +%s.%N)
    mark second db
    shoal volume backup db --accept

    # The backups of other volumes of this name are pointed out, if they are earlier than this one or newer.
    local earlier
    earlier=$(forge earlier db 0000000000000000000000008 --time '2020-01-01 00:00:00')
    staging=$(forge staging db $stranger)
    shoal volume restore db &>said
    grep "an earlier volume .* --snapshot $earlier" said
    grep "another volume .* --snapshot $staging" said
    restic forget "$earlier"
    is second marks db
    refused "$forged" shoal volume restore db --at "$later"
    shoal volume restore db --at "$between" --as copy
    is first marks copy

    future=$(forge future db "$id" --time '2099-01-01 00:00:00')
    refused "$future  2099-01-01" shoal volume restore db
    has '"code":"choice_needed"' curl -s --unix-socket "${DOCKER_HOST#unix://}" --noproxy '*' \
        -H 'Content-Type: application/json' -d "{\"ID\": \"$stranger\", \"Volume\": \"db\"}" http://shoal/shoal/v1/restores
    is 'known accepted known foreign unrecorded' shoal volume backups db --format '{{.Standing}}'
    # The cluster has the sizes of the backups that it has seen being made, and of no others.
    is 'sized - sized - -' shoal volume backups db --format '{{if eq .Size "-"}}-{{else}}sized{{end}}'
    is 2 volume db '{{.Epoch}}'
    # On a terminal the command asks.
    echo "$staging" | script -qec "$SHOAL --host $DOCKER_HOST volume restore db" /dev/null
    is staging marks db
    is second shoal volume fetch db mark --prefer newest

    # The last backup is now of data that was rejected.
    has 'contains the data that was replaced by the restore' shoal volume restore db --prefer known

    # A volume that a restore has made knows where it came from.
    is first shoal volume fetch copy /mark --prefer known
}

files() {
    mkdir "$(data db)/deep"
    head -c 12M /dev/urandom >"$(data db)/deep/noise"
    : >"$(data db)/empty"
    shoal volume backup db
    local last
    last=$(volume db '{{.LastBackup.Snapshot}}')
    shoal volume fetch db deep/noise --snapshot "$last" -o noise
    cmp noise "$(data db)/deep/noise"
    is '' shoal volume fetch db empty --snapshot "$last"
    refused 'not found' shoal volume fetch db nothing --snapshot "$last"
    # shellcheck disable=SC2016 # The backticks in single quotes are plain text.
    refused 'without `..`' shoal volume fetch db ../etc/passwd --snapshot "$last"

    # The damage is near the end of the largest pack, so the file breaks off after its start.
    local pack
    # shellcheck disable=SC2012 # The names are plain, and ls sorts them.
    pack=$(ls -S repository/data/*/* | head -1)
    dd if=/dev/zero "of=$pack" bs=1k seek=$(($(stat -c %s "$pack") / 1024 - 64)) count=1 conv=notrunc status=none
    refused '' shoal volume fetch db deep/noise --snapshot "$last" -o broken
    test ! -e broken
    refused '' eval "shoal volume fetch db deep/noise --snapshot $last >broken"
}

# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
groups() {
    secret
    shoal node update --availability pause manager1
    shoal node update --availability pause worker2
    create db --mount src=data,dst=/data --mount src=wal,dst=/wal --mount src=dumps,dst=/dumps busybox sleep 9999
    made data wal dumps
    shoal volume update --apart dumps
    mark alone data wal
    shoal volume backup data --to "$RESTIC_REPOSITORY"
    refused '`wal` has no backup from the same instant' shoal volume restore data
    refused --force shoal volume restore data
    shoal volume restore data --as copy
    refused 'a service uses it' shoal volume restore data --as dumps

    # Each has a repository of its own.
    mark both data wal
    shoal volume backup wal --to "$PWD/other"
    settled data wal
    shoal volume backup data
    settled data wal
    mark later data wal
    refused --force shoal volume restore wal --only
    has 'a task also writes to' curl -s --unix-socket "${DOCKER_HOST#unix://}" --noproxy '*' -H 'Content-Type: application/json' \
        -d "{\"ID\": \"$stranger\", \"Kind\": \"restore\", \"Backup\": {\"From\": \"$PWD/other\", \"Volume\": \"wal\", \"Snapshot\": \"a\"}}" \
        http://shoal/shoal/v1/volumes/wal/operation
    shoal volume restore wal --only --force
    is 'later both' marks data wal
    mark later wal
    has 'together with `wal`' shoal volume restore data
    is 'both both' marks data wal

    # A third volume without backups does not keep the other two from coming back together.
    shoal volume update --apart=false dumps
    soon is 2 volume data '{{len .Together}}'
    mark later data wal dumps
    refused --apart shoal volume restore data
    shoal volume restore data --force
    is 'both both later' marks data wal dumps
    shoal volume update --apart dumps
    soon is 1 volume data '{{len .Together}}'

    # A copy of both repositories, in one place, stands in for both.
    restic init -r offsite
    for from in $RESTIC_REPOSITORY other; do
        RESTIC_FROM_PASSWORD=$RESTIC_PASSWORD restic -r offsite copy --from-repo "$from"
    done
    mark later data wal
    mv other away
    has 'together with `wal`' shoal volume restore data --from "$PWD/offsite" --prefer newest
    mv away other
    is 'both both' marks data wal

    # Of the nodes that are left, the one that the leader would prefer has no restic.
    hide worker2 restic
    shoal node update --availability active worker2
    soon is '[restic]' shoal node inspect -f '{{.MissingPrograms}}' worker2
    has '`worker2` lacks restic' eval 'shoal doctor || true'
    host kill worker1
    soon is down volume data '{{.NodeState}}'
    has 'shoal volume reset dumps --node manager1 --node-is-off' shoal volume restore wal --node-is-off
    is 'manager1 manager1' eval "volume data '{{.Node}}'; volume wal '{{.Node}}'"
    shoal volume reset dumps --node manager1 --node-is-off
    shoal node update --availability active manager1
    soon is 1/1 replicas db
    is 'both both' marks data wal
    show worker2 restic
    soon eval 'shoal node inspect worker2 >node.json && no_match MissingPrograms node.json'
}

wipe() {
    host kill manager1
    rm -rf "$HOSTS/manager1/data" "$HOSTS/manager1/run"
    host reboot manager1
}
disaster() {
    cat >shop.yaml <<STACK
services:
  db: {image: busybox, command: sleep 9999, stop_signal: SIGKILL, volumes: ["data:/data", "wal:/wal"]}
secrets:
  backup: {content: RESTIC_PASSWORD=$RESTIC_PASSWORD}
volumes:
  data: {x-backup: {to: $RESTIC_REPOSITORY}}
  wal: {x-backup: {to: $RESTIC_REPOSITORY}}
STACK
    shoal stack deploy -c shop.yaml shop
    soon is shop_backup volume shop_wal '{{with .Policy.Backup}}{{.Secret}}{{end}}'
    mark known shop_data shop_wal
    shoal volume backup shop_data
    settled shop_data shop_wal
    shoal swarm backup --key-file state.key state.bak
    mark newest shop_data shop_wal
    shoal volume backup shop_data
    settled shop_data shop_wal

    shoal save -o busybox.tar busybox
    wipe
    shoal load -i busybox.tar
    shoal swarm restore --key-file state.key state.bak
    local old
    old=$(shoal node ls -q | grep -v "$(shoal info -f '{{.Swarm.NodeID}}')" || true)
    # shellcheck disable=SC2086 # There may be several nodes.
    [ -z "$old" ] || shoal node rm --force $old
    refused '--prefer newest' shoal volume restore --all --from "$RESTIC_REPOSITORY"
    has 'serves again' shoal volume restore --all --from "$RESTIC_REPOSITORY" --prefer newest
    is 'newest newest' marks shop_data shop_wal
    has 'left as it is' shoal volume restore --all --from "$RESTIC_REPOSITORY"

    # A new cluster knows only what the repository says.
    wipe
    shoal init
    secret
    forge old plain $stranger
    forge old half $stranger --tag with=rest
    # shellcheck disable=SC2016 # The backticks in single quotes are plain text.
    refused 'also writes to `rest`' shoal volume restore --all --from "$RESTIC_REPOSITORY"
    is 'newest newest old' marks shop_data shop_wal plain
    shoal volume restore --all --from "$RESTIC_REPOSITORY" --force
    is old marks half
    mark changed shop_data shop_wal
    shoal volume restore shop_wal
    is 'newest newest' marks shop_data shop_wal
}

# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
total_loss() {
    # Like a database, it is healthy while it sets its files up, and opens its port afterwards.
    cat >shop.yaml <<STACK
services:
  db:
    image: busybox
    command: sh -c 'test -e /data/mark || { sleep \${SETUP:-0}; echo new | tee /data/mark /wal/mark; }; exec httpd -f'
    expose: [80]
    healthcheck: {test: "true", interval: 1s}
    deploy: {update_config: {monitor: 100ms}}
    stop_signal: SIGKILL
    volumes: ["data:/data", "wal:/wal"]
secrets:
  backup: {content: "RESTIC_PASSWORD=\$RESTIC_PASSWORD"}
volumes:
  data: {x-backup: &backup {to: "\$RESTIC_REPOSITORY", keep_last: 1, keep_all_for: 0}}
  wal: {x-backup: *backup}
STACK
    deploy() { shoal stack deploy -c shop.yaml "$@" shop </dev/null; }
    first_backup() {
        soon is made volume shop_data '{{with .LastBackup}}made{{end}}'
        settled shop_data shop_wal
    }
    lose_all() { wipe && shoal init && shoal load -i busybox.tar; }
    SETUP=9 deploy
    first_backup
    is 4 volume shop_data '{{.LastBackup.SizeBytes}}'
    mark orders shop_data shop_wal
    shoal volume backup shop_data
    settled shop_data shop_wal
    local good
    good=$(volume shop_data '{{.LastBackup.Snapshot}}' | cut -c -8)
    shoal save -o busybox.tar busybox

    lose_all
    refused "The latest is snapshot $good" deploy
    RESTIC_PASSWORD=other refused 'wrong password' deploy --plan
    RESTIC_REPOSITORY=$PWD/typo refused 'has no backups' deploy --restore
    RESTIC_REPOSITORY=s3:http://127.0.0.1:1/shop has 'it is not known whether' deploy --plan
    is '' shoal secret ls -q

    # A restore that fails starts no service. The user can still begin empty, which costs no backup.
    mkdir index && mv "$RESTIC_REPOSITORY"/index/* index
    refused 'failed to restore volume' deploy --restore
    is '' shoal svc ls -q
    soon is 'idle idle' shoal volume inspect --cluster -f '{{if not .Operation}}idle{{end}}' shop_data shop_wal
    mv index/* "$RESTIC_REPOSITORY/index"
    script -qec "$SHOAL --host $DOCKER_HOST stack deploy -c shop.yaml shop" /dev/null <<<empty
    first_backup
    is 'new new' marks shop_data shop_wal
    lacks 'was created empty' shoal status

    # The cluster goes on without the client, and the command can be repeated.
    lose_all
    refused 'specify the right backup' deploy
    has 'Volume `shop_wal` gets snapshot' deploy --restore="$good" --detach
    deploy --restore="$good"
    is 'orders orders' shoal svc exec shop_db cat /data/mark /wal/mark

    # The repository is away during the deployment, and the first backup finds what it has.
    lose_all
    mv "$RESTIC_REPOSITORY" away
    deploy --detach
    mv -T away "$RESTIC_REPOSITORY"
    soon refused 'was created empty' shoal status
    settled shop_data shop_wal
    shoal volume restore shop_data --snapshot "$good"
    soon lacks 'was created empty' shoal status

    # A rollback and Docker's client look too, here for a volume that was removed.
    sed -i 's|, "wal:/wal"||; /^  wal:/d' shop.yaml
    deploy --ignore-existing-data
    soon shoal volume rm --cluster shop_wal
    local way_out='first run `shoal volume restore shop_wal'
    refused "$way_out" shoal stack rollback --include db shop
    refused "$way_out" shoal svc rollback shop_db
    refused "$way_out" create reader --mount src=shop_wal,dst=/wal --label "shoal.volume.shop_wal.backup.to=$RESTIC_REPOSITORY" \
        --label shoal.volume.shop_wal.backup.secret=shop_backup busybox sleep 999
}

leftovers() { on "$1" eval 'shoal ps -aq -f name=shoal-rehearsal; shoal volume ls -q -f name=shoal-rehearsal'; }
# shellcheck disable=SC2016 # Single quotes hold plain backticks, and commands that are expanded later.
rehearsals() {
    secret
    echo hidden | shoal secret create password -
    mkdir uploads && echo live >uploads/file
    shoal node update --label-add may=yes worker1
    create db --constraint node.labels.may==yes --user 70 --env WORD=kept --secret password --publish mode=host,published=8080,target=80 \
        --mount src=data,dst=/data --mount src=wal,dst=/wal --mount src=cache,dst=/cache \
        --mount "type=bind,src=$PWD/uploads,dst=/uploads" busybox sleep 9999
    made data wal cache
    soon is 1/1 replicas db
    local task
    task=$(shoal svc ps -q db)
    shoal volume update --apart cache
    mark good data wal cache
    chown 70 "$(data data)"
    refused --verify shoal volume verify data
    shoal volume backup wal --to "$RESTIC_REPOSITORY"

    # The first one follows the first backup, on the only node that may have the data.
    local proof='set -ex; test "$(cat /data/mark /wal/mark /run/secrets/password | xargs) $(id -u) $WORD" = "good good hidden 70 kept"
        test "$(ls /sys/class/net)" = lo; test ! -e /cache/mark; test ! -e /uploads/file; touch /data/rehearsed'
    shoal volume backup data --to "$RESTIC_REPOSITORY" --verify "$proof"
    soon is worker1 volume data '{{with .LastRehearsal}}{{.Node}}{{end}}{{with .FailedRehearsal}}{{.Reason}}{{end}}'
    has verified shoal volume ls --cluster -f name=data
    test ! -e "$(data data)/rehearsed"
    is '' leftovers worker1

    # A proof holds for one password.
    echo RESTIC_PASSWORD=other | shoal secret update backup -
    is '' volume data '{{with .LastRehearsal}}{{.ID}}{{end}}'
    soon has 'restore test failed' shoal volume ls --cluster -f name=data
    echo RESTIC_PASSWORD=$RESTIC_PASSWORD | shoal secret update backup -
    soon has verified shoal volume ls --cluster -f name=data

    # Another node is preferred, unless it can't read the repository.
    shoal node update --label-add may=yes worker2
    has 'on worker2 and passed the restore test' shoal volume verify data
    inside worker2 mount -t tmpfs tmpfs "$RESTIC_REPOSITORY"
    has 'on worker1 and passed the restore test' shoal volume verify data
    inside worker2 umount "$RESTIC_REPOSITORY"

    mark bad wal
    shoal volume backup data
    settled data wal
    refused 'exit code 1' shoal volume verify data
    soon refused 'restore test of volume `data`' shoal status
    has 'restore test failed' shoal volume ls --cluster -f name=data

    # A crash of the daemon leaves the container running, and the next daemon removes it.
    shoal volume backup -d data --verify 'sleep 9999'
    soon eval '[ -n "$(on worker2 shoal ps -q -f name=shoal-rehearsal)" ]'
    local container
    container=$(on worker2 shoal ps -q -f name=shoal-rehearsal)
    host crash worker2
    soon refused 'No such' on worker2 shoal container inspect "$container"
    shoal volume backup -d data --verify 'false | true' --verify-every 1s
    soon has 'exit code 1' volume data '{{with .FailedRehearsal}}{{.Reason}}{{end}}'

    shoal volume backup -d data --verify true
    soon eval '[ -n "$(volume data "{{with .LastRehearsal}}{{.ID}}{{end}}")" ]'
    local first
    # shellcheck disable=SC2034 # A command that is given to `eval` reads it.
    first=$(volume data '{{.LastRehearsal.ID}}')
    soon eval '[ "$(volume data "{{.LastRehearsal.ID}}")" != $first ]'
    shoal volume backup -d data --verify ''
    soon is '' leftovers worker2

    # A node without enough free disk space leaves it to another node.
    host shrink worker2
    head -c 64M /dev/zero >"$(data data)/large"
    shoal volume backup data --verify 'test -s /data/large' --verify-every 0
    has 'on worker1 and passed the restore test' shoal volume verify data
    is "$task" shoal svc ps -q db

    # While the service has no task, a restore test that is due waits for one.
    docker service scale -d db=0
    soon is '' shoal svc ps -q db
    shoal volume backup data --verify true --verify-every 1s
    shoal volume backup data
    is '' volume data '{{with .FailedRehearsal}}{{.Reason}}{{end}}'
    docker service scale -d db=1
    soon has verified shoal volume ls --cluster -f name=data
}

for part; do $part; done
