# shellcheck shell=bash
# What a service with a route gets without any setting. The arguments name the parts to run.
. "${0%/*}/../harness/story.sh"

# A task listens at `$AT`, and answers with its version. `held` answers once the file `/go` exists, and `events` never ends.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
serve='mkdir -p /www/cgi-bin; cd /www
page() { printf "#!/bin/sh\n$2\n" > cgi-bin/$1; chmod +x cgi-bin/$1; }
page v "echo Content-Type: text/plain; echo; echo $V"
page held "touch /held; until [ -e /go ]; do sleep 0.1; done; exec ./v"
page events "echo Content-Type: text/event-stream; echo; while echo data: $V; do sleep 0.2; done"
exec httpd -f -p ${AT:-80}'
site() { shoal svc create --stop-signal KILL --no-resolve-image -e V=1 --name "$@" busybox sh -c "$serve"; }
post() { nsenter --net="$NETNS/manager1" curl -fsSN --noproxy '*' -m 80 --connect-to ::127.0.0.1: -d x "http://$1" 8>&- 9<&-; }
rules() { docker service inspect -f '{{with .Spec.UpdateConfig}}{{.Order}} {{.FailureAction}}{{end}}' "$1"; }
tasks() { sorted docker service ps -qf desired-state=running "$1"; }
api() { curl -fsS --unix-socket "${DOCKER_HOST#unix://}" -H 'Content-Type: application/json' "http://shoal/$1" "${@:2}"; }

choice() {
  create web --replicas 0 busybox true
  is 'stop-first pause' rules web
  update --label-add shoal.routes=shop.test:80 --update-delay 1s web
  is 'start-first rollback' rules web
  has 'order: start-first; on failure: rollback' shoal svc inspect --pretty web
  has 'drain timeout: 45s' shoal svc update --plan --drain-timeout 45s web

  # Docker's SDK for Python writes a spec back with the defaults that were inserted.
  api 'services/web?insertDefaults=true' | python3 -c 'import json, sys; json.dump(json.load(sys.stdin)["Spec"], sys.stdout)' >spec.json
  api "services/web/update?version=$(docker service inspect -f '{{.Version.Index}}' web)" -d @spec.json
  has 'failure_action: rollback' update --mount-add type=volume,src=data,dst=/data web
  lacks 'failure_action' update --env-add A=1 web
  is 'stop-first pause' rules web
  update --mount-rm /data web
  is 'start-first rollback' rules web
  shoal svc update -d --update-order stop-first web
  update --env-add V=2 web
  is 'stop-first rollback' rules web
  shoal svc update -d --route-rm shop.test web
  is 'stop-first pause' rules web
  has 'its spec says stop-first' create filled --replicas 0 --update-delay 1s -l shoal.routes=filled.test:80 busybox true

  cat >compose.yaml <<END
version: "3.9"
services:
  open:
    image: busybox
    deploy: {replicas: 0, labels: [shoal.routes=open.test:80], update_config: {delay: 1s}}
  stated:
    image: busybox
    deploy: {replicas: 0, labels: [shoal.routes=stated.test:80], update_config: {order: stop-first, failure_action: pause}}
    x-drain-timeout: 1m
END
  for client in docker shoal; do
    $client stack deploy --resolve-image never -c compose.yaml shop
    is 'start-first rollback' rules shop_open
    is 'stop-first pause' rules shop_stated
  done
  has 'drain timeout: 60s' shoal svc inspect --pretty shop_stated

  # Docker's client drops the keys that it does not know.
  echo secret | docker secret create password -
  echo 'services: {web: {image: busybox, deploy: {replicas: 0}, x-routes: ["keys.test:80"], x-secret-env: {PASSWORD: password}}}' >keys.yaml
  echo 'secrets: {password: {external: true}}' >>keys.yaml
  echo 'version: "3.9"' >>keys.yaml
  shoal stack deploy --resolve-image never -c keys.yaml keys
  lacks 'not intended' shoal stack deploy --resolve-image never -c keys.yaml keys
  docker stack deploy --resolve-image never -c keys.yaml keys >said 2>&1
  grep 'loses its last route .keys.test' said
  grep 'no longer gets .PASSWORD. from a secret' said

  shoal swarm update --traefik-labels --yes
  # shellcheck disable=SC2016 # The backticks are Traefik's.
  create labelled --replicas 0 --network shop_default -l traefik.enable=true -l 'traefik.http.routers.a.rule=Host(`a.test`)' \
    -l traefik.http.services.a.loadbalancer.server.port=80 busybox true
  is 'start-first rollback' rules labelled
}

