# shellcheck shell=bash
# The user keeps the DNS records, and they name worker1, which dies and is removed. Knot is the leader's resolver.
# shellcheck disable=SC2016 # The backticks are those of Shoal's messages.
. "${0%/*}/../harness/story.sh"

trap 'failed=$?; trap - ERR; set +e; [ $failed = 0 ] || { shoal status; shoal ingress dns ls; tail ./*.log; } >&2
  kill -9 ${started[*]} 2>/dev/null; exit $failed' EXIT
background_in=(nsenter --net="$NETNS/manager1")
address() { docker node inspect -f '{{.Status.Addr}}' "$1"; }
flagged() { shoal status --format json || true; }
route_state() { shoal route inspect -f '{{.State}}' "$1"; }
by_hand() { { echo 'server 127.0.0.1'; printf 'update %s\n' "$@"; echo send; } | "${background_in[@]}" nsupdate -v; }

new=$(address manager1)
old=$(address worker1)
cat >example.org.zone <<END
@ 1 SOA ns admin 1 1 1 1 1
@ 1 NS ns.example.net.
shop 1 A $old
www 1 CNAME shop
*.apps 1 CNAME shop
cdn 1 A 192.0.2.9
END
cat >knot.conf <<END
server:
  listen: 127.0.0.1@53
  rundir: $PWD
database:
  storage: $PWD
acl:
  - id: owner
    address: 127.0.0.1
    action: update
zone:
  - domain: example.org
    storage: $PWD
    acl: owner
END
background knot knotd -c "$PWD/knot.conf"
echo 'nameserver 127.0.0.1' >resolv.conf
inside manager1 mount --bind "$PWD/resolv.conf" /etc/resolv.conf
# Clients don't see the leader's own list of hosts.
echo '127.0.0.1 localhost shop.example.org' >etc-hosts
inside manager1 mount --bind "$PWD/etc-hosts" /etc/hosts
shoal node update --label-add shoal.ingress=true worker1
routes=()
for name in shop www '*.apps' cdn unknown; do routes+=(--route "$name.example.org:8080,tls=off"); done
shoal svc create --name shop --constraint node.role==manager "${routes[@]}" --no-resolve-image --stop-signal KILL busybox httpd -f -p 8080

names='`*.apps.example.org`, `shop.example.org`, `www.example.org`'
change="delete \`A $old\`, and add \`A $new\` (manager1)"
soon has "of $names to every ingress node: at your DNS provider, add \`A $new\`" shoal ingress dns ls
has "$change" shoal node what-if worker1
has 'site shop.example.org goes down' shoal node what-if worker1
has "$change" shoal machine replace --plan worker1
refused "$change" shoal machine rm worker1

host kill worker1
soon has "all clients of $names to node \`worker1\`, which is down" flagged
is down route_state shop.example.org
has "$change" shoal node rm worker1

# A new leader has only the store to tell it whose the address was.
host crash manager1
soon has "all clients of $names to the removed node \`worker1\`" shoal ingress dns ls
by_hand "add shop.example.org 1 A $new"
soon has "some clients of $names to the removed node" flagged
soon is impaired route_state shop.example.org
soon is serving route_state cdn.example.org
has dns_record_stale flagged
by_hand "delete shop.example.org A $old"
soon shoal status

# Commands work while the resolver is silent.
kill -STOP "${started[@]}"
timeout 25 "$SHOAL" --host "$DOCKER_HOST" node what-if manager1
shoal status
