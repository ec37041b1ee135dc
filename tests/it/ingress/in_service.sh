# shellcheck shell=bash
# Which ingress nodes are in service, as a client on worker1 sees it. The arguments name the parts to run.
. "${0%/*}/../harness/story.sh"
. "${0%/*}/providers.sh"
trap 'failed=$?; trap - ERR; set +e; [ $failed = 0 ] || shoal ingress ls >&2; kill ${started[*]} 2>/dev/null; exit $failed' EXIT

outside() { nsenter --net="$NETNS/worker1" "$@"; }
background_in=(nsenter --net="$NETNS/worker1")
declare -A address
for node in $(docker node ls --format '{{.Hostname}}'); do address[$node]=$(docker node inspect -f '{{.Status.Addr}}' "$node"); done
READY=/.well-known/shoal/ready
code() { outside curl -ks --noproxy '*' -m 10 -o /dev/null -w '%{http_code} ' "$@" || true; }
# What each manager tells a load balancer, and what it answers a client.
checks() { for node in manager1 manager2 manager3; do code "http://${address[$node]}$READY"; done; }
visits() { for node in manager1 manager2 manager3; do code -H 'Host: shop.example.org' "http://${address[$node]}/"; done; }
standings() { shoal ingress ls --format '{{.Standing}}'; }

shoal svc create -d --name shop --route shop.example.org:8080,tls=off --constraint node.role==worker flow:latest /flow http 8080
soon is '200 200 200' visits

balancer() {
  # Nothing is set up, and a check from the node itself shows no load balancer.
  # shellcheck disable=SC2329 # Another function runs it by its name.
  own_check() { nsenter --net="$NETNS/$1" curl -s --noproxy '*' -m 10 "http://127.0.0.1$READY"; }
  shoal node drain manager2
  soon is 'out of service' own_check manager2
  is 'serving drained serving' standings
  shoal node drain manager1 manager3
  soon is 'in service' own_check manager2
  is '' shoal ingress ls --format '{{.Since}}'
  shoal node activate manager1 manager2 manager3

  shoal ingress update --balancer-delay 2s
  soon is '200 200 200' checks
  is 200 code "https://${address[manager1]}$READY"
  has 'in service' outside curl -0 -s --noproxy '*' -m 10 -H Host: "http://${address[manager1]}$READY"
  lacks 'in service' outside curl -s --noproxy '*' -m 10 -H 'Host: shop.example.org' "http://${address[manager1]}$READY"
  shoal swarm update --trusted-proxy "${address[worker1]}/32" --proxy-protocol
  soon is '000 000 000' visits
  for scheme in http https; do
    is 200 code "$scheme://${address[manager1]}$READY"
    is 200 code --haproxy-protocol "$scheme://${address[manager1]}$READY"
  done
  shoal swarm update --trusted-proxy none --proxy-protocol=false
  background checks bash -c "while kill -0 $$; do curl -s --noproxy '*' -m 1 'http://{${address[manager1]},${address[manager2]},${address[manager3]}}$READY'; sleep 0.5; done"
  soon all_are Balanced

  has 'already out of service' shoal ingress leave worker1
  # A node that has left still serves, and the last one stays.
  has 'waiting for the load balancer' shoal ingress leave manager2
  is '200 503 200' checks
  shoal ingress update --leave-timeout 0s
  refused 'timed out waiting' shoal ingress leave manager3 --for 3s
  soon is '200 503 503' checks
  soon is '200 200 200' visits
  soon is '200 503 200' checks
  shoal ingress update --leave-timeout 1m

  # A node that loses its role as an ingress node keeps its proxy for as long as the load balancer needs.
  shoal ingress update --balancer-delay 1m
  shoal node update --label-add shoal.ingress=false manager3
  soon is '200 503 503' checks
  is '200 200 200' visits
  shoal ingress update --balancer-delay 0s
  soon is '200 503 000' checks
  refused 'no other node can take over its traffic' shoal ingress leave manager1
  is '200 503 000' checks
}

# shellcheck disable=SC2329 # Another function runs it by its name.
all_are() { is 'true true true' shoal ingress inspect -f "{{range .Nodes}}{{.$1}} {{end}}"; }
# The calls of `shoal machine reboot` for one manager, and a plain shutdown of the next.
reboots() {
  local node
  for node in manager1 manager2 manager3; do
    if [ $node = manager1 ]; then use manager2; else use manager1; fi
    [ $node = manager2 ] || shoal ingress leave $node
    host shutdown $node
    soon refused 'cannot connect' on $node shoal info
    host reboot $node
    soon all_are Settled
  done
}

# Clients come by DNS and through a load balancer, until the test script ends.
visitors() {
  name_server example.org
  shoal cert config --dns-server "${address[worker1]}:5353" --dns-key shoal:tsig --dns-wait 0s
  for node in manager1 manager2 manager3; do shoal ingress address $node "${address[$node]}"; done
  shoal ingress update --balancer-delay 2s
  shoal ingress dns enable --ttl 2s
  soon is 3 lines lookup shop.example.org A
  soon is '200 200 200' checks
  background visits python3 "${0%/*}/new_connections.py" $$ "${address[worker1]}" \
    "${address[manager1]}" "${address[manager2]}" "${address[manager3]}"
  soon all_are Balanced
}

# The records then name only the floating IP.
floating() {
  shoal ingress floating add "${address[worker1]%.*}.200"
  soon grep -q " dns ${address[worker1]%.*}.200 " visits.log
}

lossless() {
  touch enough
  wait "${started[-1]}"
  for way in dns balancer; do [ "$(grep -c " $way .* 200$" visits.log)" -gt 20 ]; done
  no_match -v ' 200$' visits.log
}

# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
# A node whose proxy hangs, or has lost its way to the tasks, is out of service, and `status` names it.
faults() {
  # shellcheck disable=SC2329 # Another function runs it by its name.
  status() { shoal status || true; }
  for node in manager1 manager2 manager3; do shoal ingress address $node "${address[$node]}"; done
  soon has ago shoal ingress ls
  local keeper netd
  keeper=$(pgrep -f "proxy-keeper --run-root $HOSTS/manager2/")
  netd=$(pgrep -f "netd --run-root $HOSTS/manager3/")
  kill -STOP "$(pgrep -P "$keeper")"
  soon is 'serving failed serving' standings
  soon has 'the proxy for routes does not run on `manager2`' status
  soon is 'serving serving serving' standings
  kill -STOP "$netd"
  soon is 'serving serving blocked' standings
  soon has 'no path through the mesh from `manager3` to service `shop`' status
  kill -CONT "$netd"
  soon is 'serving serving serving' standings

  name_server example.org
  shoal cert config --dns-server "${address[worker1]}:5353" --dns-key shoal:tsig
  shoal ingress dns enable
  has "${address[manager2]} is no longer a confirmed public address" shoal ingress address manager2 "${address[manager2]}2"
  soon has "no proxy responds at the confirmed address \`${address[manager2]}2\`" status
}

for part; do $part; done
[ ! -e visits.log ] || lossless
