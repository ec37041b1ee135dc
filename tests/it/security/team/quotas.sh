# shellcheck shell=bash
# A deployer and a viewer of `shop` take all that they can get, and the others go on working.
. "${0%/*}/lib.sh"

open_port
new_token dan --role deployer --stack 'shop*' --hostname shop.test >/dev/null
new_token vera --role viewer --stack shop >/dev/null
shoal stack allow 'shop*' --image busybox
dan() { as dan shoal "$@"; }

# `shop_file ROUTES` has so many routes, all with the same users.
shop_file() {
    cat <<END
secrets: {users: {file: ./users}}
services:
  web:
    image: busybox
    command: sh -c 'echo hello; exec httpd -f'
    stop_signal: SIGKILL
    x-routes:
END
    seq -f '      - shop.test/%g:80,basic-auth=shop_users' "$1"
}

# Each route carries its users to the nodes, whether the routes come last or the users.
shop_file 100 >compose.yaml
seq -f 'user%g:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=' 9500 >many
cp many users
refused 'bytes of network state' dan stack deploy -c compose.yaml shop
refused "too much to send" shoal stack deploy -c compose.yaml shop
head -n 1 many >users
dan stack deploy -c compose.yaml shop
refused 'bytes of network state' dan secret update shop_users many
refused "too much to send" shoal secret update shop_users many
refused '1001 tasks' as dan docker service scale -d shop_web=1001
refused 'more than an hour to stop' dan svc update -d --stop-grace-period 9h shop_web

# Files and bodies that are small, and would take gigabytes.
post() { api "$1" -H 'Content-Type: application/json' --data-binary "@$2"; }
as_edit() { python3 -c 'import json, sys; print(json.dumps({"File": sys.stdin.read(), "Follows": ""}))'; }
networks=$(seq -s, -f 'n%g' 6000)
as_edit >quadratic.json <<END
services:
  a: {image: busybox, networks: [$networks], links: [$(seq -s, -f '"b:x%g"' 6000)]}
  b: {image: busybox, networks: [$networks]}
END
has 'needs the role' as vera post /ui/stacks/shop-2 quadratic.json
# The loader's ten seconds of CPU time can take minutes beside other tests.
remote_seconds=280 has 'memory or time limit' as dan post /ui/stacks/shop-2 quadratic.json
as_edit >plain.json <<<'services: {idle: {image: busybox, deploy: {replicas: 0}}}'
has '"Version":1' as dan post /ui/stacks/shop-2 plain.json
python3 -c 'import json; print(json.dumps({"Services": [{}] * 50000}))' >empty.json
has 'only an admin can send' as dan post /shoal/v1/stacks/shop-3/deploy empty.json

# `hold NAME COUNT REQUEST` keeps so many requests of a token open.
hold() {
    background "$1" python3 "${0%/*}/quotas.py" "$port_address" "$team/ca.pem" "$(<"$team/$1/token")" "${@:2}"
    soon has holding cat "$1.log"
}
background_in=(nsenter --net="$NETNS/manager1")
hold dan 45 'POST /shoal/v1/tasks/shop_web/tunnel'
refused 'you have too many terminals' dan svc exec shop_web true
shoal svc exec shop_web true
hold vera 100 'GET /services/shop_web/logs?stdout=1&follow=1'
soon has 'you have too many log and event streams' as vera api '/services/shop_web/logs?stdout=1' -o -
rm vera.log
hold vera 30 'GET /shoal/v1/watch'
has '128 streams open' as vera api /shoal/v1/watch
has shop_web as vera shoal svc ls
has hello dan svc logs shop_web
kill "${started[@]}"
soon dan svc exec shop_web true

# A node whose netd hangs applies no change, and a release waits for it.
flagged() { shoal status --format '{{range .Conditions}}{{.Kind}} {{end}}' || true; }
netd=$(pgrep -f "netd --run-root $HOSTS/manager1/")
kill -STOP "$netd"
docker service create -d --name late --network shop_default --replicas 0 --no-resolve-image busybox
shop_file 1 >compose.yaml
dan stack deploy -c compose.yaml shop >release.log 2>&1 &
release=$!
soon has network_stale flagged
soon has 'is not applying network changes' cat release.log
kill -0 "$release"
kill -CONT "$netd"
wait "$release"
soon lacks network_stale flagged
