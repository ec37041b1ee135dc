# shellcheck shell=bash
# Certificates from Pebble, which runs on worker1 with its DNS server. The arguments name the parts to run.
. "${0%/*}/../harness/story.sh"
. "${0%/*}/providers.sh"

trap 'failed=$?; trap - ERR; set +e; [ $failed = 0 ] || { shoal cert ls; tail -n 20 pebble.log; } >&2; kill ${started[*]} 2>/dev/null; exit $failed' EXIT
outside() { nsenter --net="$NETNS/worker1" "$@"; }
background_in=(nsenter --net="$NETNS/worker1")
ask() { outside curl -fsS --noproxy '*' -m 10 "$@"; }
get() { ask --cacert root.pem --connect-to ::127.0.0.1: "https://$1" "${@:2}"; }
serial() { cert "$1" '{{.Issued.Serial}}'; }
served() { get "$1" -o /dev/null -w '%{certs}' | sed -n 's/^Serial Number://p' | head -n 1; }
differs() { local now; now=$("${@:2}") && [ -n "$now" ] && [ "$now" != "$1" ]; }
orders() { grep -c 'Added order' pebble.log || true; }
count() { grep -c "$1" requests || true; }
route() { shoal svc update -d --route-add "$1:8080" shop; }
resolves() { shoal playground exec --dir "$HOSTS/.." "$1" mount --bind "$PWD/resolv.conf" /etc/resolv.conf; }
point() { ask 127.0.0.1:8055/clear-a -d "{\"host\":\"$1\"}"; ask 127.0.0.1:8055/add-a -d "{\"host\":\"$1\",\"addresses\":[\"$2\"]}"; }
# `authority DNS-SERVER` starts a Pebble that remembers nothing, and trusts its new root.
authority() {
  [ -z "$pebble" ] || { kill "$pebble"; wait "$pebble" || true; }
  background pebble env PEBBLE_VA_NOSLEEP=1 PEBBLE_AUTHZREUSE=0 pebble -config pebble.json -dnsserver "$1"
  pebble=$!
  soon ask -k https://127.0.0.1:15000/roots/0 -o root.pem
}

ingress=$(docker node inspect -f '{{.Status.Addr}}' worker1)
managers=$(docker node ls -f role=manager --format '{{.Hostname}}')
binding=zWNDZM6eQGHWpSRTPal5eIUYFTu7EajVIoguysqZ9wG44nMEtx3MUAsUDkMTQ1-_
openssl req -x509 -nodes -subj /CN=api -newkey ec -pkeyopt ec_paramgen_curve:P-256 -addext "subjectAltName=IP:$ingress" \
  -addext basicConstraints=CA:false -keyout api.key -out api.crt 2>/dev/null
cat >pebble.json <<END
{"pebble": {"listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000",
  "certificate": "api.crt", "privateKey": "api.key", "httpPort": 80, "tlsPort": 443, "retryAfter": {"authz": 1, "order": 1},
  "externalAccountBindingRequired": true, "externalAccountMACKeys": {"team": "$binding"},
  "profiles": {"long": {"description": "", "validityPeriod": 7776000}, "brief": {"description": "", "validityPeriod": 120}}}}
END
background dns pebble-challtestsrv -dnsserver "$ingress:53" -defaultIPv4 "$ingress" -defaultIPv6 '' -doh '' -http01 '' -https01 '' -tlsalpn01 ''
test_dns=$!
background front python3 "${0%/*}/acme_front.py"
authority "$ingress:53"
soon ask -k https://127.0.0.1:14443/dir
echo "nameserver $ingress" >resolv.conf
for node in $managers; do resolves "$node"; docker node update --label-add shoal.ingress=false "$node"; done
docker node update --label-add shoal.ingress=true worker1
printf %s $binding | shoal secret create binding -
shoal cert config --directory "https://$ingress:14443/dir" --directory-roots api.crt --binding team:binding --profile long --email a@example.com
shoal svc create -d --name shop --constraint node.role==worker --route first.test:8080 --no-resolve-image --stop-signal KILL \
  busybox sh -c 'echo hello >/tmp/index.html; exec httpd -f -p 8080 -h /tmp'

issued() {
  route shop.example.com
  soon get shop.example.com
  is 1 orders
  # A route that returns finds its certificate.
  shoal svc update -d --route-rm shop.example.com shop
  soon is unused cert shop.example.com '{{.State}}'
  route shop.example.com
  soon get shop.example.com
  is 1 orders
}

