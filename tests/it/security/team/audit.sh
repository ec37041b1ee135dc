# shellcheck shell=bash
# The audit log: every kind of record, no payload, floods, a crash, receivers with outages, a former manager and a full disk.
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
. "${0%/*}/lib.sh"

trap 'failed=$?; trap - ERR; set +e; [ $failed = 0 ] || { shoal audit -n 25; shoal audit status; tail -n 5 servers.log; } >&2
    kill ${started[*]} 2>/dev/null; exit $failed' EXIT
background_in=(nsenter --net="$NETNS/manager1")
touch servers.log
journals=$HOSTS/manager1/data/audit
# `told FLAG…` prints the matching records. Whether a request takes long enough for `begun` depends on the machine.
told() { shoal audit -n 10000 --format '{{if ne .Outcome "begun"}}{{or .User "-"}} {{.Action}} {{or .Object "-"}} {{.Outcome}}{{end}}' "$@"; }
field() { shoal audit -n 1 --format "$@"; }
# One command opens several tunnels.
distinct() { (set -o pipefail; told "$@" | grep . | uniq); }

# A cluster without users records nothing, and has no file for it.
docker network create early
is '' told
has 'once the cluster has users' shoal audit status
test ! -e "$journals"
refused 'not a swarm manager' on worker1 shoal audit

open_port
shoal stack allow 'shop*' --image busybox
invite anna --role deployer --stack 'shop*'
token=$(new_token ci --role deployer --stack shop)
new_token watcher --role viewer --stack shop
is 'root open access port - ok' told --action 'access port'
is 'root invite user anna ok' told --object anna
is 'anna log in by invitation - ok' told --kind login
is 'root create token ci ok' told --object ci --kind secret

# The receivers get what has happened before they were added, too.
cp "$(command -v rsyslogd)" collector
cat >rsyslog.conf <<END
module(load="imtcp") input(type="imtcp" address="127.0.0.1" port="514")
template(name="line" type="string" string="%pri-text% %hostname% %app-name% %msg%\n")
action(type="omfile" file="$PWD/syslog" template="line")
END
collect() { background servers ./collector -n -iNONE -f "$PWD/rsyslog.conf"; collector=$!; }
collect
background servers python3 "${0%/*}/../../harness/alert_receiver.py"
shoal audit send tcp://127.0.0.1:514
shoal audit send - <<<"http://me:marker-of-url@${port_address%:*}:9000/hook/marker-of-path" >hook.key
refused 'exists already' shoal audit send udp://127.0.0.1
refused 'expected https://' shoal audit send ftp://127.0.0.1

# Each marker is where a password could be.
cat >shop.yaml <<END
services:
  web:
    image: busybox
    command: httpd -f -p 80 -r marker-of-command
    stop_signal: SIGKILL
    environment: {KEY: marker-of-environment}
    deploy: {placement: {constraints: [node.role == worker]}, update_config: {monitor: 100ms}}
END
as anna shoal stack deploy -c shop.yaml shop
has 'anna deploy stack shop ok' told --stack shop
is 'deployer port manager1 shop' field '{{.Role}} {{.Via}} {{.Manager}} {{.Stack}}' --action 'deploy stack'
is "${port_address%:*}" field '{{.Address}}' --user anna
has "$(field '{{.Credential}}' --user anna)" curl -fsS --unix-socket "$HOSTS/manager1/run/shoal.sock" http://shoal/shoal/v1/users/anna

# An object has its name, whether the request has it in the body or names only an id.
secret=$(echo marker-of-secret | as ci docker secret create -l com.docker.stack.namespace=shop shop_key -)
as ci docker secret rm "$secret"
is 'ci create secret shop_key ok ci remove secret shop_key ok' told --user ci
as ci docker service update -d --no-resolve-image --label-add a=marker-of-label shop_web
is 'shop_web shop' field '{{.Object}} {{.Stack}}' --action 'update service'

# What happens in a tunnel is told apart, and the node holds a tunnel to the purpose that was recorded.
as anna shoal svc exec -e KEY=marker-of-exec shop_web echo marker-of-argument
echo marker-of-content >marker-of-file
as anna shoal svc cp marker-of-file shop_web:/marker-of-file
as anna shoal svc cp shop_web:/marker-of-file back
as anna shoal svc run shop_web echo marker-of-one-off
# curl speaks no tunnel, and gives up after the upgrade.
as anna api '/shoal/v1/tasks/shop_web/tunnel?port=80' -X POST -H 'Connection: Upgrade' -H 'Upgrade: tcp' -m 1 2>/dev/null || true
is 'anna exec shop_web.1 ok anna attach shop_web.run ok' distinct --kind terminal
is 'anna copy in shop_web.1 ok anna copy out shop_web.1 ok' distinct --kind copy
refused admin as anna shoal svc exec --privileged shop_web true
soon is 'exec shop_web.1 refused by the node' field '{{.Action}} {{.Object}} {{.Outcome}} {{.Reason}}' --kind terminal
# No refusal hides behind another answer, or behind another version of HTTP.
archive="/containers/$(as anna api /shoal/v1/tasks/shop_web | python3 -c 'import json, sys; print(json.load(sys.stdin)["ContainerID"])')/archive?path=/etc"
in_tunnel() { remote python3 "${0%/*}/tunnel.py" "$port_address" "$team/ca.pem" "$token" shop_web "$@"; }
is 200 in_tunnel "HEAD $archive HTTP/1.1" "PUT $archive HTTP/1.1"
is 200 in_tunnel "HEAD $archive HTTP/1.0"$'\r\nConnection: keep-alive' "PUT $archive HTTP/1.1"
is 403 in_tunnel "PUT $archive HTTP/1.0"
is 403 in_tunnel "HEAD $archive HTTP/1.1"$'\r\nExpect: 100-continue'
soon is 'ci copy out shop_web.1 refused ci copy out shop_web.1 refused' told --user ci --outcome refused --action 'copy out'
is 'anna forward port shop_web.1:80 ok' told --kind tunnel --object shop_web

