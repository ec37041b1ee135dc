# shellcheck shell=dash
# The scripts of deployments.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
set -e

# `migrate` ends once `out/go$V` exists. `web` logs its variable and its secret.
write_shop() {
    mkdir -p out
    cat >compose.yaml <<END
x-quick: &quick {image: busybox, stop_signal: SIGKILL, environment: {V: \$V},
  volumes: [{type: bind, source: "$PWD/out", target: /out, x-one-writer: false}]}
services:
  migrate:
    <<: *quick
    command: sh -c 'until test -e /out/go\$V; do sleep 0.1; done'
    deploy: {placement: {constraints: [node.hostname==manager1]}}
  web:
    <<: *quick
    command: sh -c 'echo \$V \$\$(cat /run/secrets/key) | tee -a /out/web; exec sleep 1000'
    secrets: [key]
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 100ms}, placement: {constraints: [node.hostname==manager1]}}
secrets: {key: {content: hidden-\$V}}
END
    deploy() { version=$1; shift; (export V=$version; shoal stack deploy --resolve-image never -c compose.yaml "$@" shop); }
}

killed_client() {
    touch out/go1; deploy 1
    V=2 "$0" stack deploy --resolve-image never -c compose.yaml shop >said 2>&1 &
    soon has V=2 shoal svc inspect shop_migrate
    kill -9 $!
    shoal svc scale shop_web=2
    is '1 hidden-1 1 hidden-1' cat out/web
    touch out/go2
    shoal stack wait shop
    is '2 hidden-2 2 hidden-2' tail -n +3 out/web
}

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
rolled_back_config() {
    cat >compose.yaml <<'END'
services:
  web:
    image: busybox
    command: sh -c 'grep good /page && exec sleep 1000'
    stop_signal: SIGKILL
    configs: [page]
    healthcheck: {test: grep good /page, interval: 200ms}
    deploy: {update_config: {monitor: 100ms, failure_action: pause}, rollback_config: {monitor: 100ms}}
configs: {page: {file: page}}
END
    deploy() { echo "$1" >page; shoal stack deploy --resolve-image never -c compose.yaml shop; }
    deploy good
    refused paused deploy bad
    shoal svc rollback shop_web
    has 'older data of config `shop_page`' shoal svc restart shop_web
    is good shoal svc exec shop_web cat /page
    deploy 'good again'
    is 'good again' shoal svc exec shop_web cat /page
}

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
history_and_rollback() {
    touch out/go1 out/go2
    deploy 1; deploy 2; deploy 2
    is '1 completed 2 completed' shoal stack history --format '{{.Version}} {{.State}}' shop
    has root@manager1 shoal stack history shop
    has '+# secret shop_key: version 2' shoal stack diff shop
    shoal stack history --show 1 shop >file
    grep -q shop_web file; refused '' grep hidden file
    has '| 2 hidden-2' shoal stack logs shop
    has 'job `shop_migrate` stays as it is' shoal stack rollback --restore-secrets --include web shop
    is '1 hidden-1' tail -1 out/web
    has 'rollback to 1' shoal stack history shop
    # A change in place keeps no older data.
    echo other | shoal secret update --on-change none shop_key -
    has 'secret `shop_key` can'"'t be restored" shoal stack rollback --plan --restore-secrets --to 2 shop
    shoal stack rm shop
    refused 'has no versions' shoal stack history shop
}

large_stack() {
    head -c 900000 /dev/urandom >data
    write() {
        echo "services: {web: {image: busybox, hostname: '$1', deploy: {replicas: 0}}}"; echo configs:
        for it in 1 2 3 4 5 6; do echo "  c$it: {file: data}"; done
    }
    write 'a b' | refused 'Nothing was changed' shoal stack deploy --resolve-image never -c - big
    is '' shoal config ls -q
    is '' shoal network ls -qf name=big
    write ab | shoal stack deploy --resolve-image never -c - big
    is 6 eval 'shoal config ls -q | wc -l'
}
