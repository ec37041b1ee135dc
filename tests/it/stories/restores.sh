# Which backup a restore takes, the volumes of a task together, single files, and rehearsals.
. "$(dirname "$0")/prelude.sh"

export RESTIC_PASSWORD=for-volumes RESTIC_REPOSITORY=$PWD/repository
volume() { shoal volume inspect --cluster -f "$2" $1; }
data() { on $(volume $1 '{{.Node}}') shoal volume inspect -f '{{.Mountpoint}}' $1; }
mark() { local name; for name in "${@:2}"; do echo $1 >$(data $name)/mark; done; }
marks() { local name; for name; do cat $(data $name)/mark; done; }
made() { local name; for name; do soon is true volume $name '{{.Materialized}}'; done; }
settled() { local name; for name; do soon is '' volume $name '{{with .RunningBackup}}busy{{end}}'; done; }
secret() { echo RESTIC_PASSWORD=$RESTIC_PASSWORD | shoal secret create backup -; }
# `forge MARK NAME ID [FLAG…]` prints the id of a snapshot that the cluster has not made, with the tags of 0.1.0.
forge() {
    mkdir -p forged/volume && echo $1 >forged/volume/mark
    (cd forged && restic --no-cache backup --json --tag shoal-volume,volume=$2,volume-id=$3 "${@:4}" volume) |
        sed -n 's/.*"snapshot_id":"\(........\).*/\1/p'
}
# Hides a program from a host's daemon, or shows it again.
hide() { inside $1 mount --bind /dev/null "$(command -v $2)"; }
show() { inside $1 umount "$(command -v $2)"; }
stranger=0000000000000000000000007

choice() {
    secret
    create db --mount src=db,dst=/data busybox sleep 9999
    made db
    mark first db
    shoal volume backup db --to $RESTIC_REPOSITORY
    local id=$(volume db '{{.ID}}') between=$(date +%s.%N) staging forged future
    forged=$(forge forged db $id)
    local later=$(date +%s.%N)
    mark second db
    shoal volume backup db

    staging=$(forge staging db $stranger)
    shoal volume restore db
    is second marks db
    refused "$forged" shoal volume restore db --at $later
    shoal volume restore db --at $between --as copy
    is first marks copy

    future=$(forge future db $id --time '2099-01-01 00:00:00')
    refused "$future  2099-01-01" shoal volume restore db
    has '"code":"choice_needed"' curl -s --unix-socket ${DOCKER_HOST#unix://} --noproxy '*' \
        -H 'Content-Type: application/json' -d "{\"ID\": \"$stranger\", \"Volume\": \"db\"}" http://shoal/shoal/v1/restores
    is 'known unrecorded known foreign unrecorded' shoal volume backups db --format '{{.Standing}}'
    is 2 volume db '{{.Epoch}}'
    # On a terminal the command asks.
    echo $staging | script -qec "$SHOAL --host $DOCKER_HOST volume restore db" /dev/null
    is staging marks db
    is second shoal volume fetch db mark --prefer newest

    # A volume that a restore has made knows where it came from.
    is first shoal volume fetch copy /mark --prefer known
}

files() {
    mkdir $(data db)/deep
    head -c 12M /dev/urandom >$(data db)/deep/noise
    : >$(data db)/empty
    shoal volume backup db
    local last="--snapshot $(volume db '{{.LastBackup.Snapshot}}')"
    shoal volume fetch db deep/noise $last -o noise
    cmp noise $(data db)/deep/noise
    is '' shoal volume fetch db empty $last
    refused 'not found' shoal volume fetch db nothing $last
    refused 'without `..`' shoal volume fetch db ../etc/passwd $last

    # Some packs are hit in their middle, so the file breaks off after its start.
    local pack=$(ls -S repository/data/*/* | head -1)
    dd if=/dev/zero of=$pack bs=1k seek=$(($(stat -c %s $pack) / 1024 - 64)) count=1 conv=notrunc status=none
    refused '' shoal volume fetch db deep/noise $last -o broken
    test ! -e broken
    refused '' eval "shoal volume fetch db deep/noise $last >broken"
}

for part; do $part; done
