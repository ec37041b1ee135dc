# shellcheck shell=bash
# A stack is deployed by Docker's client, changed, pruned and removed.
. "${0%/*}/../harness/story.sh"

cat >stack.yml <<'END'
version: "3.8"
x-quick: &quick {image: busybox, stop_signal: SIGKILL, networks: [back]}
services:
  web:
    <<: *quick
    command: [sh, -c, 'echo $$RELEASE $$(cat /run/secrets/key /motto) >/tmp/index.html; exec httpd -f -h /tmp']
    environment: ["RELEASE=${RELEASE}"]
    ports: ["8080:80"]
    secrets: [key]
    configs: [motto]
    deploy:
      replicas: 2
      labels: [shoal.readiness=http:80]
      placement: {constraints: [node.role == worker], max_replicas_per_node: 1}
      update_config: {monitor: 100ms}
      rollback_config: {parallelism: 0, monitor: 100ms}
networks: {back: }
secrets: {key: {file: ./key}}
configs: {motto: {file: ./motto}}
END
cat >agent.yml <<'END'
version: "3.8"
services:
  agent: {image: busybox, command: sleep 600, stop_signal: SIGKILL, networks: [back], deploy: {mode: global}}
END
echo open >key; echo sesame >motto
deploy() { RELEASE=$1 docker stack deploy --resolve-image never -c stack.yml "${@:2}" shop; }
tasks() { sorted docker stack ps -q shop; }

deploy 1 -c - <agent.yml
soon is 'shop_agent 5/5 shop_web 2/2 (max 1 per node)' docker stack services shop --format '{{.Name}} {{.Replicas}}'
is 'shop 2' on manager2 docker stack ls --format '{{.Name}} {{.Services}}'
for node in $nodes; do
    soon is '1 open sesame' page "$node" 8080
    soon is '1 open sesame' on "$node" within shop_agent wget -qO- web
done

before=$(tasks)
on manager2 deploy 1 -c agent.yml
is '' state shop_web shop_agent
RELEASE=2 has 'Env.RELEASE: 1 → 2' shoal stack deploy --plan --show-values -c stack.yml -c agent.yml shop
is "$(one_line "$before")" tasks

on manager3 deploy 2 --prune
soon is completed state shop_web
is shop_web docker stack services shop --format '{{.Name}}'
is '2 open sesame' page manager1 8080
docker service rollback -d shop_web
soon is rollback_completed state shop_web
soon is '1 open sesame' page manager1 8080

docker stack rm shop
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
is '' eval 'for kind in service secret config network; do docker $kind ls -qf name=shop || echo failed; done'
soon is '' everywhere docker ps -aq
