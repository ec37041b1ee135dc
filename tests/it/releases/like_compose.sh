# shellcheck shell=bash
# shellcheck disable=SC2016 # A container's shell expands what is in single quotes.
# One project runs under real Compose on one machine, and then under Shoal on three that can't see
# its directory. Its containers must see the same. So the script only runs queries, and Compose provides the expected results.
. "${0%/*}/../harness/story.sh"
. "${0%/*}/../harness/dockerd.sh"
top=$PWD

write_project() {
    cat >compose.yaml <<'END'
x-app: &app {image: app, stop_signal: SIGKILL, restart: always, command: sleep 600}
services:
  web:
    <<: *app
    command: httpd -f -h /site
    container_name: front
    hostname: www
    healthcheck: {test: 'wget -qO- http://web/', interval: 2s, retries: 30}
    ports: ['8080:80']
    expose: [81-82/udp]
    volumes: ['./site:/site:ro,z', './uploads:/uploads']
  worker:
    <<: *app
    scale: 2
    depends_on: {web: {condition: service_healthy}}
    links: ['web:origin']
    env_file: worker.env
    environment: {MY_COLOUR: '${COLOUR}', MY_PRICE: '$$5'}
    volumes: ['./uploads:/uploads:ro', 'state:/seed']
  setup:
    image: app
    command: '/init/setup.sh "a  b" #c && never'
    volumes: ['./init:/init', 'state:/seed']
  db:
    <<: *app
    networks: [back]
    volumes: ['$PWD/db.conf:/etc/db.conf', './init:/init', './data/db:/seed']
networks:
  back: {driver: bridge}
volumes:
  state: {x-one-writer: false}
END
    mkdir -p site init/more
    echo first >site/index.html
    printf '#!/bin/sh\necho ran "$@" >>/seed/runs\n' >init/setup.sh; chmod 755 init/setup.sh
    echo hidden >init/more/.key; chmod 600 init/more/.key
    ln -s more/.key init/link
    echo size=1 >db.conf; chmod 640 db.conf
    echo COLOUR=blue >.env
    echo 'MY_GREETING="hello $COLOUR"' >worker.env
    git init -q; git add -A
}

# The image has a file below a mount's target, and a VOLUME that the project does not name.
mkdir seed; touch seed/of-the-image
cp busybox.tar app.tar; tar -rf app.tar seed
import_image() { docker import -c 'VOLUME /cache' -c 'ENV PATH=/bin' "$top/app.tar" app; }

# `each SERVICE COMMAND…` runs the command for each running container, with `id` and `node` set.
each() { "each_of_$engine" "$@"; }
each_of_compose() {
    local node=worker1 id
    for id in $(docker ps -qf "label=com.docker.compose.service=$1"); do "${@:2}" || return; done
}
each_of_shoal() {
    local node id
    for node in manager1 worker1 worker2; do
        for id in $(on $node containers "shop_$1"); do on $node "${@:2}" || return; done
    done
}
run() { docker exec "$id" sh -c "$1"; }
inspect() { docker inspect -f "$1" "$id"; }
crash() { inside "$node" sh -c "kill -9 $(inspect '{{.State.Pid}}')"; }
has_started_since() { local now; now=$(each "$1" inspect '{{.State.StartedAt}}') && [[ -n $now && $now != "$2" ]]; }

# `ask SERVICE COMMAND…` notes the question and its answer. No answer is empty, so that two
# failures can't agree.
ask() {
    local answer
    { answer=$(each "$@") && [[ -n $answer ]]; } || fail "$engine has no answer to: $*"
    printf '%s\n' "# $*" "$answer" >>"$top/$engine.seen"
}

# `live COMMAND…` takes the project through its life. The command deploys it.
live() {
    import_image; write_project; "$@"

    ask db run 'stat -c "%n %F %a" /etc/db.conf /init /init/* /init/more/.key; cat /etc/db.conf /init/link'
    ask web run 'touch /site/new 2>&1; echo photo >/uploads/photo; hostname'
    ask worker run 'cat /uploads/photo; touch /uploads/new 2>&1; echo "$MY_COLOUR, $MY_PRICE, $MY_GREETING"'
    ask db run 'echo row >/seed/table; echo key >/cache/key; hostname >/seed/owner; ls -A /seed'
    soon each worker run 'test -s /seed/runs'
    ask worker run 'echo visit >>/seed/visits; ls /seed; cat /seed/visits'

    ask worker run 'for name in web front www origin; do wget -qO- http://$name/ || exit; done'
    ask db run 'timeout 1 wget -qO- http://web/ 2>/dev/null || echo another network'
    ask web inspect '{{json .Config.ExposedPorts}}{{range $name, $_ := .NetworkSettings.Networks}} {{$name}}{{end}}'
    ask web page worker1 8080

    before=$(each db inspect '{{.State.StartedAt}}')
    each db crash
    soon has_started_since db "$before"
    ask db run 'cat /seed/table /cache/key; grep -cx "$(hostname)" /seed/owner'

    echo second >site/index.html
    sed -i 's/networks: \[back\]/&\n    environment: {RELEASE: two}/' compose.yaml
    ask worker run 'cat /seed/runs'
    "$@"
    ask worker run 'wget -qO- http://web/; cat /uploads/photo /seed/visits'
    ask db run 'echo $RELEASE; cat /seed/table /cache/key'
}

start_dockerd worker1
mkdir shop; cd shop
engine=compose
real worker1 live compose up -d
real worker1 compose down --volumes

in_project shop
engine=shoal
live shoal deploy -q
diff -U 20 "$top/compose.seen" "$top/shoal.seen" >&2
