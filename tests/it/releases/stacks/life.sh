# shellcheck shell=dash
# A stack from its first deployment to its removal.
mkdir app out
printf 'FROM busybox\nCOPY word /\n' >app/Dockerfile
echo built >app/word
echo KEY=one >.env
cat >compose.yaml <<'END'
x-paths: {./out: host}
x-quick: &quick {stop_signal: SIGKILL, volumes: ["./out:/out"]}
services:
  db:
    <<: *quick
    image: busybox
    command: sh -c 'sleep 0.5; echo db >>/out/order; touch /up; exec sleep 1000'
    healthcheck: {test: test -e /up, interval: 100ms, start_period: 60s, start_interval: 100ms}
  migrate:
    <<: *quick
    image: busybox
    command: sh -c 'sleep 0.2; test ! -e /out/broken && echo migrate >>/out/order'
    depends_on: {db: {condition: service_healthy}}
  web:
    <<: *quick
    build: app
    command: sh -c 'echo web >>/out/order; exec sleep 1000'
    secrets: [key]
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 100ms}}
secrets: {key: {environment: KEY}}
END
echo 'services: {extra: {image: busybox, command: sleep 1000, stop_signal: SIGKILL}}' >extra.yaml
deploy() { shoal stack deploy -c compose.yaml "$@" shop; }
state() { shoal svc inspect -f '{{json .Spec}} {{.Version.Index}}' shop_db shop_migrate shop_web; shoal stack ps -q shop; }

has 'service shop_web: create' deploy --plan --resolve-image never --no-build
is '' shoal stack ls --format '{{.Name}}'

# A failed job holds up what depends on it, and runs again with the next deployment.
touch out/broken
refused 'service shop_web: not deployed: it depends on shop_migrate' deploy
rm out/broken
deploy -c - <extra.yaml
is 'db migrate web' cat out/order
is 'built one' within shop_web sh -c 'cat /word /run/secrets/key'
is 'shop 4' shoal stack ls --format '{{.Name}} {{.Services}}'

before=$(state | xargs -d '\n')
deploy -d
is "$before" state
echo 'services: {web: {deploy: {replicas: 2}}, zz: {image: busybox, hostname: "a b"}}' >extra.yaml
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
refused 'extra.yaml:1: service `shop_zz`' deploy -c extra.yaml
echo KEY=two >.env
has 'secret shop_key: new version' deploy --plan
has 'replace   shop_web.1' deploy --plan
has 'service shop_extra: remove' deploy --plan --prune
is "$before" state

# A new image and a new secret are one update, so that a rollback undoes both.
echo again >app/word
has 'Removing service shop_extra' deploy --prune --variables local
is 'again two' within shop_web sh -c 'cat /word /run/secrets/key'
shoal svc rollback -d shop_web
soon is 'built one' within shop_web sh -c 'cat /word /run/secrets/key'
is 'shop_db shop_migrate shop_web' shoal stack services --format '{{.Name}}' shop

echo x | shoal secret create other_key -
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
refused 'compose.yaml:21: `other_key` exists, but does not belong to stack `other`' shoal stack deploy -c compose.yaml other
echo 'networks: {default: {internal: true}}' >extra.yaml
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
refused 'network `shop_default` exists and is not `internal`' deploy -c extra.yaml

shoal stack rm shop
is other_key shoal secret ls --format '{{.Name}}'
is '' shoal network ls -q -f label=com.docker.stack.namespace
is '' shoal ps -q
refused 'nothing found in stack: shop' shoal stack ps shop
