# shellcheck shell=bash
# `shoal cert rotate` invalidates the keys that a removed manager has kept. The CA is Pebble, which checks no proof here.
. "${0%/*}/../harness/story.sh"

trap 'failed=$?; trap - ERR; set +e; [ $failed = 0 ] || { shoal cert ls; tail -n 20 pebble.log; } >&2
  [ -z "$pebble" ] || kill $pebble; exit $failed' EXIT
ask() { nsenter --net="$NETNS/manager1" curl -fsS --noproxy '*' -m 10 "$@"; }
get() { ask --cacert "$1" --connect-to ::127.0.0.1: "https://$2" "${@:3}"; }
served_key() { (set -o pipefail; get "$1" "$2" -o /dev/null -w '%{certs}' | openssl x509 -noout -pubkey); }
has_new_key() { local key; key=$(served_key "$1" "$2") && [ "$key" != "$3" ]; }
standing() { ask -k "https://127.0.0.1:15000/cert-status-by-serial/$1"; }
accounts() { grep -c 'accounts in memory' pebble.log; }
authority() {
  nsenter --net="$NETNS/manager1" env PEBBLE_VA_NOSLEEP=1 PEBBLE_VA_ALWAYS_VALID=1 PEBBLE_WFE_NONCEREJECT=0 \
    pebble -config pebble.json >>pebble.log 2>&1 8>&- 9<&- &
  pebble=$!
  soon ask -k https://127.0.0.1:15000/roots/0 -o public.pem
}
stop_authority() { kill $pebble; wait $pebble || true; pebble=; }
own() {
  openssl req -x509 -nodes -subj "/CN=$1" -newkey ec -pkeyopt ec_paramgen_curve:P-256 -addext "subjectAltName=$2" \
    -addext basicConstraints=CA:false -keyout "$1.key" -out "$1.crt" 2>/dev/null
}

own api IP:127.0.0.1
cat >pebble.json <<END
{"pebble": {"listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000",
  "certificate": "api.crt", "privateKey": "api.key", "httpPort": 80, "tlsPort": 443}}
END
authority
shoal cert config --directory https://127.0.0.1:14000/dir --directory-roots api.crt --skip-check
has 'are replaced' shoal cert rotate account sites local-root

own bought DNS:bought.example.com
cat bought.crt bought.key | shoal secret create --label shoal.certificate=true bought -
shoal svc create -d --name shop --route shop.example.com:8080 --route old.example.com:8080 --route shop.test:8080 \
  --route bought.example.com:8080 --no-resolve-image --stop-signal KILL \
  busybox sh -c 'echo hello >/tmp/index.html; exec httpd -f -p 8080 -h /tmp'
soon get public.pem shop.example.com
soon get public.pem old.example.com
shoal cert root >local.pem
get local.pem shop.test
shoal svc update -d --route-rm old.example.com shop
soon is unused cert old.example.com '{{.State}}'
# A manager that is removed now keeps all that this backup has.
shoal swarm backup --key-file key before

# The sites get new keys, and the old certificates are revoked, also one that no route needs.
public_key=$(served_key public.pem shop.example.com)
local_key=$(served_key local.pem shop.test)
serials=$(shoal cert inspect -f '{{.Issued.Serial}}' shop.example.com old.example.com)
# A renewal since the theft leaves the stolen certificate valid.
serial=$(cert shop.example.com '{{.Issued.Serial}}')
shoal cert renew shop.example.com
soon is false cert shop.example.com "{{eq .Issued.Serial \"$serial\"}}"
serials+=" $(cert shop.example.com '{{.Issued.Serial}}')"
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
has 'the key in the secret `bought` was not replaced' shoal cert rotate account sites
for serial in ${serials:?}; do has Revoked standing "$serial"; done
has Valid standing "$(cert shop.example.com '{{.Issued.Serial}}')"
has_new_key public.pem shop.example.com "$public_key"
soon has_new_key local.pem shop.test "$local_key"
get bought.crt bought.example.com
is 1 accounts

has 'must trust the new root' shoal cert rotate local-root
shoal cert root >new.pem
soon get new.pem shop.test
refused 'certificate' get local.pem shop.test

# The account's old key opens nothing: a cluster that has only that one must make another account.
shoal leave --force
shoal swarm restore --key-file key before
soon cert shop.example.com '{{.Issued.Serial}}'
serial=$(cert shop.example.com '{{.Issued.Serial}}')
soon shoal cert renew shop.example.com
# The cluster may have ordered a new one automatically, because the certificate is revoked. That order has then met the refusal.
is_renewed() {
  if (has 'the CA says' cert shop.example.com '{{.Problem}}'); then shoal cert renew shop.example.com; fi
  is false cert shop.example.com "{{eq .Issued.Serial \"$serial\"}}"
}
soon is_renewed
grep -q 'the CA says: JWS verification error' "$HOSTS/manager1/daemon.log"
is 2 accounts

# Nothing is reported as done while the CA is unreachable.
stop_authority
refused 'the key of the ACME account is not replaced' shoal cert rotate account
# This CA does not know the key, as if a thief had changed it first.
authority
has 'the next order creates a new account' shoal cert rotate account
refused 'the CA refuses to revoke an old certificate' shoal cert rotate sites
stop_authority
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
refused 'the old key of `shop.example.com` is still valid' shoal cert rotate sites
soon get public.pem shop.example.com
