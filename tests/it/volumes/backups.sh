# shellcheck shell=bash
# Backups of volumes and of the cluster. The results are verified with restic and SQLite.
. "$(dirname "$0")/../harness/story.sh"

export RESTIC_PASSWORD=for-volumes RESTIC_CACHE_DIR=$PWD/restic-cache
mkdir "$RESTIC_CACHE_DIR"
data() {
    local path
    path=$(on "$1" shoal volume inspect -f '{{.Mountpoint}}' "$2")
    if [ -e "$HOSTS/$1/disk.ext4" ]; then seen_on "$1" "$path"; else echo "$path"; fi
}
secret() { printf '%s\n' "${@:2}" | shoal secret create "$1" -; }
sums() { (cd "$1" && find . -type f ! -path './locks/*' -exec cksum {} + | sort | cksum); }
# `holding SERVICE NODE`: a task that keeps its name in the volume of that name.
holding() {
    create "$1" --constraint "node.hostname==$2" --mount "src=$1,dst=/data" busybox sh -c "echo $1 >>/data/log; exec sleep 9999"
    soon is true volume "$1" '{{.Materialized}}'
    soon test -s "$(data "$2" "$1")/log"
}
# Gives a host today's restic instead of Debian's, until it is switched off.
todays() { inside "$1" mount --bind "${SHOAL_RESTIC:?names the newest restic}" "$(command -v restic)"; }
# Starts a server on a host. It ends with that host.
serve() { inside "$1" setsid -f "${@:2}" 2>>server.log; }

rows() { sqlite3 -cmd '.timeout 10000' "$1/db" 'pragma integrity_check; select count(*) = max(n) and max(n) >= '"$2"' from row'; }
folder() {
    secret backup RESTIC_PASSWORD=$RESTIC_PASSWORD
    secret wrong RESTIC_PASSWORD=wrong
    local system=(--mount 'type=bind,src=/usr,dst=/usr,ro' --mount 'type=bind,src=/lib,dst=/lib,ro')
    [ ! -d /lib64 ] || system+=(--mount 'type=bind,src=/lib64,dst=/lib64,ro')
    # The writer rests after each row, or on a slow disk no reader would ever get the lock.
    create db "${system[@]}" --mount src=data,dst=/data busybox sh -c 'while :; do
        /usr/bin/sqlite3 -cmd ".timeout 10000" /data/db "create table if not exists row(n integer primary key); insert into row values(null)"
        usleep 20000; done'
    soon is true volume data '{{.Materialized}}'
    local dir
    dir=$(data manager1 data)
    soon is 'ok 1' rows "$dir" 20
    chown 70:71 "$dir" && chmod 750 "$dir" && ln -s /etc/passwd "$dir/link" && setfattr -n user.note -v kept "$dir/db"

    has 'were paused for' shoal volume backup data --to "$PWD/repository" --keep-last 2 \
        --before 'echo dump >/data/dump' --after 'rm /data/dump'
    test ! -e "$dir/dump"
    restic -r repository --no-lock check --read-data &
    restic -r repository --no-lock restore latest --target plain
    wait $!
    is 'ok 1' rows plain/volume 20
    is dump cat plain/volume/dump

    local before
    before=$(sums repository)
    refused 'wrong password' shoal volume backup data --secret wrong
    is "$before" sums repository

    touch "$dir/later"
    shoal volume restore data --secret backup --as copy &
    shoal volume restore data --secret backup
    wait $!
    for dir in $(data manager1 copy) $(data manager1 data); do
        is 'ok 1' rows "$dir" 20
        is '70:71 750 /etc/passwd kept' eval "stat -c '%u:%g %a' $dir; readlink $dir/link; getfattr --absolute-names --only-values -n user.note $dir/db"
        test ! -e "$dir/later"
    done
    test -e "$(data manager1 data.aside-1)/later"
    soon is 1/1 replicas db
}

