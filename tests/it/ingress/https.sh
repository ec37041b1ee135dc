# shellcheck shell=bash
# Routes from `svc create` to the answer. The arguments name the parts to run.
. "${0%/*}/../harness/story.sh"

# `get NODE HOST[/PATH] [OPTION…]` asks the proxy of that node over HTTPS, and trusts only the cluster's CA.
get() { nsenter --net="$NETNS/$1" curl -fsS --noproxy '*' -m 10 --cacert root.pem --connect-to ::127.0.0.1: "${@:3}" "https://$2"; }
web() { shoal svc create -d --name "$@" flow:latest /flow http 8080; }
tasks() { sorted docker service ps -qf desired-state=running "$1"; }
names() { for _ in $(seq 12); do get "$@" || return; done | cut -d' ' -f1 | sort -u; }
settled() { is "$2" replicas "$1" && is completed state "$1"; }

reach() {
  web shop --mode global --hostname '{{.Node.Hostname}}' --route shop.test:8080
  soon trust
  soon is 'manager1 worker1' names manager1 shop.test
  refused 'Failed to connect' get worker1 shop.test
  soon has 200 get manager1 shop.test -o /dev/null -w '%{http_code}'

  # An internal network has no outbound access, but its tasks still answer.
  shoal network create -d overlay --internal --subnet 10.77.0.0/24 closed
  web inner --network closed --hostname inner --constraint node.role==worker
  soon is 1/1 replicas inner
  before=$(tasks inner)
  shoal svc update -d --route-add inner.test:8080 inner
  soon is 'inner 10.77.0.1' get manager1 inner.test
  is "$before" tasks inner
  # The proxy's way to a task is closed to the containers of its node.
  address=$(docker inspect -f '{{range .NetworksAttachments}}{{index .Addresses 0}}{{end}}' "$before")
  # Only the proxy's user gets there.
  has inner nsenter --net="$NETNS/manager1" --setuid 65534 curl -fsS --noproxy '*' -m 10 "http://${address%/*}:8080"
  refused 'timed out' nsenter --net="$NETNS/manager1" curl -fsS --noproxy '*' -m 1 "http://${address%/*}:8080"
  is 143 docker run --rm busybox sh -c "timeout 1 wget -qO- http://${address%/*}:8080; echo \$?"

  # A task without any network is replaced by one that has an address. A service without a route can guard another.
  web plain --hostname plain
  web guard --network closed
  soon is 1/1 replicas plain
  shoal svc update -d --route-add plain.test:8080,forward-auth=guard:8080/ \
    --route-add plain.test/admin:8080,forward-auth=guard:8080/deny plain
  soon has plain get manager1 plain.test
  refused 403 get manager1 plain.test/admin

  shoal node update --label-add shoal.ingress=true worker1
  soon is 'manager1 worker1' names worker1 shop.test
  # shellcheck disable=SC2329 # Another function runs it by its name.
  counted() { shoal route inspect shop.test | grep -Ei '"requests": [1-9]'; }
  soon counted
  # Keys never reach the disk of a worker.
  no_match -rl 'BEGIN CERTIFICATE\|PRIVATE KEY' "$HOSTS/worker1/data/agent"
  shoal node update --label-rm shoal.ingress worker1
  soon refused 'Failed to connect' get worker1 shop.test
  shoal svc rm shop inner plain
  soon refused 'Failed to connect' get manager1 shop.test
}

# Kept-alive HTTP/1.1 and HTTP/2 at each manager, with quick and slow requests, until `unload`.
# Two of them get POST, which a proxy must not send twice, so that no retry hides a task that stopped too early.
CLIENTS=4
load() {
  rm -f enough load.*
  loaders=()
  local node kind method
  for node in manager1 manager2 manager3; do
    [ $node = manager3 ] && method=GET || method=POST
    for kind in --h1 -m1; do
      while [ ! -e enough ] && kill -0 $$; do
        nsenter --net="$NETNS/$node" h2load $kind -c $CLIENTS -n $((40 * CLIENTS)) --rps 10 -N 20 --connect-to 127.0.0.1:443 \
          -H ":method: $method" https://shop.test/ https://shop.test/slow
      done >load.$node$kind 2>&1 8>&- 9<&- &
      loaders+=($!)
    done
  done
  # h2load prints this line when it has its first connection.
  for node in manager1 manager2 manager3; do
    for kind in --h1 -m1; do soon grep -q '^TLS Protocol' "load.$node$kind"; done
  done
}
# Sets `failed`. A request without an answer counts as failed, and so do those that its client had yet to send.
unload() {
  touch enough
  wait "${loaders[@]}"
  local counts
  counts=$(awk '/^requests:/ { good += $8; bad += $2 - $8 } END { print good + 0, bad + 0 }' load.*)
  failed=${counts#* }
  echo "$1: ${counts% *} requests succeeded, $failed failed" >&2
  [ "${counts% *}" -gt 100 ]
}
lossless() { unload "$1"; [ "$failed" = 0 ] || { grep -H '^requests\|^status' load.* >&2; false; }; }
shop() {
  web shop --replicas 4 --hostname 'v0-{{.Task.Slot}}' --route shop.test:8080 --update-parallelism 2 --update-monitor 100ms "$@"
  soon trust
  for node in manager1 manager2 manager3; do soon is 'v0-1 v0-2 v0-3 v0-4' names $node shop.test; done
}
gone() { shoal svc rm shop; soon refused 'Failed to connect' get manager1 shop.test; }

updates() {
  shop
  load
  for round in $(seq 20); do
    order=$( ((round % 2)) && echo start-first || echo stop-first)
    shoal svc update --update-order "$order" --hostname "v$round-{{.Task.Slot}}" shop 2>/dev/null
  done
  lossless 'twenty updates'
  is 'v20-1 v20-2 v20-3 v20-4' names manager2 shop.test
  gone
}

restarts() {
  shop
  load
  # shellcheck disable=SC2329 # Another function runs it by its name.
  ready() { is 'Ready Ready Ready Ready Ready' docker node ls --format '{{.Status}}'; }
  for node in $nodes; do
    host restart "$node"
    soon on "$node" docker info
    soon ready
  done
  lossless 'a restart of each daemon'
  # The new daemons feed the proxies that the old ones started.
  shoal svc update --hostname 'v1-{{.Task.Slot}}' shop 2>/dev/null
  for node in manager1 manager2 manager3; do soon is 'v1-1 v1-2 v1-3 v1-4' names $node shop.test; done
  gone
}

worker_dies() {
  shop --constraint node.role==worker
  load
  host kill worker2
  # The managers wait long for the node, so only the proxies' own nodes can have noticed.
  soon is 2 lines names manager1 shop.test -m 2
  has Ready docker node ls -f name=worker2
  unload 'a dead worker'
  # Each client has one request open at a time, and none may hang.
  [ "$failed" -le $((6 * CLIENTS)) ]
}

for part; do $part; done
