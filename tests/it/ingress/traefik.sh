# shellcheck shell=bash
# shellcheck disable=SC2016 # Single quotes hold plain backticks, and commands that are expanded later.
# Traefik's labels open only what is known to be safe, and only after the operator has seen the list. One host is enough.
. "${0%/*}/../harness/story.sh"

# `service NAME LABEL…` makes a service. `r.` and `m.` stand for the beginnings of routers and middlewares.
labels() {
  local label
  for label in "$@"; do
    label=${label/#r./http.routers.}
    echo "--label=traefik.${label/#m./http.middlewares.}"
  done
}
service() {
  local flags
  mapfile -t flags < <(labels "http.services.$1.loadbalancer.server.port=80" "${@:2}")
  shoal svc create "${plan:--d}" --name "$1" --network net --replicas "${replicas:-0}" --stop-signal KILL "${flags[@]}" \
    busybox sh -c 'cd /tmp; for page in index.html admin staff exact; do echo $page >$page; done; exec httpd -f'
}
status() { nsenter --net="$NETNS/manager1" curl -sk --noproxy '*' -m 10 --connect-to ::127.0.0.1: -o /dev/null -w '%{http_code}' "${@:2}" "https://$1"; }
answer() { echo "$1" | shoal swarm update --traefik-labels "${@:2}"; }
conditions() { shoal status --all || true; }
file() { printf 'http:\n  middlewares:\n    office:\n      ipAllowList:\n        sourceRange: [%s]\n' "$1" >dynamic.yml; }

shoal network create -d overlay net
file 192.0.2.0/24
shoal config create dynamic dynamic.yml
replicas=1 has 'shoal swarm update --traefik-labels' service shop enable=true 'r.shop.rule=Host(`shop.test`)' \
  'r.staff.rule=Host(`shop.test`) && PathPrefix(`/staff`)' r.staff.middlewares=login \
  'r.exact.rule=Host(`shop.test`) && Path(`/exact`)' r.exact.middlewares=office@file
service guards enable=true 'r.admin.rule=Host(`shop.test`) && PathPrefix(`/admin`)' r.admin.service=noop@internal \
  'm.login.basicauth.users=ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='
service quiet 'r.quiet.rule=Host(`quiet.test`)'
service inner enable=true constraint-label=inner 'r.inner.rule=Host(`inner.test`)'

# The list comes first, and without a yes nothing changes.
for text in 'to shop:80, no guard' 'basic-auth of 1 user' 'lacks `traefik.enable=true`' traefik.constraint-label \
  '`office@file` is not defined' "can't see Traefik's own settings"; do
  refused "$text" answer n
done
# The leader insists on the answer, whichever client asks.
socket() { curl -s --unix-socket "${DOCKER_HOST#unix://}" --noproxy '*' "$@"; }
version=$(socket http://shoal/swarm | python3 -c 'import json, sys; print(json.load(sys.stdin)["Version"]["Index"])')
has 'would open `shop.test`' socket -H 'Content-Type: application/json' -d '{"Labels":{"shoal.traefik-labels":"true"}}' \
  "http://shoal/swarm/update?version=$version"
is '' shoal route ls -q
refused 'config `missing` does not exist' answer y --traefik-config missing
has 'allow 192.0.2.0/24' answer y --traefik-config dynamic
is 'shop.test shop.test/admin shop.test/exact$ shop.test/staff' shoal route ls -q
is true shoal route inspect -f '{{.Closed}}' shop.test/admin
soon is 200 status shop.test
is 403 status shop.test/admin
is 401 status shop.test/staff
is 200 status shop.test/staff -u ann:secret
is 403 status shop.test/exact
is 404 status shop.test/exactly
has noop@internal shoal svc explain shop

# The file's newest version counts. It stays readable, and it stays.
file 127.0.0.1
shoal config update dynamic dynamic.yml
soon is 200 status shop.test/exact
echo 'entryPoints: {}' >static.yml
refused 'not a Traefik configuration file' shoal config update dynamic static.yml
refused '--traefik-config' shoal config rm dynamic

# A second definition of a middleware closes the router of another service. The plan and a warning say so.
plan=--plan has 'Route shop.test/staff of shop' service other enable=true m.login.compress=true
has 'define middleware `login` differently' service other enable=true m.login.compress=true
soon is 403 status shop.test/staff -u ann:secret
soon has 'define middleware `login` differently' conditions
shoal svc rm other
soon is 200 status shop.test/staff -u ann:secret
plan=--plan has '+ Route new.test: open: to new:80, no guard' service new enable=true 'r.new.rule=Host(`new.test`)'
refused 'has a router named `shop`' service copy enable=true 'r.shop.rule=Host(`copy.test`)'
refused 'belongs to service `shop`' service copy enable=true 'r.copy.rule=Host(`shop.test`)'

# The cluster says what Traefik's settings were. Docker's client keeps that.
shoal swarm update --force --traefik-exposed-by-default --traefik-harmless-label traefik.constraint-label=inner
docker swarm update --task-history-limit 4
is 'inner.test quiet.test' shoal route ls -q -f service=inner -f service=quiet