# Both versions of restic, on nodes that create one repository at the same time. $1 is its location.
remote() {
    holding one worker1
    holding two worker2
    todays worker2
    truncate -s 64M "$(data worker2 two)/holes"
    shoal volume backup one --to "$1" --keep-last 2 --keep-all-for 0 &
    shoal volume backup two --to "$1" --keep-last 1 --keep-all-for 0
    wait $!
    is 1 lines ls store/bucket/volumes/keys
    for _ in 1 2; do
        shoal volume backup one &
        shoal volume backup two
        wait $!
    done
    # A backup leaves the old snapshots for the next time if another holds the lock.
    shoal volume backup one
    shoal volume backup two
    is 'one one two' sorted shoal volume backups --from "$1" --format '{{.Volume}}'
    shoal volume restore one --as one-again --node worker2
    shoal volume restore two --as two-again --node worker1
    shoal volume restore two --as sparse --node worker2
    is 'one two' cat "$(data worker2 one-again)/log" "$(data worker1 two-again)/log"
    is '67108864 0' stat -c '%s %b' "$(data worker2 sparse)/holes"

    secret wrong "$(sed 's/^RESTIC_PASSWORD=.*/RESTIC_PASSWORD=wrong/' credentials)"
    local before name
    before=$(sums store)
    for name in one two; do refused 'wrong password' shoal volume backup $name --secret wrong; done
    mv store/bucket/volumes/config config
    for name in one two; do soon refused 'had backups' shoal volume backup $name --secret backup; done
    mv config store/bucket/volumes/config
    is "$before" sums store
    soon shoal volume backup one
}

s3() {
    mkdir -p store/bucket
    export AWS_ACCESS_KEY_ID=key AWS_SECRET_ACCESS_KEY=s3-secret
    serve manager1 rclone serve s3 --config /dev/null --dir-cache-time 3s --addr :9000 --auth-key key,s3-secret "$PWD/store"
    soon inside manager1 curl -s --noproxy '*' http://127.0.0.1:9000
    env | grep -E '^(RESTIC_PASSWORD|AWS_ACCESS_KEY_ID|AWS_SECRET_ACCESS_KEY)=' >credentials
    shoal secret create backup credentials
    local url
    url=s3:http://$(docker info -f '{{.Swarm.NodeAddr}}'):9000/bucket/volumes
    remote "$url"
    inside manager1 env NO_PROXY='*' restic -r "$url" check --read-data
    inside manager1 env NO_PROXY='*' restic -r "$url" restore latest --tag volume=two --target "$PWD/plain"
    is two cat plain/volume/log
    no_match -r -D skip -e s3-secret -e $RESTIC_PASSWORD "$HOSTS/worker1" "$HOSTS/worker2"
    refused 'connection refused' shoal volume backup one --to "${url/9000/9001}"
}

sftp() {
    mkdir -p store/bucket
    # rclone ends a session without an exit status, which `init` of restic 0.14 takes for a failure.
    restic -r store/bucket/volumes init
    ssh-keygen -qt ed25519 -N '' -f client && ssh-keygen -qt ed25519 -N '' -f server
    serve manager1 rclone serve sftp --config /dev/null --dir-cache-time 3s --addr :2222 --key "$PWD/server" \
        --authorized-keys "$PWD/client.pub" "$PWD/store"
    local address
    address=$(docker info -f '{{.Swarm.NodeAddr}}')
    soon inside manager1 ssh-keyscan -t ed25519 -p 2222 "$address"
    known() { printf 'RESTIC_PASSWORD=%s\nSSH_KNOWN_HOSTS=[%s]:2222 %s\n' $RESTIC_PASSWORD "$address" "$(cat "$1.pub")"; cat client; }
    known server >credentials
    shoal secret create backup credentials
    remote "sftp://me@$address:2222//bucket/volumes"
    restic -r store/bucket/volumes check --read-data
    known client | shoal secret create impostor -
    refused 'REMOTE HOST IDENTIFICATION' shoal volume backup one --secret impostor
}

