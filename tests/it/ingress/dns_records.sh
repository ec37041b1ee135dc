# shellcheck shell=bash
# The DNS records of the routes' names. The managers are the ingress nodes, and worker1 is the rest of the world: Knot,
# Unbound, the providers' APIs, Pebble and the clients. The arguments name the parts to run.
. "${0%/*}/../harness/story.sh"
. "${0%/*}/providers.sh"

trap 'failed=$?; trap - ERR; set +e; [ $failed = 0 ] || { shoal ingress ls; shoal ingress dns ls; tail -n 15 ./*.log; } >&2
  kill ${started[*]} 2>/dev/null; exit $failed' EXIT
outside() { nsenter --net="$NETNS/worker1" "$@"; }
background_in=(nsenter --net="$NETNS/worker1")
address() { docker node inspect -f '{{.Status.Addr}}' "$1"; }
route() { local name; for name; do shoal svc update -d --route-add "$name:8080" shop; done; }
listed() { shoal ingress dns ls --format "{{if eq .Name \"$1\"}}{{.State}}{{end}}"; }
published() { sorted lookup "$1" "${2:-A}"; }
ttl() { outside dig +noall +answer -p 5353 @127.0.0.1 "$1" A | awk '{print $2}' | sort -u; }
# `by_hand UPDATE…` changes the zone as its owner would.
by_hand() { { echo 'server 127.0.0.1 5353'; printf 'update %s\n' "$@"; echo send; } | outside nsupdate -v; }

world=$(address worker1)
first=$(address manager1)
managers=$(docker node ls -f role=manager --format '{{.Hostname}}')
cat >example.org.zone <<END
@ 3600 MX 10 mail
@ 3600 TXT "v=spf1 -all"
@ 3600 CAA 0 issue "pebble.letsencrypt.org"
www 3600 CNAME @
old 3600 A 192.0.2.9
old 3600 AAAA 2001:db8::9
old 3600 TXT "mine"
cdn 3600 CNAME cdn.example.net.
*.far 3600 A 192.0.2.9
*.near 3600 A $first
END
name_server example.org example.com
# No real CA is asked.
shoal cert config --directory https://127.0.0.1:1/dir
shoal svc create -d --name shop --constraint node.role==worker --route shop.localhost:8080 --no-resolve-image --stop-signal KILL \
  busybox sh -c 'echo hello >/tmp/index.html; exec httpd -f -p 8080 -h /tmp'

resolver() {
  cat >unbound.conf <<END
server:
  interface: 127.0.0.1
  username: ""
  chroot: ""
  pidfile: ""
  use-syslog: no
  do-not-query-localhost: no
  module-config: iterator
stub-zone:
  name: example.org
  stub-addr: 127.0.0.1@5353
END
  background unbound unbound -d -c "$PWD/unbound.conf"
  echo 'nameserver 127.0.0.1' >resolv.conf
  soon has ns.example.org outside dig +short @127.0.0.1 example.org NS
}
cached() { sorted outside dig +short @127.0.0.1 shop.example.org; }
# Each address that the resolver gives serves the shop, so no client waits for an unreachable one.
all_answer() {
  local all one
  all=$(cached) && [ -n "$all" ] || return
  for one in $all; do
    outside curl -fsS --noproxy '*' --connect-timeout 0.5 -m 10 --resolve "shop.example.org:80:$one" http://shop.example.org || return
  done
}
visit() { outside unshare -m sh -c 'mount --bind resolv.conf /etc/resolv.conf && exec curl -fsS --noproxy "*" -m 10 http://shop.example.org'; }
# What `shoal machine rm` asks the leader first.
check_removal() { curl -sS --unix-socket "${DOCKER_HOST#unix://}" --json '{}' "http://shoal/shoal/v1/nodes/$1/check-removal"; }

