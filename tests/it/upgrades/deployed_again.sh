# shellcheck shell=bash
# An older version deploys the projects in `files`, and makes users and backups. The hosts are
# upgraded while requests arrive and the database writes, and then the same files are deployed again.
# OLD is the older `shoal`, and LEVEL is the feature level of the new one.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
. "${0%/*}/../security/team/lib.sh"
here=${0%/*}
nodes='manager1 manager2 manager3'
export REPOSITORY=$PWD/volumes SRV=$PWD/projects/srv

old() { SHOAL=$OLD "$@"; }
new() { "$@"; }
from() { (cd "projects/$1" && "${@:2}"); }
site() { remote curl -fsS --noproxy '*' -m 10 --cacert root.pem https://shop.localhost/; }
rows() { shoal svc exec shop_db cat rows; }
# `has_rows NUMBER COMMAND…`: the output counts from 1 without a gap, at least up to that number.
has_rows() { "${@:2}" >rows.now && head -n "$1" rows.now | cmp - <(seq "$1") >&2; }
conditions() { shoal status --format '{{range .Conditions}}{{.Kind}} {{end}}' || (($? <= 2)); }

tasks() { docker ps -f label=com.docker.swarm.task.id --format '{{.Names}}'; }
processes() { tasks | xargs "$DOCKER" inspect -f '{{.Name}} {{.State.Pid}} {{.State.StartedAt}}'; }
# `in_tasks SCRIPT` runs in each of a node's tasks that has /data, with the name of its slot as `$0`.
in_tasks() {
    local task
    for task in $(tasks | grep -v ^shop_); do docker exec "$task" sh -ec "$1" "${task%.*}" || return; done
}
marks() { in_tasks 'for folder in /data/*; do echo $0 $folder $(cat $folder/mark); done'; }
# `note WHAT` saves the `processes` or the `marks` of all nodes, and `same WHAT` compares them.
note() { sorted everywhere "$1" >"$1.before"; }
same() { sorted everywhere "$1" | diff "$1.before" - >&2; }

make_projects() {
    cp -r "$here/files" projects
    # These files rely on Swarm's meaning, which a new stack has to ask for since 0.3.0.
    if (($(shoal info --format '{{.Swarm.FeatureLevel}}') >= 10)); then
        echo 'x-dialect: swarm' | tee -a projects/{office,wiki}/compose.yaml
    fi
    mkdir projects/shop/cgi-bin
    printf '#!/bin/sh\necho Content-Type: text/plain; echo; wget -qO- http://db/name\n' >projects/shop/cgi-bin/index.cgi
    chmod +x projects/shop/cgi-bin/index.cgi
    echo DB_PASSWORD=of-the-database >projects/shop/.env
    echo RESTIC_PASSWORD=for-volumes >projects/shop/.env.backup
    echo KEY=of-the-office >projects/office/.env
    printf 'SECOND=2\nFIRST=1\n' >projects/office/office.env
    echo PASSWORD=of-the-wiki >projects/wiki/.env
    # Each host has its own files at these paths.
    for node in $nodes; do
        inside "$node" mount -t tmpfs tmpfs projects
        inside "$node" mkdir -p projects/{{srv,office}/{pinned,unpinned},srv/agent,plain/files}
    done
    shoal build -q -t postgres:17 - <projects/postgres.Dockerfile
}

make_team() {
    open_port
    for make in invite new_token; do
        $make "${make#new_}-admin" --role admin
        $make "${make#new_}-deployer" --role deployer --stack wiki
        $make "${make#new_}-viewer" --role viewer --stack shop
    done
    shoal stack allow wiki --image busybox
    new_token removed --role admin
    shoal token rm removed
    invitation=$(shoal user invite late --role viewer --stack shop 2>/dev/null)
}

roles_hold() {
    for kind in invite token; do
        has invite-viewer as $kind-admin shoal user ls
        is wiki_app as $kind-deployer shoal svc ls --format '{{.Name}}'
        is of-the-wiki as $kind-deployer shoal svc exec wiki_app.1 sh -c 'echo $PASSWORD'
        lacks of-the-database as $kind-viewer shoal svc inspect shop_db
        lacks of-the-database as $kind-viewer shoal stack history shop
        refused deployer as $kind-viewer shoal svc scale shop_web=0
    done
    is 401 as removed status_of /services
}

deploy_all() {
    from shop shoal deploy
    shoal stack deploy --detach=false -c projects/office/compose.yaml office
    from wiki as token-deployer shoal deploy
    from plain docker stack deploy --resolve-image never -c compose.yaml plain
    soon is 2/2 replicas plain_app
}

set_up() {
    make_projects
    make_team
    deploy_all
    roles_hold
    everywhere in_tasks 'for folder in /data/*; do echo $0 >>$folder/mark; done'
    rows_of_old_backup=$(lines rows)
    shoal volume backup shop_data
    old_backup=$(volume shop_data '{{.LastBackup.Snapshot}}')
    echo RESTIC_PASSWORD=for-the-cluster | tee cluster.credentials | shoal secret create cluster-backup -
    shoal swarm backup --to "$PWD/cluster" --keep-daily 7
    cp -r cluster old-cluster
    soon trust
    soon is shop site
}

upgrade() {
    host upgrade "$1"
    soon is 'Ready Ready Ready' docker node ls --format '{{.Status}}'
    soon is 'Leader Reachable Reachable' sorted docker node ls --format '{{.ManagerStatus}}'
}

old set_up
note processes
note marks
setpriv --pdeathsig KILL nsenter --net="$NETNS/manager1" python3 "$here/../harness/site_clients.py" $$ shop 8>&- 9<&- &
visitors=$!
soon test -s shop.visits

# The laptop gets the new version first, and a deployment may come at any time.
for node in $nodes; do
    deploy_all
    from shop shoal logs --tail 1 web
    shoal volume backup shop_data
    upgrade "$node"
    same processes
done
soon is "$LEVEL" shoal info --format '{{.Swarm.FeatureLevel}}'
for client in new old new; do
    $client deploy_all
    $client roles_hold
    same processes
done
same marks
has late as late shoal user login --name team --address "$port_address" "$invitation"

# A release replaces the tasks, and so does the rollback to what the older version has deployed.
releases() { everywhere in_tasks 'echo $RELEASE' | sort -u; }
touch projects/shop/news
RELEASE=2 deploy_all
soon is 2 releases
soon same marks
from shop shoal rollback --to 1
refused 'No such file' shoal svc exec shop_web.1 ls news
from office shoal rollback --to 1 --include={pinned,uploads,thumbnails,slots,agent}
from wiki as invite-deployer shoal rollback --to 1 --include app
docker service rollback -d plain_app
soon is 1 releases
soon same marks
has "$(grep shop_db processes.before)" everywhere processes

# Shoal's client takes a stack of Docker's over with its old meaning.
from plain shoal deploy
same marks
# Replicas that each have their own data can't get the new meaning, not even as a new stack.
shoal stack rm wiki
sed -i /^x-dialect:/d projects/wiki/compose.yaml
refused wiki_pages from wiki shoal deploy
echo 'x-dialect: swarm' >>projects/wiki/compose.yaml
from wiki as token-deployer shoal deploy
same marks

# The backups go on, and those of the older version are neither missed nor mistaken for another cluster's.
soon_seconds=150 grows lines ls volumes/snapshots
shoal volume backup --check shop_data
shoal swarm backup
shoal swarm backup --check
lacks backup conditions

grows lines cat shop.visits
touch enough
wait $visitors
no_match -v ' 200 shop$' shop.visits
echo "$(lines cat shop.visits) requests, and none has failed" >&2

# All servers are lost. The backups of the older version bring the shop back on one.
lost=$(shoal node ls -q)
for node in $nodes; do host kill "$node"; done
rm -rf "$HOSTS"/manager1/{data,run}
host reboot manager1
shoal swarm restore --from "$PWD/old-cluster" --credentials cluster.credentials
# shellcheck disable=SC2086 # Each id is an argument.
shoal node rm --force $lost
shoal volume restore shop_data --snapshot "$old_backup"
shoal node update --availability active "$(shoal node ls -q)"
soon has_rows "$rows_of_old_backup" rows
soon is shop site
is 'shop_db shop_web' as invite-viewer shoal svc ls --format '{{.Name}}'