append_only() {
    mkdir store
    serve manager1 rclone serve restic --config /dev/null --append-only --addr 127.0.0.1:8000 --user me --pass 'p@s/s' "$PWD/store"
    serve manager1 python3 "$(dirname "$0")/no_delete.py"
    soon inside manager1 curl -s --noproxy '*' http://127.0.0.1:8001
    secret backup RESTIC_PASSWORD=$RESTIC_PASSWORD RESTIC_REST_USERNAME=me 'RESTIC_REST_PASSWORD=p@s/s'
    holding db manager1
    shoal volume backup db --to rest:http://127.0.0.1:8000/shop --keep-last 1 --keep-all-for 0
    shoal volume backup db 2>told
    has 'forbids deleting' cat told
    is '' ls store/shop/locks

    # Where locks stay too, that of a removal would keep the next backup out.
    todays manager1
    shoal volume backup db --to rest:http://127.0.0.1:8001/strict 2>>told
    for _ in 1 2; do shoal volume backup db 2>>told; done
    no_match WARNING told
    is 3 lines ls store/strict/snapshots
    has intact shoal volume backup db --check
    shoal volume restore db --as copy
    is db cat "$(data manager1 copy)/log"
    shoal status
}

damage() {
    secret backup RESTIC_PASSWORD=$RESTIC_PASSWORD
    holding db worker1
    local dir first pack before
    dir=$(data worker1 db)
    head -c 3M /dev/urandom >"$dir/noise"
    refused 'is inside' shoal volume backup db --to "$dir/repository"
    refused 'exit code 3: why' shoal volume backup db --to "$PWD/repository" --before 'echo why; exit 3' --after 'touch /data/after'
    rm "$dir/after"
    has 'No task was paused' shoal volume backup db --before '' --after '' --max-pause 0
    before=$(sums "$dir")

    # A snapshot with other paths, and a restic that is taken over, reach nothing but the staged volume.
    echo theirs >victim
    restic -r repository backup --tag volume=db "$PWD/victim"
    echo ours >victim
    refused 'read-only file system' shoal volume restore db --snapshot "$(shoal volume backups -q db | tail -1)"
    restic -r repository forget --tag volume=db --path "$PWD/victim" latest
    cat >hostile <<HOSTILE
#!/bin/sh
case "\$*" in *--target*) exec 2>/dev/null; cd /restored/volume; ln -s /tmp link; mknod zero c 1 5
    for path in $PWD/victim /proc/1/root$PWD/victim /usr/victim /etc/hosts /repository/victim /victim link/file zero; do
        (: >>\$path) && echo \$path
    done >reached; exit 0 ;;
esac
exec $(command -v restic) "\$@"
HOSTILE
    chmod +x hostile
    inside worker1 mount --bind "$PWD/hostile" "$(command -v restic)"
    shoal volume restore db --as jailed --node worker1
    inside worker1 umount "$(command -v restic)"
    is ours cat "$(data worker1 jailed)/reached" victim

    restic -r repository backup --time '2099-01-01 00:00:00' --tag "volume-id=$(volume db '{{.ID}}')" victim
    has 'has no record of' shoal volume backup db --keep-last 1 --keep-all-for 0
    has 'timestamp in the future' shoal volume backup db --accept
    restic -r repository forget --path "$PWD/victim" latest
    shoal volume backup db

    pack=$(find repository/data -size +1M -type f)
    dd if=/dev/zero "of=$pack" bs=1k seek=100 count=1 conv=notrunc status=none
    refused 'failed to restore from' shoal volume restore db
    todays worker1
    refused 'failed to restore from' shoal volume restore db
    inside worker1 umount "$(command -v restic)"
    dd if=/dev/zero "of=$(echo repository/snapshots/*)" bs=8 count=1 conv=notrunc status=none
    has 'a snapshot is damaged' shoal volume backup db --keep-last 1
    is 1 lines shoal volume backups -q db
    rm repository/config
    first=$(sums repository)
    refused 'had backups' shoal volume backup db
    shoal volume backup db --off
    refused 'has lost its file' shoal volume backup db --to "$PWD/repository"
    is "$first" sums repository
    is "$before 1 1/1" eval "sums $dir; volume db '{{.Epoch}}'; replicas db"
}

