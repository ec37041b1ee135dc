# shellcheck shell=bash
# Floating IPs on three managers. worker1 runs the site, and is the client too. The arguments name the parts to run.
. "${0%/*}/../harness/story.sh"
. "${0%/*}/providers.sh"

trap 'failed=$?; trap - ERR; set +e; [ $failed = 0 ] || { shoal ingress ls; shoal ingress floating ls; } >&2; kill ${started[*]} 2>/dev/null; exit $failed' EXIT
managers='manager1 manager2 manager3'
address=10.99.0.100
address6=fd99::100

net() { nsenter --net="$NETNS/$1" "${@:2}" 8>&- 9<&-; }
outside() { net worker1 "$@"; }
background_in=(nsenter --net="$NETNS/worker1")
visit() { outside curl -fsS --noproxy '*' -m 10 -H 'Host: web.test' "${@:2}" "http://$1"; }
floating() { shoal ingress floating ls --format "{{.Address}} {{.$2}}" | sed -n "s/^$1 //p"; }
holder() { floating "${1:-$address}" Node; }
# The hosts whose kernels have an address.
kernels() { local node; for node in $managers; do [ -z "$(net "$node" ip -o address show to "$1")" ] || echo "$node"; done; }
is_only_on_holder() { is held floating "$1" State && is "$(holder "$1")" kernels "$1"; }
assigned() { python3 -c 'import json; print("manager%s" % json.load(open("api.cloud"))["floating_ips"][0]["server"])'; }
has_left() { [ "$(holder)" != "$1" ] && is_only_on_holder "$address"; }
has_standby() { [ -n "$(floating $address Standby)" ]; }
other_than() { local node; for node in $managers; do [ "$node" = "$1" ] || { echo "$node"; return; }; done; }
node_address() { docker node inspect -f '{{.Status.Addr}}' "$1"; }
milliseconds() { date +%s%3N; }

# Moves the addresses to a node, by taking the others out of service for a moment.
move_to() {
  local node
  for node in $managers; do [ "$node" = "$1" ] || shoal ingress leave "$node"; done
  for node in $managers; do [ "$node" = "$1" ] || shoal ingress return "$node"; done
  is "$1" holder
}

# Kills the owner, and requires an answer within 5 s.
outlive_holder() {
  local victim begun took
  victim=$(holder)
  soon has_standby
  use "$(other_than "$victim")"
  begun=$(milliseconds)
  host kill "$victim"
  soon_pause=0 soon is up visit $address --connect-timeout 0.2
  took=$(($(milliseconds) - begun))
  echo "$victim was killed, and $address answered after $took ms" >&2
  ((took < 5000))
  host reboot "$victim"
  soon is '' floating $address Note
  is_only_on_holder $address
  [ "$(holder)" != "$victim" ]
}

refusals() {
  # shellcheck disable=SC2016 # The backticks are part of the message.
  refused 'is an address of node `manager2`' shoal ingress floating add "$(node_address manager2)"
  refused "can't connect" shoal ingress floating add 127.0.0.9
  refused 'reserved address of the network' shoal ingress floating add 10.99.0.255
  refused 'does not exist' shoal ingress floating rm $address
  outside ip address add $address/32 dev eth0
  refused 'another machine' shoal ingress floating add $address
  is '' kernels $address
  outside ip address del $address/32 dev eth0
  soon is_only_on_holder $address
  shoal ingress floating rm $address
  is '' kernels $address
}

both_families() {
  local node number=1 first
  for node in $managers worker1; do net "$node" ip address add fd99::$((number++))/64 dev eth0 nodad; done
  shoal ingress floating add $address
  shoal ingress floating add $address6
  first=$(holder)
  [ "$first" != "$(leader)" ]
  is up visit $address
  is up visit "[$address6]"
  is up visit $address:8080
  lacks "src $address " net "$first" ip route get 10.99.0.99
  lacks "src $address6 " net "$first" ip route get fd99::101

  host crash "$first"
  is "$first" kernels $address
  is up visit $address

  # A request in progress completes at the old owner, and no new one fails.
  (until [ -e stop ]; do visit $address || echo failed >>failures; done) &
  started+=($!)
  soon is Ready docker node ls -f "name=$first" --format '{{.Status}}'
  soon has_standby
  visit $address/cgi-bin/slow >slow.answer &
  soon on worker1 within web test -e /begun
  shoal ingress leave "$first"
  wait $!
  touch stop
  wait "${started[-1]}"
  is late cat slow.answer
  [ ! -e failures ]
  [ "$(holder)" != "$first" ]
  is_only_on_holder $address
  is_only_on_holder $address6
  is up visit "[$address6]"
  is up visit $address:8080
  shoal ingress return "$first"
  [ "$(holder)" != "$first" ]
  shoal ingress floating rm $address $address6
  is '' kernels $address
  is '' kernels $address6
}