renewed() {
  shoal cert config --profile brief
  before=$(served shop.example.com)
  serial shop.example.com >replaced
  shoal cert renew shop.example.com
  soon differs "$before" served shop.example.com
  serial shop.example.com >>replaced
  # Requests go on until the two-minute certificate has been replaced, and none may fail.
  before=$(served shop.example.com)
  local end=$((SECONDS + 125)) now=$before
  while [ "$now" = "$before" ]; do
    ((SECONDS < end))
    get 'shop.example.com/?[1-20]' --fail-early -H 'Connection: close' --http1.1
    now=$(served shop.example.com)
    [ -n "$now" ]
  done
  is 3 orders
  # Pebble does not find a certificate again whose serial number is encoded with a leading zero, which is one in 256.
  [ "$(grep -c 'is a replacement of' pebble.log || true)" = "$(grep -vc '^00' replaced || true)" ]
}

# A CA signals a revocation with a renewal window in the past.
revoked() {
  route old.example.com
  soon get old.example.com
  before=$(served old.example.com)
  cert old.example.com '{{.Issued.Chain}}' >old.pem
  python3 -c 'import json; print(json.dumps({"Certificate": open("old.pem").read(), "ARIResponse": json.dumps(
    {"suggestedWindow": {"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"}})}))' >advice.json
  ask -k https://127.0.0.1:15000/set-renewal-info/ -d @advice.json
  local begun=$SECONDS
  soon differs "$before" served old.example.com
  # Its own renewal would come after a minute.
  ((SECONDS - begun < 45))
}

elsewhere() {
  other=$(docker node inspect -f '{{.Status.Addr}}' manager1)
  point moved.example.com "$other"
  route moved.example.com
  soon has "points to $other, where port 80 does not respond" shoal svc explain shop
  nsenter --net="$NETNS/manager1" python3 -m http.server 80 >/dev/null 2>&1 8>&- 9<&- &
  started+=($!)
  soon has "points to $other, where another server responds; point it to the ingress nodes (worker1 at $ingress)" shoal svc explain shop
  is 0 count chalZ
  point moved.example.com "$ingress"
  soon get moved.example.com
  is 1 orders

  # Without the check, the CA detects the problem, and its error is shown.
  shoal cert config --skip-check
  point wrong.example.com "$other"
  route wrong.example.com
  soon has 'the CA says' shoal svc explain shop
  has 'the next attempt is at' shoal svc explain shop
  shoal svc update -d --route-rm wrong.example.com shop
  shoal cert config --skip-check=false
}

wildcards() {
  route '*.hook.example.com'
  soon has 'a wildcard certificate needs access to DNS' shoal svc explain shop
  printf 'Bearer open' | shoal secret create hook -
  shoal cert config --dns-hook "https://$ingress:14443/hook" --dns-hook-secret hook --dns-wait 0s
  soon get a.hook.example.com
  is 1 count hook/cleanup

  tsig_algorithm=hmac-sha512 name_server example.org
  # The new CA does not know the account, so the cluster has to make another.
  authority 127.0.0.1:5353
  shoal cert config --dns-server "$ingress:5353" --dns-key shoal:tsig --dns-all
  # These two share one record.
  shoal svc update -d --route-add '*.shop.example.org:8080' --route-add shop.example.org:8080 shop
  patiently has 'it refused the update' shoal svc explain shop
  shoal cert config --dns-algorithm hmac-sha512
  patiently get a.shop.example.org
  patiently get shop.example.org
  is '' lookup _acme-challenge.shop.example.org TXT
}
# A refused order is followed by a minute's pause.
patiently() { (soon "$@") 2>/dev/null || soon "$@"; }

behind_cdn() {
  nsenter --net="$NETNS/manager1" python3 "${0%/*}/acme_cdn.py" "$ingress" >>cdn.log 2>&1 8>&- 9<&- &
  started+=($!)
  point cdn.example.com "$(docker node inspect -f '{{.Status.Addr}}' manager1)"
  echo 503 0 order-plz >refuse
  route cdn.example.com
  soon get cdn.example.com -k
  # The temporary certificate passes for nothing, and a name without a route gets none.
  refused 'self-signed' get cdn.example.com
  soon is 'failing true' cert cdn.example.com '{{.State}} {{.Temporary}}{{with .Issued}}issued{{end}}'
  has 'has no certificate yet' shoal svc explain shop
  refused '(35)' get stranger.example.com -k
  rm refuse
  soon get cdn.example.com
  is 'valid false' cert cdn.example.com '{{.State}} {{.Temporary}}'
}