# A primary node without copies is reverted to a snapshot, while its manager keeps running.
stale_holder() {
    secret backup RESTIC_PASSWORD=$RESTIC_PASSWORD
    holding db worker1
    shoal volume backup db --to "$PWD/repository" --keep-last 1 --keep-all-for 0
    snapshot worker1
    echo new >"$(data worker1 db)/orders"
    shoal volume backup db
    local good
    good=$(volume db '{{.LastBackup.Snapshot}}' | cut -c-8)
    put_back worker1
    soon refused "shoal volume restore db --snapshot $good" shoal status
    has 'was reverted to a' shoal volume backup db
    refused "$good" shoal volume restore db
    shoal volume restore db --snapshot "$good"
    is new cat "$(data worker1 db)/orders"
    shoal volume backup db --accept
    is 1 lines ls repository/snapshots
    soon shoal status
}

# Stops restic on a host in the middle of a command, and sets `pid` to its id there.
catch() {
    pid=$(soon inside "$1" pgrep -f -- "^/restic .* $2")
    # shellcheck disable=SC2086 # pgrep may have found several processes.
    inside "$1" kill -STOP $pid
}
idle() { soon is '' volume db '{{with .RunningBackup}}backup{{end}}{{with .Operation}}operation{{end}}'; }
strike() {
    case $1 in
    crash) host crash worker1 && soon eval "! inside worker1 test -e /proc/$pid/fd/0" ;;
    power) host kill worker1 && host reboot worker1 ;;
    leader)
        local leader
        leader=$(leader)
        host kill "$leader" && host reboot "$leader"
        # shellcheck disable=SC2086 # pgrep may have found several processes.
        inside worker1 kill -CONT $pid
        ;;
    esac
    idle
}
faults() {
    secret backup RESTIC_PASSWORD=$RESTIC_PASSWORD
    holding db worker1
    local fault last sum epoch=1
    shoal volume backup db --to "$PWD/repository" --keep-last 1 --keep-all-for 0
    for fault in crash power leader; do
        head -c 40M /dev/urandom >"$(data worker1 db)/noise"
        sync -f "$(data worker1 db)"
        sum=$(cksum <"$(data worker1 db)/noise") last=$(volume db '{{.LastBackup.ID}}')
        shoal volume backup -d db
        catch worker1 'backup --json'
        strike $fault
        [ "$(volume db '{{.LastBackup.ID}}')" != "$last" ]
        is '' inside worker1 find "$HOSTS/worker1/data/backups" -name noise

        rm "$(data worker1 db)/noise"
        shoal volume restore -d db
        catch worker1 --verify
        strike $fault
        is "$((++epoch)) $sum" eval "volume db '{{.Epoch}}'; cksum <$(data worker1 db)/noise"
        soon is 1/1 replicas db
    done
    shoal volume restore -d db
    catch worker1 --verify
    shoal volume cancel db
    soon eval "! inside worker1 test -e /proc/$pid"
    restic -r repository check --read-data

    host shrink worker2
    head -c 80M /dev/urandom >"$(data worker1 db)/noise"
    shoal volume backup db
    refused 'no space left' shoal volume restore db --node worker2
    is "worker1 $epoch" volume db '{{.Node}} {{.Epoch}}'
    mkdir small
    inside worker1 mount -t tmpfs -o size=4m tmpfs "$PWD/small"
    refused 'no space left' shoal volume backup db --to "$PWD/small/repository"
    is 1/1 replicas db
}