ports() {
  # A first version has nothing to roll back to. Its task serves once the route is corrected.
  refused 'is not serving after 3s: port 81 does not accept connections' site web --route shop.test:81,tls=off --update-deadline 3s
  first=$(tasks web)
  soon eval '{ shoal status || true; } | grep "port 81 does not accept connections"'
  shoal svc update -d --route-add shop.test:80,tls=off web
  soon is 1 post shop.test/cgi-bin/v
  is "$first" tasks web

  (until [ -e enough ] || ! kill -0 $$; do post shop.test/cgi-bin/v || echo failed; sleep 0.05; done >load) &
  load=$!
  # A health check that passes is not enough.
  refused 'it listens only on 127.0.0.1:80' shoal svc update --env-add V=2 --env-add AT=127.0.0.1:80 --update-deadline 8s \
    --health-cmd true --health-interval 200ms web
  is rollback_completed state web
  is "$first" tasks web
  # Two tasks share a volume that they only read.
  shoal svc update -q --update-deadline 1m --update-monitor 1s --mount-add src=files,dst=/files,ro web
  shoal svc update -q --env-add V=3 --args "sh -c 'sleep 2; $serve'" web
  soon grep -q 3 load
  # The old task keeps its port while a new one tries another, whether that is a mistake or not.
  third=$(tasks web)
  refused 'port 81 does not accept connections' shoal svc update --route-add shop.test:81,tls=off --update-deadline 6s web
  is "$third" tasks web
  shoal svc update -q --route-add shop.test:8080,tls=off --env-add AT=8080 --env-add V=4 web
  soon grep -q 4 load
  touch enough
  wait $load
  is '1 3 4' sort -u load

  # The first new task crashes after its monitor window, while the update waits to replace the second.
  site late -q --route late.test:80,tls=off --replicas 2 --update-monitor 100ms --update-delay 1h
  shoal svc update -d --env-add V=2 --args "sh -c '($serve) & sleep 5; exit 1'" late
  soon is rollback_completed state late
  has '1 task of the new version failed' docker service inspect -f '{{.UpdateStatus.Message}}' late
}

# `hold` opens a request in the only task of `web`, whose container it names `old`.
hold() {
  soon is 1 lines containers web
  old=$(containers web)
  (post shop.test/cgi-bin/held || echo failed) >answer &
  held=$!
  soon docker exec "$old" test -e /held
}
is_gone() { is '' docker ps -qf "id=$1"; }

drain() {
  site web -q --route shop.test:80,tls=off --update-monitor 100ms --constraint node.role==worker
  site feed -q --route feed.test:80,tls=off --update-monitor 100ms --constraint node.role==worker --drain-timeout 1h
  soon is 1 post feed.test/cgi-bin/v
  on worker1 soon is 1 lines containers web
  use worker1
  hold
  on manager1 shoal svc update -q --env-add V=2 web
  taken_out=$SECONDS

  # Neither that request nor an event stream holds up the task of another service.
  streaming=$(containers feed)
  post feed.test/cgi-bin/events >events 2>&1 &
  soon grep -q 'data: 1' events
  on manager1 shoal svc update -q --env-add V=2 feed
  soon is_gone "$streaming"

  # The request outlasts the timeout of a task that is alone.
  soon eval "((SECONDS > $taken_out + 6))"
  docker exec "$old" touch /go
  wait $held
  is 1 cat answer
  soon is_gone "$old"

  # A request that does not end is cut at the timeout.
  hold
  on manager1 shoal svc update -q --drain-timeout 1s --env-add V=3 web
  soon_seconds=15
  soon is_gone "$old"
  wait $held
  is failed cat answer
}

for part; do $part; done
