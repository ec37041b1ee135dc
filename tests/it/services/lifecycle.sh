# shellcheck shell=bash
# The containers of a stack live as under Compose. The argument names the part of the test script.
. "${0%/*}/../harness/story.sh"
in_project shop

deploy() { shoal stack deploy --resolve-image never -c compose.yaml "$@" shop; }
run() { shoal svc exec "shop_$1" "${@:2}"; }
# `has_other SERVICE ID`: the service has one running container, and not that one.
has_other() { is 1 lines containers "$1" && lacks "$2" containers "$1"; }

first_start() {
    # `web` listens on the address of its own name. It and `peer` become healthy only by reaching each other.
    # `git` has data, and opens the port of its route only when the test script lets it.
    cat >compose.yaml <<'END'
x-app: &app {image: busybox, stop_signal: SIGKILL}
services:
  web:
    <<: *app
    container_name: front
    command: sh -c 'exec httpd -f -h /etc -p $$(ping -c1 web | head -1 | tr "()" "\n" | sed -n 2p):80'
    healthcheck:
      test: test -e /migrated && wget -qO- http://web/hostname http://peer/hostname
      interval: 500ms
      retries: 1
  peer:
    <<: *app
    command: httpd -f -h /etc
    healthcheck: {test: "wget -qO- http://front/hostname", interval: 500ms, retries: 1}
  git:
    <<: *app
    command: sh -c 'until test -e /data/index.html; do sleep 0.2; done; exec httpd -f -h /data'
    volumes: ["data:/data:z"]
    x-routes: ["git.test:80,tls=off"]
  setup: {<<: *app, command: echo step $STEP}
volumes: {data: }
END
    export STEP=1
    deploy >said 2>&1 &
    local deployment=$! first
    soon has 'not ready: unhealthy' shoal svc ps --no-trunc shop_web
    first=$(containers shop_web)
    soon is 1/1 replicas shop_peer
    run web touch /migrated
    soon is 1/1 replicas shop_web
    is "$first" containers shop_web
    is shop-web-1 run peer wget -qO- http://shop-web-1/hostname

    soon has 'port 80 does not accept connections' shoal svc ps --no-trunc shop_git
    kill -0 $deployment
    run git sh -c 'echo hello >/data/index.html'
    wait $deployment || fail "$(cat said)"
    is hello nsenter --net="$NETNS/manager1" curl -sS --noproxy '*' -m 10 -H 'Host: git.test' http://127.0.0.1/
    no_match 'container_name\|SELinux\|ignores' said

    # The job runs once, and again only when it changes.
    has 'Service shop_setup has exited with 0' cat said
    lacks shop_setup deploy
    is 'step 1' shoal svc logs --raw shop_setup
    STEP=2 deploy
    has 'step 2' shoal svc logs --raw shop_setup
    has 'stays as it is' shoal stack rollback shop
}

slot() {
    printf 'FROM busybox\nRUN mkdir /data /assets && echo logo >/assets/logo\nVOLUME /data /assets\n' >Dockerfile
    shoal build -q -t cache .
    cat >compose.yaml <<'END'
services:
  cache:
    image: cache
    command: sh -c 'trap "exit 0" TERM; sleep 600 & wait'
    environment: {V: $V}
    volumes: [/spool]
    deploy: {update_config: {monitor: 100ms, order: "${ORDER:-stop-first}"}}
volumes: {data: }
END
    is_whole() { is 'shop-cache-1 kept kept' run cache sh -c 'hostname; cat /data/file /spool/file'; }
    V=1 deploy
    run cache sh -c 'echo kept | tee /data/file >/spool/file'
    local old action
    for action in kill restart; do
        old=$(containers shop_cache)
        docker $action "$old"
        soon has_other shop_cache "$old"
        soon is_whole
    done
    refused "belongs to a task and can't be started a second time" docker start "$old"
    host reboot manager1
    soon is_whole

    # The volumes outlive the containers that they were made for, and Docker's client keeps the setting.
    docker swarm update --task-history-limit 0
    update --force shop_cache
    soon is completed state shop_cache
    V=2 deploy
    soon is 1 lines docker ps -aq
    is_whole
    # shellcheck disable=SC2016 # The backticks are plain text.
    soon has 'would be lost with its node: `/data`' shoal status --all

    # A mount over one needs the user's word. The slot keeps it, even without a history, and a rollback brings it back.
    local adoption
    adoption=$(shoal svc explain shop_cache | sed -n 's/^  shoal \(volume adopt .*\) VOLUME$/\1/p')
    sed -i 's|\[/spool]|[/spool, "data:/data"]|' compose.yaml
    V=2 refused "$adoption shop_data" deploy
    V=2 deploy --ignore-existing-data
    is '' run cache ls /data
    shoal stack rollback --include cache --ignore-existing-data shop
    is_whole

    # The fix that `svc explain` suggests keeps the data, and no rollback takes it away unasked.
    V=2 has "$adoption" deploy --ignore-existing-data
    # shellcheck disable=SC2086 # It is a command line.
    shoal $adoption shop_data
    soon is_whole
    refused 'would start without' shoal stack rollback --include cache shop
    refused 'would start without' shoal svc rollback shop_cache

    # Two tasks that run side by side never share one.
    sed -i 's|, "data:/data"||' compose.yaml
    V=2 deploy --ignore-existing-data
    V=3 ORDER=start-first deploy
    is '' run cache ls /spool
    shoal stack rm shop
    soon is '' docker volume ls -qf label=com.docker.volume.anonymous
}

# RabbitMQ names its directory after the host. Its programs and their libraries come from this machine.
rabbitmq() {
    PREFIX=$(dirname "$(dirname "${SHOAL_RABBITMQ:?it is the path of rabbitmq-server from conda-forge}")")
    export PREFIX
    cat >compose.yaml <<'END'
services:
  queue:
    image: busybox
    command: sh -c 'echo "[rabbitmq_stomp]." >/plugins; exec rabbitmq-server'
    stop_signal: SIGKILL
    environment:
      PATH: $PREFIX/lib/rabbitmq/sbin:$PREFIX/bin:/bin
      HOME: /data
      RABBITMQ_MNESIA_BASE: /data
      RABBITMQ_LOG_BASE: /data
      RABBITMQ_LOGS: "-"
      RABBITMQ_ENABLED_PLUGINS_FILE: /plugins
    volumes: ["data:/data", "$PREFIX:$PREFIX:ro", "/lib:/lib:ro", "/lib64:/lib64:ro"]
volumes: {data: }
END
    # `stomp FRAME TEXT` sends a frame, and waits for the text in the answers.
    stomp() {
        soon_seconds=180 soon run queue nc 127.0.0.1 61613 -e true
        # shellcheck disable=SC2016 # The container's shell expands them.
        run queue sh -c ': >/answers; {
            printf "CONNECT\nlogin:guest\npasscode:guest\n\n\0$0\0"
            for _ in $(seq 100); do grep -q "$1" /answers && break; sleep 0.2; done
        } | nc 127.0.0.1 61613 >>/answers; grep -q "$1" /answers' "$@"
    }
    deploy
    stomp 'SEND\ndestination:/queue/orders\npersistent:true\nreceipt:stored\n\norder 42' receipt-id:stored
    local old
    old=$(containers shop_queue)
    docker kill "$old"
    soon has_other shop_queue "$old"
    stomp 'SUBSCRIBE\ndestination:/queue/orders\n\n' 'order 42'
}

"$1"