# A server in front of the CA answers for it.
forgotten() {
  # The orders of other names meet the same refusals.
  # shellcheck disable=SC2016 # The backticks in single quotes are plain text.
  local says='`lost.example.com` has no certificate yet: the CA says:'
  echo 403 0 authZ >refuse
  route lost.example.com
  soon has "$says 403 Forbidden" shoal svc explain shop
  before=$(cert lost.example.com '{{.Order}}')
  shoal cert renew lost.example.com
  soon differs "$before" cert lost.example.com '{{with .Order}}{{.}}{{end}}'
  echo 404 0 my-order >refuse
  soon has "$says 404 Not Found" shoal svc explain shop
  is '' cert lost.example.com '{{with .Order}}{{.}}{{end}}'
  rm refuse
  shoal svc update -d --route-rm lost.example.com shop
}

covered() {
  local names=(--route-add '*.all.example.com:8080' --route-add a.all.example.com:8080) own
  printf 'Bearer wrong' | shoal secret create hook -
  shoal cert config --dns-hook "https://$ingress:14443/hook" --dns-hook-secret hook --dns-wait 0s
  # A name does not depend on a wildcard that fails, and keeps what it has got.
  shoal svc update -d "${names[@]}" shop
  soon get a.all.example.com
  own=$(served a.all.example.com)
  printf 'Bearer open' | shoal secret update hook -
  soon get any.all.example.com
  is "$own" served a.all.example.com

  before=$(orders)
  route b.all.example.com
  shoal cert renew a.all.example.com
  for name in a b; do soon is 'valid wildcard *.all.example.com' cert $name.all.example.com '{{.State}} {{.Source}}'; done
  refused 'renew that' shoal cert renew b.all.example.com
  is "$before" orders
  # One order replaces the key of all three names.
  own=$(served b.all.example.com)
  shoal svc update -d --route-rm cdn.example.com shop
  shoal cert rotate sites
  differs "$own" served b.all.example.com
  is $((before + 1)) orders

  # A name keeps waiting for its wildcard if the CA is busy for a moment.
  before=$(orders)
  echo 503 0 finalize-order >refuse
  shoal svc update -d --route-add '*.busy.example.com:8080' --route-add a.busy.example.com:8080 shop
  soon has 503 cert '*.busy.example.com' '{{.Problem}}'
  rm refuse
  soon get a.busy.example.com
  is $((before + 1)) orders

  # Without the wildcard's route, the names are served until they have their own.
  echo 503 0 order-plz >refuse
  shoal svc update -d --route-rm '*.all.example.com' shop
  soon refused '(35)' get any.all.example.com
  get b.all.example.com
  rm refuse
  own=$(served b.all.example.com)
  soon differs "$own" served b.all.example.com
  is acme cert b.all.example.com '{{.Source}}'
}

# Unbound takes the place of Pebble's DNS server, and asks Knot. No provider has the zone example.net.
real_dns() {
  local api zone
  for api in cloudflare hetzner; do echo "_acme-challenge.$api 10 CNAME $api.hop.example.org."; done >example.net.zone
  echo '_acme-challenge.rfc2136 10 CNAME rfc2136.end.example.org.' >>example.net.zone
  name_server example.org example.net
  provider_apis example.org
  kill "$test_dns"
  wait "$test_dns" || true
  printf '%s\n' server: "interface: $ingress" 'access-control: 0.0.0.0/0 allow' 'do-not-query-localhost: no' 'cache-max-ttl: 0' \
    'module-config: iterator' 'username: ""' 'chroot: ""' 'pidfile: ""' 'use-syslog: no' >unbound.conf
  for zone in example.org example.net; do printf '%s\n' stub-zone: "name: $zone" 'stub-addr: 127.0.0.1@5353'; done >>unbound.conf
  background unbound unbound -d -c "$PWD/unbound.conf"
  soon has ns.example.org outside dig +short "@$ingress" example.org NS
}

# A name that lives on a wildcard record keeps its address while its proof is in DNS.
on_wildcard() {
  local name=$1.apps.example.org
  echo 503 0 chalZ >refuse
  route "$name"
  soon has '"' lookup "_acme-challenge.$name" TXT
  is 192.0.2.1 lookup "$name" A
  rm refuse
  shoal cert renew "$name"
  soon get "$name"
  is '' lookup "_acme-challenge.$name" TXT
}

providers() {
  local api name
  real_dns
  owner_adds '*.apps.example.org' A 192.0.2.1
  owner_adds '*.far.example.org' CNAME cdn.example.net.
  use_provider rfc2136 "$ingress" --dns-wait 0s --dns-all
  route rfc2136.example.net
  soon get rfc2136.example.net
  on_wildcard rfc2136

  for api in cloudflare hetzner; do
    owner_adds "_acme-challenge.$api.example.org" TXT '"theirs"'
    owner_adds "$api.hop.example.org" CNAME "$api.end.example.org."
    cp api.records before.records
    use_provider $api "$ingress"
    before=$(orders)
    shoal svc update -d --route-add "*.$api.example.org:8080" --route-add "a.$api.example.org:8080" \
      --route-add "$api.example.org:8080" --route-add "$api.example.net:8080" shop
    for name in {a.,b.,}$api.example.org $api.example.net; do soon get "$name"; done
    is $((before + 3)) orders
    on_wildcard $api
    cmp api.records before.records >&2
  done
  route a.far.example.org
  soon has 'a record of its own' cert a.far.example.org '{{.Problem}}'
  shoal svc update -d --route-rm a.far.example.org shop
  no_match -v '^20' api.requests
}