follows() {
  local node old begun took all=() rest=() ttl=2
  resolver
  use_provider rfc2136 "$world"
  shoal ingress address manager1 "$first"
  shoal ingress dns enable --ttl ${ttl}s
  shoal svc update -d --route-add shop.example.org:8080,tls=off shop
  soon is "$first" published shop.example.org
  has 'the DNS records point to no other node' check_removal manager1
  for node in $managers; do all+=("$(address "$node")"); shoal ingress address "$node" "${all[-1]}"; done
  soon is "${all[*]}" published shop.example.org
  is '' check_removal manager1
  soon all_answer
  is hello visit

  old=$(leader)
  for node in $managers; do [ "$node" = "$old" ] || rest+=("$node"); done
  use "${rest[0]}"
  begun=${EPOCHREALTIME/./}
  host kill "$old"
  soon all_answer
  took=$(((${EPOCHREALTIME/./} - begun) / 1000))
  echo "every address answered again $took ms after the leader's death, with records of $ttl s" >&2
  # The promise is 5 s and the records' life. The rest is for a busy machine.
  ((took < (5 + ttl + 5) * 1000))
  is hello visit

  # A node that leaves waits until no resolver has its address.
  has "$(address "${rest[1]}")" cached
  shoal ingress leave "${rest[1]}"
  is "$(address "${rest[0]}")" cached
  # The last one stays.
  refused 'clients still reach' shoal ingress leave "${rest[0]}"
  has "$(address "${rest[0]}")" published shop.example.org
  all_answer
}

# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
ownership() {
  refused 'need a provider' shoal ingress dns enable
  use_provider rfc2136 "$world"
  route example.org {www,old,cdn,a.far,a.near,'*.apps',api.b.apps}.example.org shop.example.net shop.test
  has 'no node has a confirmed address' shoal ingress dns enable --ttl 5s
  is waiting listed example.org
  refused 'would have no address' shoal ingress dns adopt old.example.org

  shoal ingress address manager1 "$first" 2001:db8::1
  for name in example.org {a.near,'*.apps',api.b.apps,b.apps}.example.org; do soon is published listed "$name"; done
  for name in example.org {www,x.apps,b.apps}.example.org; do is "$first" eval "lookup $name A | tail -n 1"; done
  is 2001:db8::1 published example.org AAAA
  is '10 mail.example.org.' published example.org MX
  is alias listed www.example.org
  is outside listed shop.example.net
  is '' listed shop.localhost
  for name in {old,cdn,a.far}.example.org; do is taken listed "$name"; done
  is 192.0.2.9 published old.example.org
  is 192.0.2.9 published a.far.example.org
  has 'does not own (192.0.2.9, 2001:db8::9)' shoal svc explain shop
  has 'is served elsewhere, through `*.far.example.org`' shoal route ls

  refused 'does not exist' shoal ingress dns adopt typo.example.org
  shoal ingress dns update --ignore-add cdn.example.org
  shoal ingress dns adopt --all
  for name in {old,a.far}.example.org; do is "$first" published "$name"; done
  is 2001:db8::1 published old.example.org AAAA
  is '"mine"' published old.example.org TXT
  is 192.0.2.9 published b.far.example.org
  is cdn.example.net. published cdn.example.org CNAME
  is example.org. published www.example.org CNAME
  shoal ingress dns update --ignore-rm cdn.example.org --ttl 7s
  has 'cdn.example.net' shoal ingress dns adopt cdn.example.org
  is "$first" published cdn.example.org
  is 7 ttl example.org

  # Somebody else takes one name over, as a second cluster would, and adds a record to another.
  by_hand 'delete cdn.example.org A' 'delete cdn.example.org AAAA' 'add cdn.example.org 7 A 192.0.2.7' 'add old.example.org 7 A 192.0.2.7'
  shoal ingress address manager1 203.0.113.1
  soon is '192.0.2.7 203.0.113.1' published old.example.org
  soon is taken listed cdn.example.org
  is 192.0.2.7 published cdn.example.org
  is '' published old.example.org AAAA

  shoal svc update -d --route-rm a.far.example.org --route-rm old.example.org shop
  soon is unused listed a.far.example.org
  is 203.0.113.1 published a.far.example.org
  route a.far.example.org
  soon is published listed a.far.example.org
  shoal ingress dns update --keep 0s
  soon is '' listed old.example.org
  is 192.0.2.7 published old.example.org

  shoal ingress dns disable
  shoal ingress address manager1 "$first"
  is 203.0.113.1 published example.org
  shoal ingress dns enable
  is "$first" published example.org
}

