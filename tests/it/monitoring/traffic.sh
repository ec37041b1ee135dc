# shellcheck shell=bash
# The history of requests, and a service that is scaled to zero. The daemons take a sample every second.
# shellcheck disable=SC2016 # Single quotes hold plain backticks, and commands that are expanded later.
. "${0%/*}/../harness/story.sh"

# `get NODE PATH [OPTION…]` asks the proxy of that node, and prints the body and the status.
get() { nsenter --net="$NETNS/$1" curl -sS --noproxy '*' -m 5 -w ' %{http_code}' -H 'Host: shop.test' "${@:3}" "http://127.0.0.1$2"; }
# Prints the version, the requests, the 4xx and the 5xx of each row of the route `shop.test` that has a version.
rows() {
    shoal route traffic shop.test --format json | python3 -c 'import json, sys
for row in json.load(sys.stdin)["Series"]:
    if row["Route"] == "shop.test" and row["Version"]:
        print(row["Version"], *(row["Total"][name] for name in ("Requests", "ClientErrors", "Errors")))'
}
deploy() { shoal stack deploy -c shop.yaml shop; }

echo '<h1>Back soon</h1>' >closed.html
echo 'ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=' >users
cat >shop.yaml <<'END'
services:
  web:
    image: busybox
    command: [httpd, -f, -p, "80", -h, /etc]
    environment: {RELEASE: first}
    stop_signal: SIGKILL
    deploy: {update_config: {monitor: 100ms}}
    x-routes:
      - shop.test:80,tls=off,stopped-page=closed
      - {host: shop.test, path: /admin, port: 80, tls: off, basic_auth: staff, stopped_page: closed}
configs: {closed: {file: ./closed.html}}
secrets: {staff: {file: ./users}}
END
deploy
for node in manager1 manager2 manager3; do
    soon has 401 get $node /admin
    has 200 get $node /hostname
done
has 404 get manager1 /missing
# The second version leaves the service alone, and the rows have the numbers of the stack.
echo 'networks: {default: {labels: {note: new}}}' >>shop.yaml
deploy
sed -i s/first/second/ shop.yaml
deploy
has 200 get manager2 /hostname
soon is '1 4 1 0 3 1 0 0' rows
has '1 (25.0%)' shoal route traffic --service shop_web
refused 'no request of `other.test`' shoal route traffic other.test

# At zero replicas the page comes at once, but after the guards. Docker's client keeps the option.
docker service scale -d shop_web=0
soon is '<h1>Back soon</h1> 503' get manager1 /any/path
has 401 get manager1 /admin
is '<h1>Back soon</h1> 503' get manager1 /admin -u ann:secret
echo 'Back at noon' | shoal config update shop_closed -
soon is 'Back at noon 503' get manager1 /
head -c 70000 /dev/zero >large
refused 'the limit for a page is 65536' shoal config update shop_closed large
refused 'in use by route `shop.test`' shoal config rm shop_closed
refused 'config `missing` does not exist' shoal svc update -d --route-add a.test:80,stopped-page=missing shop_web

# The history outlasts the leader's reboot, and its node is named while it is away.
soon has '(proxy)' shoal route traffic shop.test
before=$(one_line "$(rows)")
old=$(leader)
for node in manager1 manager2 manager3; do [ $node = "$old" ] || use $node; done
host kill "$old"
soon has "requests handled by node \`$old\` are missing" shoal route traffic
host reboot "$old"
soon has "${before:0:7}" eval 'one_line "$(rows)"'