tokens() {
  refused 'not the token itself' shoal cert config --dns-cloudflare "$(cat api.token)"
  refused 'is needed for' shoal secret rm token
  echo 307 >api.trouble
  route moved.example.org
  soon has 'requests with a token do not follow redirects' shoal svc explain shop
  no_match elsewhere api.requests
  echo 403 >api.trouble
  shoal cert renew moved.example.org
  soon has 'Hetzner denies access: not now, Bearer [redacted]' shoal svc explain shop

  # After a status 429, no name and no command causes a request.
  echo 429 3600 >api.trouble
  shoal cert renew moved.example.org
  soon has 'the rate limit of Hetzner is reached' shoal svc explain shop
  rm api.trouble
  before=$(lines cat api.requests)
  route later.example.org
  soon has 'the rate limit of' cert later.example.org '{{.Problem}}'
  is "$before" lines cat api.requests

  { shoal cert config; shoal cert ls; shoal status || true; docker events --since 10m --until "$(this_moment)"; } >shown 2>&1
  no_match -rF -D skip -f api.token shown "$HOSTS/worker1" "$HOSTS"/manager1/*.log
  # A new token is tried at once.
  openssl rand -hex 20 >api.token
  shoal secret update token api.token
  soon get moved.example.org
  soon get later.example.org
}

down() {
  before=$(serial shop.example.org)
  echo 503 0 / >refuse
  shoal cert renew shop.example.org
  soon has 'is not renewed: the CA says: 503' shoal svc explain shop
  get shop.example.org
  rm refuse
  soon differs "$before" serial shop.example.org
  before=$(serial shop.example.org)
  touch amnesia
  shoal cert renew shop.example.org
  soon differs "$before" serial shop.example.org
  is refused cat amnesia
  rm amnesia
}

# The leader dies, and returns once another has taken over.
replace_leader() {
  local old node
  old=$(leader)
  host kill "$old"
  for node in $managers; do [ "$node" = "$old" ] || use "$node"; done
  soon differs "$old" leader
  host reboot "$old"
  resolves "$old"
  soon is 'Ready Ready Ready Ready' docker node ls --format '{{.Status}}'
}

killed() {
  local step most
  for step in sign-me-up order-plz authZ chalZ finalize-order certZ; do
    # Only the loss of the answer to a new order costs another.
    [ $step = order-plz ] && most=2 || most=1
    before=$(orders)
    rm -f held
    echo $step >hold
    route ${step,,}.example.com
    soon test -e held
    replace_leader
    soon get ${step,,}.example.com
    is $((before + most)) orders
  done
}

limited() {
  echo 429 3600 order-plz >refuse
  route limited.example.com
  soon has 'not now; the next attempt is at' shoal svc explain shop
  rm refuse
  before=$(orders)
  replace_leader
  # The new leader orders for another name, and leaves this one alone.
  route free.example.com
  soon get free.example.com
  is $((before + 1)) orders
  is failing cert limited.example.com '{{.State}}'
  shoal cert renew limited.example.com
  soon get limited.example.com
}

on_port() { nsenter --net="$NETNS/manager1" curl -sS --noproxy '*' -m 10 --connect-to ::127.0.0.1: "$@" "https://team.example.com:7443/_ping"; }
has_no_proxy() { ! outside bash -c ': </dev/tcp/127.0.0.1/80'; }
# The cluster has no route, so a proxy runs only for the challenge. Later a route makes it show what it has.
access_port() {
  local name=team.example.com
  shoal svc update -d --route-rm first.test shop
  soon has_no_proxy
  shoal access open --name $name
  soon has 'needs a login' on_port --cacert root.pem
  soon has_no_proxy
  lacks WARNING shoal access show
  # Docker's client names no protocol, and gets the certificate from the port's own root.
  shoal access show -f '{{.Settings.Root}}' >port.pem
  has 'needs a login' on_port --cacert port.pem --no-alpn
  refused 'the name of the access port' route $name
  route first.test
  soon ask -k --connect-to ::127.0.0.1: https://first.test
  refused 'SSL' get $name
  shoal access close
  soon is unused cert $name '{{.State}}'
  shoal access open
  soon has 'needs a login' on_port --cacert root.pem
  is 1 orders
}

for part; do $part; done