apis() {
  local provider name
  provider_apis example.com
  shoal ingress address manager1 "$first"
  for provider in cloudflare hetzner; do
    name=$provider.example.com
    owner_adds "$name" A 192.0.2.9 "$([ $provider = cloudflare ] && echo true || echo false)"
    use_provider $provider "$world"
    route "$name" "*.$name"
    has 'minimum TTL is 60 s' shoal ingress dns enable --ttl 5s
    shoal ingress dns adopt "$name"
    is "$first" published "$name"
    is "$first" published "a.$name"
  done
  has proxied grep "^cloudflare.example.com A $first" api.records

  echo 429 2 >api.trouble
  shoal ingress address manager1 203.0.113.1
  soon is failing listed hetzner.example.com
  has 'rate limit of' shoal ingress dns ls
  rm api.trouble
  soon is 203.0.113.1 published hetzner.example.com
  shoal ingress address manager1 "$first"
  soon is "$first" published hetzner.example.com
}

floating() {
  local shared=${first%.*}.100
  use_provider rfc2136 "$world"
  route shop.example.org
  shoal ingress address manager1 "$first"
  shoal ingress dns enable
  shoal ingress floating add "$shared"
  soon is "$shared" published shop.example.org
  refused 'DNS records point to' shoal ingress floating rm "$shared"
  shoal ingress dns update --floating=false
  is "$first" published shop.example.org
  refused 'resolvers may still send' shoal ingress floating rm "$shared"
}

# A copy of the cluster takes over the original's traffic only when the user says so, and the original then gives it up.
restored() {
  shoal swarm backup --key-file backup.key cluster.bak
  use worker1
  shoal swarm leave
  shoal swarm restore --key-file backup.key cluster.bak
  soon shoal ingress address "$(docker info -f '{{.Swarm.NodeID}}')" "$world"
  soon is taken listed shop.example.org
  is "$first" published shop.example.org
  soon is "[$world]" shoal ingress dns inspect -f '{{.Addresses}}'
  shoal ingress dns adopt --all
  is "$world" published shop.example.org
  use manager1
  shoal ingress address manager1 203.0.113.1
  soon is taken listed shop.example.org
  is "$world" published shop.example.org
}

# The CA is not asked to validate a name before its records exist.
certificate() {
  openssl req -x509 -nodes -subj /CN=api -newkey ec -pkeyopt ec_paramgen_curve:P-256 -addext "subjectAltName=IP:$world" \
    -addext basicConstraints=CA:false -keyout acme.key -out acme.crt 2>/dev/null
  cat >pebble.json <<END
{"pebble": {"listenAddress": "0.0.0.0:14000", "managementListenAddress": "127.0.0.1:15000", "certificate": "acme.crt",
  "privateKey": "acme.key", "httpPort": 80, "tlsPort": 443, "retryAfter": {"authz": 1, "order": 1}}}
END
  background pebble env PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config pebble.json -dnsserver 127.0.0.1:5353
  soon outside curl -fksS --noproxy '*' https://127.0.0.1:14000/dir
  provider_apis example.com
  use_provider cloudflare "$world" --directory "https://$world:14000/dir" --directory-roots acme.crt --skip-check --dns-wait 0s
  shoal ingress address manager1 "$first"
  shoal ingress dns enable
  echo 503 >api.trouble
  route new.example.com
  soon has 3 eval "grep '^503' api.requests | head -n 3 | wc -l"
  no_match 'Added order' pebble.log
  rm api.trouble
  soon is valid cert new.example.com '{{.State}}'
  is 1 grep -c 'Added order' pebble.log
}

for part; do $part; done