# The procedure of docs/guides/backups.md.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
disaster() {
    local machines='manager1 worker1 worker2' node
    secret backup RESTIC_PASSWORD=$RESTIC_PASSWORD
    echo RESTIC_PASSWORD=for-the-cluster >cluster.credentials
    shoal secret create cluster-backup cluster.credentials
    mkdir app
    # Each start notes what it has found.
    printf '%s\n' 'FROM busybox' 'RUN echo built >/built' \
        'CMD echo "$(cat /built /data/mark | xargs)" >>/data/starts; exec sleep 9999' >app/Dockerfile
    on worker1 shoal build -t app app
    shoal svc create --name db --stop-signal KILL --constraint node.hostname==worker1 --mount src=db,dst=/data app
    shoal svc create --name agent --stop-signal KILL --mode global --constraint node.role==worker --mount src=agent,dst=/data app
    holding bare manager1
    local volumes='db@worker1 agent@worker1 agent@worker2 bare@manager1' it
    for it in $volumes; do
        echo "$it" >"$(data "${it#*@}" "${it%@*}")"/mark
        shoal volume backup "$it" --to "$PWD/volumes"
    done

    refused 'same password' shoal swarm backup --to "$PWD/cluster" --secret backup
    refused 'another location' shoal swarm backup --to "$PWD/volumes/"
    shoal swarm update --autolock
    shoal swarm backup --to "$PWD/cluster" --keep-last 2 2>warnings
    no_match WARNING warnings
    refused 'same password' shoal volume backup db --secret cluster-backup
    refused 'same password' shoal volume backups --from "$PWD/volumes" --secret cluster-backup
    shoal swarm backup --schedule '@every 2s'
    local last
    last=$(shoal info -f '{{.Swarm.LastBackup}}')
    soon eval '[ "$(shoal info -f "{{.Swarm.LastBackup}}")" != $last ]'
    shoal swarm backup --schedule @yearly

    for node in $machines; do
        host kill "$node"
        rm -rf "$HOSTS/$node"/data "$HOSTS/$node"/run
        host reboot "$node"
    done
    refused 'wrong password' shoal swarm restore --from "$PWD/cluster"
    RESTIC_PASSWORD=for-the-cluster has 'Services: agent, bare, db' shoal swarm restore --dry-run --from "$PWD/cluster"
    is '' shoal images -q
    has SWMKEY-1- shoal swarm restore --from "$PWD/cluster" --credentials cluster.credentials
    # shellcheck disable=SC2046 # There are several nodes.
    shoal node rm --force $(shoal node ls -q | grep -v "$(shoal info -f '{{.Swarm.NodeID}}')")
    local address token
    address=$(docker info -f '{{.Swarm.NodeAddr}}')
    token=$(shoal join-token -q worker)
    for node in worker1 worker2; do on $node shoal join --availability pause --token "$token" "$address"; done
    soon is 'manager1 Ready worker1 Ready worker2 Ready' sorted shoal node ls --format '{{.Hostname}} {{.Status}}'
    shoal volume restore --all --from "$PWD/volumes"
    for node in $machines; do shoal node update --availability active "$node"; done

    soon is '2/2 1/1 1/1' shoal svc ls --format '{{.Replicas}}'
    for it in db@worker1 agent@worker1 agent@worker2; do
        soon is "built built $it" cat "$(data ${it#*@} ${it%@*})"/starts
    done
    soon is 'bare bare' cat "$(data manager1 bare)/log"
    shoal volume backup db
    shoal swarm backup --accept 2>warnings
    no_match WARNING warnings
    shoal swarm backup --off
    refused --to shoal swarm backup

    # The same without Shoal's help.
    RESTIC_PASSWORD=for-the-cluster restic -r cluster dump latest /cluster.tar >cluster.tar
    tar xf cluster.tar backup.key cluster.bak
    has 'Services: agent, bare, db' shoal swarm restore --dry-run --key-file backup.key cluster.bak
    has busybox shoal load -i cluster.tar
}

for part; do $part; done
