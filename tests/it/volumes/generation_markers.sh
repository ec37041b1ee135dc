# shellcheck shell=bash
# The disks know more than the cluster's record: the state was restored, or a node has joined again. The argument names the part.
. "${0%/*}/../harness/story.sh"

holder() { volume "$1" '{{.Node}}'; }
status() { shoal status -a || :; }
other_than() { [ "$1" = worker1 ] && echo worker2 || echo worker1; }
mkdir -m 777 out
# `keeping NAME`: a service with a volume of its name. Each start notes its node and the rows that it has found.
keeping() {
    create "$1" --constraint node.role==worker -e 'NODE={{.Node.Hostname}}' --mount "src=$1,dst=/data" --mount "type=bind,src=$PWD/out,dst=/out" \
        busybox sh -c "touch /data/rows; echo \$NODE \$(cat /data/rows) >>/out/$1; exec sleep 9999"
    soon test -s "out/$1"
    soon is 1/1 replicas "$1"
}
write() { soon on "$(holder "$1")" eval "test -n \"\$(containers $1)\""; on "$(holder "$1")" within "$1" sh -c "echo $2 >>/data/rows; sync"; }
back_up_state() { shoal swarm backup --key-file key state; }
# The manager's machine is replaced by an empty one with its address. `lost` is the id that it had.
lose_manager() {
    lost=$(shoal info -f '{{.Swarm.NodeID}}')
    host kill manager1
    rm -rf "$HOSTS/manager1/data" "$HOSTS/manager1/run"
    host reboot manager1
    shoal swarm restore --key-file key state
}

# shellcheck disable=SC2016 # Single quotes hold plain backticks, and commands that are expanded later.
failed_over() {
    keeping db
    shoal volume update db --copies 1 --copy-every 200ms --size 64m
    local old new
    old=$(holder db)
    new=$(other_than "$(holder db)")
    soon is 1/1 replicas db
    write db before
    local since
    # shellcheck disable=SC2034 # A command that is given to `eval` reads it.
    since=$(date +%s)
    soon eval '[ $(date -d $(volume db "{{range .Copies}}{{.AsOf}}{{end}}") +%s) -gt $since ]'
    back_up_state
    host kill "$old"
    soon is_down "$old"
    shoal volume failover db --node-is-off
    write db after
    local container starts
    container=$(on "$new" containers db)
    starts=$(cat out/db)

    # The old primary node has never heard of the failover, and its stale data still has the volume's name.
    lose_manager
    host reboot "$old"
    soon shoal node rm "$lost"
    soon has "shoal volume adopt db --node $new" status
    soon is Ready docker node ls -f "name=$old" --format '{{.Status}}'
    is true volume db '{{.InDoubt}}'
    refused 'volume adopt' shoal volume move db "$new"
    refused '`--force`' shoal volume reset db
    is "$container" on "$new" containers db
    is "$(one_line "$starts")" cat out/db

    shoal volume adopt db --node "$new"
    soon is "$(one_line "$starts") $new before after" cat out/db
    soon has db.aside-2 shoal volume ls --cluster
    soon eval '! status | grep -q "volume adopt"'
}

