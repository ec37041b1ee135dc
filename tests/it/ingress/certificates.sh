# shellcheck shell=bash
# Certificates that need no external CA: those of the local CA, and those in secrets.
. "${0%/*}/../harness/story.sh"

get() { nsenter --net="$NETNS/manager1" curl -fsS --noproxy '*' -m 10 --cacert "$1" --connect-to ::127.0.0.1: "https://$2"; }
# `own FILE DAYS KEY-OPTION…` makes a certificate for `*.shop.test`, and a bundle with its key.
own() {
  openssl req -x509 -nodes -subj "/CN=$1" -days "$2" "${@:3}" -addext 'subjectAltName=DNS:*.shop.test' -keyout "$1.key" -out "$1.crt" 2>/dev/null
  cat "$1.crt" "$1.key" >"$1.pem"
}

refused 'no local CA yet' shoal cert root
shoal svc create -d --name shop --route www.shop.test:8080 --route '*.apps.internal:8080' --route plain.test:8080,tls=off \
  --no-resolve-image --stop-signal KILL busybox sh -c 'echo hello >/tmp/index.html; exec httpd -f -p 8080 -h /tmp'
soon trust
soon get root.pem www.shop.test
get root.pem a.apps.internal
is '*.apps.internal valid local www.shop.test valid local' shoal cert ls --format '{{.Host}} {{.State}} {{.Source}}'
has 'DNS:localhost' openssl x509 -in root.pem -noout -ext nameConstraints

# A renewal gives a new certificate from the same root.
first=$(cert www.shop.test '{{.Issued.Serial}}')
shoal cert renew www.shop.test
soon is false cert www.shop.test "{{eq .Issued.Serial \"$first\"}}"
get root.pem www.shop.test

own one 30 -newkey ec -pkeyopt ec_paramgen_curve:P-256
own two 30 -newkey rsa:2048
offer() { shoal "$1" create --label shoal.certificate=true tls "$2"; }
cat one.crt two.key >mixed.pem
refused 'does not match its first certificate' offer secret mixed.pem
refused 'no private key' offer secret one.crt
refused 'in a secret' offer config one.pem
offer secret one.pem
soon get one.crt www.shop.test
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
refused 'comes from the secret `tls`' shoal cert renew www.shop.test
shoal secret update tls two.pem
soon get two.crt www.shop.test
shoal cert inspect www.shop.test >inspected
no_match PRIVATE inspected
shoal secret rm tls
soon get root.pem www.shop.test

refused 'not an https URL' shoal cert config --directory http://10.99.0.1/dir
refused 'does not exist' shoal cert config --binding id:missing
refused 'specify exactly one provider' shoal cert config --dns-server 10.99.0.1:53
printf c2VjcmV0 | shoal secret create binding -
shoal cert config --dns-server 10.99.0.1 --dns-key key:binding
has '"10.99.0.1:53"' shoal cert config
shoal cert config --binding id:binding --dns-server ''
refused 'needed for ordering' shoal secret rm binding

# Pruning takes a stack's former secrets, but not the provider's token.
echo word >word.txt
echo 'services: {idle: {image: busybox, deploy: {replicas: 0}, secrets: [token, other]}}
secrets: {token: {file: word.txt}, other: {file: word.txt}}' >full.yaml
shoal stack deploy --resolve-image never -c full.yaml keys
shoal cert config --dns-hetzner keys_token
echo 'services: {other: {image: busybox, deploy: {replicas: 0}}}' >bare.yaml
shoal stack deploy --resolve-image never --prune -c bare.yaml keys
soon is 'binding keys_token' sorted shoal secret ls --format '{{.Name}}'

shoal svc rm shop
soon is '' shoal cert ls -q