# Root's own containers, secrets that are handed out, and a stream that fails after its status 200.
plain=$(docker run -d --name plain --stop-signal KILL -e KEY=marker-of-run busybox sleep 600)
docker exec "$plain" true marker-of-local-exec
docker cp "$plain:/etc/hosts" hosts
is 'root create container plain ok root start container plain ok root exec plain ok root copy out plain ok' told --object plain
is 'admin socket' field '{{.Role}} {{.Via}}' --object plain
join_token=$(docker swarm join-token -q manager)
has 'root read join tokens - ok' told --kind secret
mkdir context
printf 'FROM busybox\nRUN false marker-of-build\n' >context/Dockerfile
refused marker-of-build shoal build -t broken context
soon is 'root build image broken:latest failed' told --action 'build image'

# Refusals, and errors whose texts quote the request.
refused deployer as watcher shoal svc rm shop_web
refused admin as anna shoal audit
refused marker-of-bind as ci docker service create -d --no-resolve-image --name shop_bad \
    -l com.docker.stack.namespace=shop --mount type=bind,src=/marker-of-bind,dst=/x busybox
is 404 as ci status_of '/services/vault_db?marker-of-query=marker-of-value' -X DELETE
is 401 status_of /info -H 'Authorization: Bearer marker-of-token'
has 'watcher remove service shop_web refused' told --outcome refused
# A refusal has the object's name and stack, whatever the client has sent for it.
last_refusal() { field '{{.Action}} {{.Object}} {{.Stack}}' --outcome refused --user watcher; }
refused deployer as watcher docker service scale -d shop_web=2
is 'update service shop_web shop' last_refusal
refused deployer as watcher docker network create -d overlay --label com.docker.stack.namespace=shop shop_more
is 'create network shop_more shop' last_refusal
is 403 as watcher status_of "/networks/$(docker network inspect -f '{{printf "%.9s" .Id}}' shop_default)" -X DELETE
is 'remove network shop_default shop' last_refusal
is 403 as watcher status_of "/shoal/v1/tasks/$(docker service ps -q --no-trunc shop_web | head -n 1)/tunnel" -X POST
is 'enter task shop_web.1 shop' last_refusal
is 403 as watcher status_of "/nodes/$(docker node inspect -f '{{.ID}}' worker1)" -X DELETE
is 'remove node worker1' field '{{.Action}} {{.Object}}' --user watcher
is 403 as watcher status_of "/containers/$plain/kill" -X POST
is 'kill container plain' field '{{.Action}} {{.Object}}' --user watcher
has 'anna read audit - refused' told --outcome refused
is 'ci create service shop_bad refused' told --object shop_bad
is 'ci failed not_found' field '{{.User}} {{.Outcome}} {{.Reason}}' --stack vault
is 'authenticate refused unknown credential' field '{{.Action}} {{.Outcome}} {{.Reason}}' --kind login
new_token short --role viewer --stack shop --expires 2s
soon is 401 as short status_of /info
credential=$(field '{{.Credential}}' --user short --kind login)
shoal token rm short
is 401 as short status_of /info
is "$credential unknown credential" field '{{.Credential}} {{.Reason}}' --kind login
test "${#credential}" -gt 20
create bank_db --replicas 0 -l com.docker.stack.namespace=bank busybox true
refused 'not found' as anna shoal svc exec bank_db true
is 'anna bank_db refused hidden object' field '{{.User}} {{.Object}} {{.Outcome}} {{.Reason}}' --stack bank
is 404 as anna status_of "/services/$(docker service inspect -f '{{.ID}}' bank_db)" -X DELETE
is 'remove service bank_db hidden object' field '{{.Action}} {{.Object}} {{.Reason}}' --stack bank
as anna shoal volume restore shop_data --as shop_copy 2>/dev/null || true
is 'anna shop_data as shop_copy' field '{{.User}} {{.Object}}' --object shop_data
api /shoal/v1/login/link -H 'Content-Type: application/json' -d '{"Code": "marker-of-code"}'
is 'log in by link refused' field '{{.Action}} {{.Outcome}}' --kind login
is 404 as ci status_of '/services/a%0A%1B%5B2Jb' -X DELETE
is 'a �[2Jb' field '{{.Object}}' --user ci