moved() {
    keeping db
    keeping still
    write db before
    back_up_state
    local old new
    old=$(holder db)
    new=$(other_than "$(holder db)")
    shoal volume move db "$new"
    write db after
    soon is '' on "$old" docker volume ls -qf name=db
    docker service scale -d db=0
    soon is '' on "$new" docker ps -aqf label=com.docker.swarm.service.name=db
    keeping later
    write later unknown
    local later still
    later=$(holder later)
    still=$(holder still)
    local container
    container=$(on "$still" containers still)

    # Nothing is started, stopped or pruned while the lost manager may have data.
    lose_manager
    soon has 'shoal node declare-off' status
    soon has 'not in the recovered cluster state' volume later '{{.Problem}}'
    docker service scale -d still=0
    refused 'so it is not off' shoal node declare-off "$new"
    for node in worker1 worker2; do on $node shoal volume prune -af; done
    is "$container" on "$still" containers still
    shoal node declare-off "$lost"
    soon is '' on "$still" containers still
    is false volume still '{{.InDoubt}}'

    shoal volume adopt db --node "$new"
    soon is "$new before after" tail -1 out/db
    # A service that is made again waits for its data, instead of getting an empty volume.
    local starts
    starts=$(cat out/later)
    # shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
    create later --constraint node.role==worker -e 'NODE={{.Node.Hostname}}' --mount src=later,dst=/data --mount "type=bind,src=$PWD/out,dst=/out" \
        busybox sh -c 'echo $NODE again $(cat /data/rows) >>/out/later; exec sleep 9999'
    soon has 'shoal volume adopt later' shoal svc explain later
    shoal volume adopt later
    soon is "$later again unknown" tail -1 out/later
}

bare_name() {
    keeping db
    local old new
    old=$(holder db)
    new=$(other_than "$(holder db)")
    on "$old" docker commit -c 'ENV VERSION=1' "$(on "$old" containers db)" own:latest
    update --image own db
    shoal volume update db --copies 1 --copy-every 200ms --size 64m
    soon is own docker images own --format '{{.Repository}}'
    # The copies of the manager and of the standby follow the tag.
    on "$old" docker build -q -t own - <<<$'FROM own\nENV VERSION=2'
    soon has VERSION=2 docker image inspect own
    soon has VERSION=2 on "$new" docker image inspect own
    soon is 1/1 replicas db
    soon has 20 volume db '{{range .Copies}}{{.AsOf}}{{end}}'
    host kill "$old"
    soon is_down "$old"
    shoal volume failover db --node-is-off
    # shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
    soon is 2 on "$new" within db sh -c 'echo $VERSION'
}

adopted() {
    mkdir -p docker/db/_data empty
    echo from-docker >docker/db/_data/rows
    chown 70:71 docker/db/_data
    refused --node shoal volume adopt db --from "$PWD/docker/db/_data"
    # shellcheck disable=SC2016 # The backticks in single quotes are plain text.
    refused 'files are in its subdirectory `_data`' shoal volume adopt db --node worker1 --from "$PWD/docker/db"
    refused 'is empty' shoal volume adopt db --node worker1 --from "$PWD/empty"
    refused 'does not exist' shoal volume adopt db --node worker1 --from nothing
    shoal volume adopt db --node worker1 --from "$PWD/docker/db/_data"
    keeping db
    is 'worker1 from-docker' cat out/db
    is 70:71 on worker1 within db stat -c %u:%g /data
    is from-docker cat docker/db/_data/rows

    write db newer
    shoal volume reset db
    soon is worker1 tail -1 out/db
    soon has db.aside-2 shoal volume ls --cluster
    shoal volume adopt db --from db.aside-2
    soon is 'worker1 from-docker newer' tail -1 out/db
    soon has db.aside-3 shoal volume ls --cluster

    # The machine is a new node afterwards, and no leader has confirmed its generation markers.
    write db last
    local former token address
    former=$(volume db '{{.NodeID}}')
    token=$(shoal join-token -q worker)
    address=$(docker info -f '{{.Swarm.NodeAddr}}')
    on worker1 shoal leave
    soon is '' on worker1 docker ps -aq
    on worker1 shoal volume prune -af
    soon shoal node rm "$former"
    on worker1 shoal join --token "$token" "$address"
    soon has 'shoal volume adopt db --node worker1' shoal svc explain db
    refused 'shoal volume adopt db --node worker1' shoal volume reset db
    on worker1 shoal volume prune -af
    shoal volume adopt db --node worker1
    soon is 'worker1 from-docker newer last' tail -1 out/db

    # Data whose record the user has removed is an ordinary local volume again.
    docker service rm db
    soon shoal volume rm --cluster db
    soon eval 'on worker1 shoal volume prune -af; is db.aside-3 on worker1 docker volume ls -q'
}

$1