death() {
  shoal ingress floating add $address
  outlive_holder
}

death_of_leader() {
  shoal ingress floating add $address
  move_to "$(leader)"
  outlive_holder
}

# The owner loses the other nodes, but neither the link nor the client.
partition() {
  local first node
  shoal ingress floating add $address
  first=$(holder)
  soon has_standby
  use "$(other_than "$first")"
  for node in $managers; do [ "$node" = "$first" ] || net "$first" ip route add blackhole "$(node_address "$node")"; done
  soon has_left "$first"
  is up visit $address
  net "$first" ip route flush type blackhole
  soon is '' floating $address Note

  # Without a leader it stays.
  first=$(holder)
  for node in $managers; do [ "$node" = "$first" ] || host unplug "$node"; done
  soon on "$first" refused '' docker node ls
  is "$first" kernels $address
  is up visit $address
  on "$first" shoal swarm leave --force
  is '' kernels $address
}

hook() {
  local address=198.51.100.7 url first
  url=http://$(node_address worker1):8098/hidden-path
  background hook python3 "${0%/*}/floating_hook.py"
  refused 'does not exist' shoal ingress floating add $address --hook "$url" --hook-secret login
  printf 'Bearer hunter2' | shoal secret create login -
  shoal ingress floating add $address --hook "$url" --hook-secret login
  refused 'floating IP' shoal secret rm login
  is up visit $address
  first=$(holder)

  # The old owner serves for as long as the provider does not move the address.
  touch hook.busy
  shoal node update --availability drain "$first" &
  soon has 'status 503' floating $address Note
  is up visit $address
  lacks hidden-path shoal ingress inspect
  rm hook.busy
  wait $!
  soon is_only_on_holder $address
  [ "$(holder)" != "$first" ]
  is up visit $address
  no_match -E '^(401|409)' hook.calls
  shoal node update --availability active "$first"
  shoal ingress floating rm $address
}

hetzner() {
  local address=203.0.113.9 servers='' node first
  for node in $managers; do
    servers+="${servers:+,}{\"id\":${node#manager},\"public_net\":{\"ipv4\":{\"ip\":\"$(node_address "$node")\"}}}"
  done
  echo "{\"servers\":[$servers],\"floating_ips\":[{\"id\":7,\"ip\":\"$address\",\"server\":null}]}" >api.cloud
  provider_apis example.com
  shoal ingress floating add $address --hetzner token --hetzner-api "http://$(node_address worker1):8099/v1"
  first=$(holder)
  is "$first" assigned
  # Hetzner has no server for worker1.
  shoal ingress floating rm $address
  shoal node update --label-add shoal.ingress=true worker1
  shoal ingress floating add $address --hetzner token --hetzner-api "http://$(node_address worker1):8099/v1"
  soon has 'no Hetzner server' floating $address Note
  lacks worker1 floating $address Standby
  first=$(holder)
  soon has_standby
  use "$(other_than "$first")"
  echo 503 >api.trouble
  host kill "$first"
  soon has floating_address_failing sh -c "'$SHOAL' --host $DOCKER_HOST status --format json || true"
  lacks "$(cat api.token)" shoal ingress floating ls
  rm api.trouble
  soon is_only_on_holder $address
  is "$(holder)" assigned
}

shoal svc create -d --stop-signal KILL --no-resolve-image --name web --route web.test:80,tls=off -p 8080:80 \
  --constraint node.role==worker busybox sh -c 'mkdir -p /www/cgi-bin; cd /www; echo up >index.html
printf "#!/bin/sh\ntouch /begun; sleep 1; echo Content-Type: text/plain; echo; echo late\n" >cgi-bin/slow
chmod +x cgi-bin/slow; exec httpd -f -p 80'
for node in $managers; do soon is up visit "$(node_address "$node")"; done
for part; do "$part"; done