# A follower sees new records. Stopping is recorded, and so are changes of users while it lasts.
background servers "$SHOAL" --host "$DOCKER_HOST" audit --follow --kind log
shoal audit stop
docker network create unseen
shoal token rm watcher
shoal audit start
soon grep -q 'root .* start recording .* ok' servers.log
is '' told --object unseen
has 'root remove token watcher ok' told --object watcher
has 'root stop recording - ok root start recording - ok' eval 'one_line "$(told --kind log)"'

# From here on both receivers are away.
delivered() { is 'false false' shoal audit status --format '{{range .Managers}}{{range .Deliveries}}{{.Behind}} {{end}}{{end}}'; }
soon delivered
soon grep -q '^authpriv.warning manager1 shoal-audit .*"Object":"shop_bad"' syslog
kill "$collector"
wait "$collector" || true
echo 503 >hook.status

# Floods of permitted writes, of refusals and of unauthenticated clients leave a summary, and at most their budget, beside other records.
as ci api '/shoal/v1/one-offs/flood-[1-2300]' -X DELETE &
flood=$!
as ci api '/swarm/unlockkey?[1-600]'
api '/info?[1-50]' -H 'Authorization: Bearer wrong'
wait $flood
as anna shoal svc exec shop_web true
kept() { cat "$journals/$1"/*.jsonl | grep -c "$2"; }
is 2300 lines eval 'told --user ci --action "remove one-off" | grep flood- | sort -u'
test "$(kept actions flood-)" -lt 2010
test "$(kept excess flood-)" -ge 295
test "$(kept refusals 'read unlock key')" -le 205
test "$(kept strangers authenticate)" -le 23
refusals() { shoal audit -n 10000 --format '{{or .Count 1}}' "$@" | awk '{ sum += $1 } END { print sum }'; }
is 600 refusals --action 'read unlock key'
has 'times: kept as excess' shoal audit --user ci --action 'remove one-off'
has '"action":"exec","outcome":"ok","user":"anna"' eval 'cat "$journals"/actions/*.jsonl | tail -n 5'

# A request that a crash cuts off has its record, and so has all before it.
docker run -d --name stubborn busybox sleep 600
docker stop -t 80 stubborn 2>/dev/null &
soon is 'stop container begun' field '{{.Action}} {{.Outcome}}' --object stubborn
begun=$(field '{{.ID}}' --object stubborn)
soon has 'failing since' shoal audit status
host crash manager1
soon is "unknown daemon ended $begun" field '{{.Outcome}} {{.Reason}} {{.BegunID}}' --object stubborn
has 'anna deploy stack shop ok' told --stack shop
docker rm -f stubborn plain

# The receivers come back, and get every record. What they had before the crash does not come again.
collect
rm hook.status
ids() { grep -o '"ID":"[^"]*"' | sort -u; }
has_all() { shoal audit --since 24h --format json | ids >all; is '' comm -23 all <(grep "$1" "$2" | ids); }
soon has_all shoal-audit syslog
soon has_all '^POST msg_[^ ]* 200 Basic ' hook.log
test "$(wc -l <all)" -gt 2500
is 1 grep -c '"Action":"create secret"' syslog
shoal audit unsend syslog
soon grep -q '"Action":"remove audit receiver"' syslog

shoal audit --since 24h --format json >shown
shoal audit status --format json >>shown
no_match -r -e marker-of -e "$token" -e "$join_token" -e "$(<hook.key)" shown syslog hook.log "$journals"
is 700 stat -c %a "$journals"

# A full disk stops nothing and is told, and the records wait for it.
inside manager1 sh -ec "mount -t tmpfs -o size=1m tmpfs $journals; cat /dev/zero >$journals/ballast || true" 2>/dev/null
host restart manager1
soon docker network create cramped
soon has "can't write its records: No space left" shoal audit status
soon has '`manager1` can'\''t write audit records' eval 'shoal status || true'
inside manager1 rm "$journals/ballast"
soon has 'root create network cramped ok' told
soon lacks "can't write" shoal audit status

# A former manager still has its records, and one that does not answer is named.
docker node promote worker1
soon on worker1 docker node ls
soon on worker1 docker network create elsewhere
soon has 'worker1' shoal audit status --format '{{range .Managers}}{{if .Deliveries}}{{.Name}}{{end}}{{end}}'
soon grep -q '"Manager":"worker1".*"Object":"elsewhere"' hook.log
docker node demote worker1
soon refused 'not a swarm manager' on worker1 docker node ls
soon is 'worker1 create network' field '{{.Manager}} {{.Action}}' --object elsewhere
host kill worker1
refused 'the audit records of `worker1` are missing' shoal audit

# A restore brings back users who were removed, and is recorded although it begins on a machine without a cluster.
shoal swarm backup --key-file backup.key cluster.bak
shoal swarm restore --dry-run --key-file backup.key cluster.bak
docker swarm leave --force
shoal swarm restore --key-file backup.key cluster.bak
restores() { told --action 'restore' 2>/dev/null | grep cluster || true; }
soon is 'root plan restore of cluster - ok root restore cluster - ok' restores
