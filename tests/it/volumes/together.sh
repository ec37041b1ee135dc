# shellcheck shell=bash
# Services that share data, or Docker's socket, share a node.
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
. "$(dirname "$0")/../harness/story.sh"

idle='image: busybox, command: sleep 9999, stop_signal: SIGKILL'
# shellcheck disable=SC2120 # It gets its arguments through `has` and `refused`.
deploy() { shoal deploy --resolve-image never "$@" </dev/null; }
# `running STACK FIELD` prints a field of each task that should run.
running() { sorted docker stack ps -f desired-state=running --format "{{.$2}}" "$1"; }

uploads() {
    for node in manager1 worker1; do inside $node mount -t tmpfs none /srv; done
    in_project shop
    cat >compose.yaml <<END
services:
  web: {$idle, volumes: ["files:/files"], deploy: {replicas: 2}}
  db: {$idle, volumes: ["rows:/rows"]}
  scan: {$idle, volumes: ["/srv/scans:/scans"]}
  export:
    {$idle, volumes: ["files:/files", "rows:/rows:ro", "/srv/scans:/scans:ro"], depends_on: [web, db, scan],
     deploy: {placement: {constraints: [node.role == worker]}}}
volumes: {files: {}, rows: {}}
END
    refused '`x-one-writer: false`' deploy
    is '' docker service ls -q
    lacks 'second writer' script -qec "$SHOAL --host $DOCKER_HOST deploy --resolve-image never" /dev/null <<<y
    is 'worker1 worker1 worker1 worker1 worker1' running shop Node
    has '`shop_db`, `shop_export`, `shop_scan` and `shop_web` run on one node, because they share volume `shop_files`,' deploy --plan
    lacks 'second writer' shoal status

    shoal svc exec shop_export sh -c 'echo photo >/files/upload'
    docker service scale -d shop_web=3
    soon is 'photo photo photo' on worker1 within shop_web cat /files/upload
    refused '`x-one-writer: false`' docker service scale -d shop_db=2
    refused 'would write the path `/srv/scans`' shoal svc scale shop_scan=2
    echo "services: {scan: {$idle, volumes: [{type: bind, source: /srv/scans/, target: /scans}]}}" >second.yaml
    refused 'in addition to `shop_scan`' shoal stack deploy --resolve-image never -c second.yaml second
    sed -i 's|target: /scans|&, x-one-writer: false|' second.yaml
    shoal stack deploy --plan --resolve-image never -c second.yaml second
    refused "can't run them all" update --constraint-add node.role==manager shop_db
    refused 'node `manager1`' shoal volume move shop_rows manager1
    shoal stack rm shop
}

socket() {
    in_project site
    cat >compose.yaml <<END
services:
  proxy: {$idle, volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro", "keys:/keys"]}
  app: {$idle}
  db: {$idle, volumes: ["rows:/rows", "run:/run"]}
volumes: {keys: {}, rows: {}, run: {driver_opts: {type: tmpfs, device: tmpfs}}}
END
    has 'because they share the engine behind docker.sock' deploy
    local from to=worker1
    from=$(running site Node | uniq)
    [ "$from" = manager1 ] || to=manager1
    is "$from $from $from" running site Node
    shoal svc exec site_db sh -c 'echo order >/rows/1'
    refused 'same node as volume `site_run`' shoal volume move site_keys $to
    sed -i 's|, "run:/run"||' compose.yaml
    deploy
    shoal node drain --move-volumes "$from"
    soon is "$to $to $to" running site Node

    # Nothing but its group takes `app` along this time.
    shoal node update --availability active "$from"
    soon shoal volume move site_keys "$from"
    soon is "$from $from $from" running site Node
    soon is order on "$from" within site_db cat /rows/1
    shoal stack rm site
}

from_swarm() {
    in_project old
    cat >compose.yaml <<END
version: "3.8"
services:
  web: {$idle, volumes: ["files:/files"], deploy: {replicas: 2}}
volumes: {files: {x-one-writer: false}}
END
    docker stack deploy --resolve-image never -c compose.yaml old
    soon is 2/2 replicas old_web
    local before
    before=$(running old ID | xargs)
    has '`x-dialect: compose`' deploy
    is "$before" running old ID
    is 'manager1 worker1' running old Node
    echo 'x-dialect: compose' >>compose.yaml
    refused 'each have a volume `old_files`' deploy

    shoal node drain --force worker1
    soon shoal volume rm --cluster old_files@worker1
    soon is 'manager1 manager1' running old Node
    deploy
    has 'no longer behaves as under Compose' docker stack deploy --resolve-image never -c compose.yaml old
    sed -i 's/x-dialect: compose/x-dialect: swarm/' compose.yaml
    refused "uses Compose's defaults" deploy
}

for part in "$@"; do $part; done
