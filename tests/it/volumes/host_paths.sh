# shellcheck shell=bash
# Binds of the servers' own paths. Each host has its own /srv, and each part goes on from the one before.
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
. "$(dirname "$0")/../harness/story.sh"

idle='image: busybox, command: sleep 9999, stop_signal: SIGKILL'
workers='deploy: {placement: {constraints: [node.role == worker]}, update_config: {monitor: 100ms}}'
# shellcheck disable=SC2120 # It gets its arguments through `has` and `refused`.
deploy() { shoal deploy --resolve-image never "$@" </dev/null; }
node_of() { docker service ps -f desired-state=running --format '{{.Node}}' "$1"; }

# `write_shop MOUNT`. The reader starts before the writer, and binds the directory above its data.
write_shop() {
    cat >compose.yaml <<END
services:
  reader: {$idle, $workers, volumes: ["/srv/shop:/shop:ro"]}
  db: {$idle, $workers, depends_on: [reader], volumes: [$1]}
END
}

first_deployment() {
    for node in manager1 worker1 worker2; do inside $node mount -t tmpfs none /srv; done
    in_project shop
    write_shop /srv/shop/db:/data
    has 'starts as an empty directory' deploy --plan
    for node in worker1 worker2; do is '' inside $node ls /srv; done
    deploy
    home=$(node_of shop_db)
    other=worker$((3 - ${home#worker}))
    is '' inside $other ls /srv
    on "$home" within shop_db sh -c 'echo kept >/data/row'
    is kept on "$home" within shop_reader cat /shop/db/row
}

refusals() {
    local before
    before=$(on "$home" containers shop_db)
    write_shop /srv/shpo:/data
    refused 'binds `/srv/shpo`, which does not exist on `worker1`, `worker2`' deploy --plan
    refused 'binds `/srv/shpo`, which does not exist' deploy
    write_shop /srv/shop/db:/data
    sed -i 's/^  db:/  renamed:/' compose.yaml
    refused 'would write the path `/srv/shop/db` at the same time as `shop_db`' deploy
    write_shop /srv/shop/db:/data
    echo "  big: {$idle, mem_reservation: 900g}" >>compose.yaml
    refused 'does not fit' deploy --plan
    refused 'no node can run service `shop_big`' deploy
    refused 'path `/srv/shop/db` of service `shop_db`' shoal node drain "$home"
    inside "$other" mkdir -p /srv/shop/db
    refused 'still uses' shoal node assign-path "$other" /srv/shop
    docker service update -d --label-add by=docker shop_db
    is one,create docker service inspect -f '{{index .Spec.Labels "shoal.bind./data"}}' shop_db
    is "$before" on "$home" containers shop_db
}

# A stack with Swarm's defaults has its directory on both workers.
going_over() {
    local first
    for node in worker1 worker2; do inside $node mkdir /srv/old; done
    in_project old
    printf '%s\n' 'x-dialect: swarm' "services: {db: {$idle, $workers, volumes: [/srv/old:/data]}}" >compose.yaml
    has 'would start on another node without' deploy
    first=$(node_of old_db)
    inside "$first" touch /srv/old/row
    sed -i 's/: swarm/: compose/' compose.yaml
    sed 's|/srv/old:/data|{type: bind, source: /srv/old, target: /data, x-one-writer: false}|' compose.yaml >stranger.yaml
    refused 'is not the same on `worker1`, `worker2`' deploy -p stranger -c stranger.yaml
    deploy
    is row on "$first" within old_db ls /data
    refused 'data of its bind mounts' docker stack deploy --resolve-image never -c compose.yaml old

    # A named volume takes the place of the bind only with its data, even after the stack was removed.
    local adoption="volume adopt --node $first --from /srv/old old_named"
    sed -i 's|/srv/old:|named:|; $a volumes: {named: }' compose.yaml
    refused "$adoption" deploy
    shoal stack rm old
    soon refused "$adoption" deploy
    # shellcheck disable=SC2086 # It is a command line.
    shoal $adoption
    deploy
    is row on "$first" within old_db ls /data

    # Neither the path nor the volume comes back unasked once the other may have newer data.
    sed 's|named:/|/srv/old:/|' compose.yaml >bind.yaml
    refused 'name: old_named' deploy -c bind.yaml
    shoal stack rm old
    soon refused 'name: old_named' deploy -c bind.yaml --plan
    deploy -c bind.yaml --ignore-existing-data
    refused "$adoption" deploy
    # shellcheck disable=SC2086 # It is a command line.
    shoal $adoption
    deploy --plan
    shoal stack rm old
    soon shoal volume rm --cluster old_named
}

# The other worker has an empty directory by now, and less to do.
deployed_again() {
    in_project wiki
    inside "$home" mkdir /srv/nfs
    echo "services: {web: {$idle, volumes: [/dev/null:/null, {type: bind, source: /srv/nfs, target: /data, x-shared: true}]}}" >compose.yaml
    deploy
    is "$home" node_of wiki_web
    in_project shop
    write_shop /srv/shop/db:/data
    # The disk is away when the task starts again, and is back only after the stack has gone.
    shoal svc scale shop_db=0
    inside "$home" mv /srv/shop/db /srv/away
    shoal svc scale -d shop_db=1
    soon has "\`/srv/shop/db\` does not exist on \`$home\`" shoal svc explain shop_db
    shoal stack rm shop
    soon is wiki_web docker service ls --format '{{.Name}}'
    inside "$home" mv -T /srv/away /srv/shop/db
    deploy
    is kept on "$home" within shop_db cat /data/row
}

lost_node() {
    inside "$other" mkdir /srv/nfs
    host kill "$home"
    soon is "$other" node_of wiki_web
    # shellcheck disable=SC2317,SC2329 # `soon` calls it.
    status() { shoal status || true; }
    soon has "in \`/srv/shop/db\` is on node \`$home\`" status
    has 'shoal node assign-path NODE /srv/shop/db' shoal node rm "$home"
    soon has 'removed node' status
    is '' on "$other" containers shop_db
    refused 'does not exist on node `manager1`' shoal node assign-path manager1 /srv/shop
    inside "$other" sh -c 'echo restored >/srv/shop/db/row'
    shoal node assign-path "$other" /srv/shop
    soon is restored on "$other" within shop_db cat /data/row
    soon is restored on "$other" within shop_reader cat /shop/db/row
}

for part; do echo "--- $part, after ${SECONDS}s" >&2; $part; done
