# shellcheck shell=bash
# An older version begins a drain, an update of a site and an update of a replica group. While these are unfinished and requests
# arrive, all hosts are upgraded, downgraded and upgraded again. OLD is the older `shoal`, and LEVEL is the feature level of the new one.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
. "${0%/*}/../harness/story.sh"
here=${0%/*}

old() { SHOAL=$OLD "$@"; }
level() { shoal info --format '{{.Swarm.FeatureLevel}}'; }
# shellcheck disable=SC2046 # Each id is an argument.
processes() { sorted docker inspect -f '{{.Name}} {{.State.Pid}} {{.State.StartedAt}}' $(docker ps -q); }
version() { within "$1" sh -c 'echo $V'; }
site() { nsenter --net="$NETNS/$1" curl -fsS --noproxy '*' -m 10 --cacert root.pem https://shop.localhost/; }
node_of() { docker service ps -f desired-state=running --format '{{.Node}}' "$@"; }

# Each program logs its starts and stops in `gates/SERVICE.log`. Only one task of version 2 serves before the file `gates/open`
# exists, so that each update stays unfinished. `slow` exits only when that file exists, so that the drain stays unfinished.
set_up() {
    mkdir -p gates www/cgi-bin
    printf '#!/bin/sh\necho Content-Type: text/plain; echo; wget -qO- http://db/name\n' >www/cgi-bin/index.cgi
    chmod +x www/cgi-bin/index.cgi
    echo shop >www/name
    cat >www/serve.sh <<'END'
await() { until [ -e /gates/open ]; do sleep 0.2; done; }
trap '[ $1 != slow ] || await; echo stop >>/gates/$1.log; exit' TERM
[ "$V" = 1 ] || mkdir /gates/$1.first 2>/dev/null || { touch /gates/$1.waits; await; }
httpd -h /www; echo start >>/gates/$1.log
sleep 9999 & wait
END
    docker network create -d overlay backend
    serve() {
        shoal svc create -q --name "$1" --network backend --env V=1 --update-monitor 1s "${@:2}" \
            --health-cmd 'wget -qO /dev/null localhost/name' --health-interval 500ms --health-start-period 30m \
            --mount "type=bind,src=$PWD/www,dst=/www,readonly" --mount "type=bind,src=$PWD/gates,dst=/gates" busybox sh /www/serve.sh "$1"
    }
    serve db --replicas 3 --constraint node.role==manager --mount 'src=data{{.Task.Slot}},dst=/data'
    serve web --replicas 3 --route shop.localhost:80 --update-order start-first
    serve slow --constraint node.role==worker --stop-grace-period 30m
    soon trust
    shoal node update --label-add shoal.hold-feature-level=true manager1
}
old set_up
old_level=$(level)

entrances='manager1 manager3'
visitors=()
for node in $entrances; do
    soon is shop site "$node"
    mkdir "at-$node"
    cp root.pem "at-$node"
    setpriv --pdeathsig KILL nsenter --net="$NETNS/$node" env -C "at-$node" python3 "$here/../harness/site_clients.py" $$ shop 8>&- 9<&- &
    visitors+=($!)
    soon test -s "at-$node/shop.visits"
done

drained=$(node_of slow)
docker node update --availability drain "$drained"
soon is "$(on "$drained" containers slow)" on "$drained" docker ps -q
soon is 3/3 replicas web
for service in web db; do
    update --env-add V=2 $service
    soon test -e gates/$service.waits
done
everywhere processes >processes.before

# `install upgrade|downgrade NODE…`
install() {
    local node
    for node in "${@:2}"; do
        host "$1" "$node"
        soon is 'Ready Ready Ready Ready Ready' docker node ls --format '{{.Status}}'
        soon is 'Leader Reachable Reachable' sorted docker node ls -f role=manager --format '{{.ManagerStatus}}'
        grows lines cat at-manager1/shop.visits
    done
    is_unchanged
}
is_unchanged() {
    is 'updating updating' state web db
    everywhere processes | diff processes.before - >&2
}
install upgrade worker1 manager2 manager1 worker2 manager3
is "$old_level" level
install downgrade manager3 worker2 manager1 manager2 worker1
install upgrade manager1 manager2 manager3 worker1 worker2
shoal node update --label-rm shoal.hold-feature-level manager1
soon is "$LEVEL" level
is_unchanged

# `db` is a replica group from now on. Its first member is updated, and serves.
has 'of 3 members' shoal node what-if "$(node_of -f name=db.1 db)"

touch gates/open
soon is 'completed completed' state web db
soon is '' on "$drained" docker ps -q
is 'start start start stop start stop start stop start' cat gates/db.log
is '2 2 2 2 2 2' everywhere eval 'version web; version db'

for node in $entrances; do grows lines cat "at-$node/shop.visits"; touch "at-$node/enough"; done
wait "${visitors[@]}"
no_match -v ' 200 shop$' at-*/shop.visits
echo "$(lines cat at-*/shop.visits) requests, and none has failed" >&2
