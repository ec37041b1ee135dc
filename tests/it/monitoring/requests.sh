# shellcheck shell=bash
# Failed requests: their reasons, the way to their logs, and who sees their paths.
# shellcheck disable=SC2016 # Single quotes hold plain backticks.
. "${0%/*}/../security/team/lib.sh"

visit() { remote curl -sS --noproxy '*' -m 60 -H 'Host: shop.test' "${@:2}" "http://127.0.0.1$1"; }
# `break_by PATH` prints the id on the error page. The proxy sends a POST only once.
break_by() { soon is fine visit / && visit "$1" -X POST | sed -n 's/.*Request id: \([0-9a-z-]*\).*/\1/p' | grep .; }
# `log_of ID` runs the command that `shoal requests` prints for that request.
log_of() { eval "$(shoal requests --id "$1" | sed -n 's/^Log: *//p')"; }

in_project shop
cat >serve <<'END'
read -r _ path _ || exit
while read -r line && [ ${#line} -gt 1 ]; do :; done
echo "asked for $path" >/proc/1/fd/1
status=200
case $path in
    /exit) kill -USR1 1; sleep 600 ;;
    /grow) kill -USR2 1; sleep 600 ;;
    /child) exec tail /dev/zero ;;
    /reset/*) status=500 ;;
esac
printf 'HTTP/1.0 %s -\r\nContent-Length: 4\r\n\r\nfine' $status
END
cat >compose.yaml <<'END'
services:
  web:
    image: busybox
    command: [sh, -c, 'echo began $$RELEASE; trap "exit 3" USR1; trap "exec tail /dev/zero" USR2; nc -ll -p 80 -e sh /serve & wait']
    environment: {RELEASE: first}
    configs: [serve]
    restart: always
    stop_signal: SIGKILL
    deploy:
      placement: {constraints: [node.role == worker]}
      resources: {limits: {memory: 24M}}
      update_config: {monitor: 100ms}
    x-routes: ["shop.test:80,tls=off"]
configs: {serve: {file: ./serve}}
END
docker swarm update --task-history-limit 0
shoal deploy
has 'No failed or very slow request' shoal requests --status 500
task=$(docker service ps -q --no-trunc shop_web)

crash=$(break_by /exit)
soon has 'crashed with exit code 3' shoal requests --id "$crash"
kill=$(break_by /grow)
soon has 'was killed for lack of memory' shoal requests --id "$kill"

# The reasons and the log outlast the task's place in the store, and a restart of the daemon.
sed -i s/first/second/ compose.yaml
shoal deploy
soon lacks "$task" docker service ps -q --no-trunc shop_web
soon is 1 lines on worker1 docker ps -aq
host restart manager1
soon has 'was killed for lack of memory' shoal requests --id "$kill"
has 'Release: 1 Task: shop_web.1' one_line "$(shoal requests --id "$crash")"
soon has 'asked for /exit' log_of "$crash"
lacks 'began second' shoal svc logs --task "${task:0:12}" web

# Paths are grouped without their ids and their queries.
soon is fine visit /
visit '/reset/1234?token=hush'
visit /reset/5678
soon has '"Path":"/reset/*","Status":500' shoal requests web --format json
has ' 2 GET shop.test/reset/* 500' one_line "$(shoal requests --status 500)"
lacks hush shoal requests --format json
has /reset/1234 shoal requests --path /reset
lacks /reset shoal requests --until 1h

child=$(break_by /child)
soon has 'had a process killed for lack of memory' shoal requests --id "$child"

# A viewer gets the reasons without the paths, and the deployer of another stack gets nothing.
open_port
new_token dan --role deployer --stack shop
new_token vera --role viewer --stack shop
new_token otto --role deployer --stack blog
has /reset/1234 as dan shoal requests --path /reset
has 'exit code 3' as vera shoal requests
lacks /reset as vera shoal requests --format json
refused 'deployers and admins' as vera shoal requests --path /reset
refused 'not found' as otto shoal requests --id "$crash"

# A dead node is named, and the managers still know how its tasks ended.
host kill worker1
soon is_down worker1
has 'Request id' visit /late
soon has 'on a node that went down' shoal requests --path /late
has 'requests handled by node `worker1` are missing' shoal requests
has 'killed for lack of memory' shoal requests --id "$kill"

# A new service with the old name inherits no record.
docker service rm shop_web
soon create shop_web --replicas 0 -l com.docker.stack.namespace=shop busybox true
refused 'not found' as dan shoal requests --id "$crash"
has shop.test/exit shoal requests --id "$crash"

# `hide-paths` erases the paths that the route has on the disk already.
records=$HOSTS/manager1/data/history/failed-requests
shoal svc update -d --route-add shop.test:80,tls=off shop_web
soon has 503 visit /hush -m 5 -w '%{http_code}'
soon grep -rq /hush "$records"
shoal svc update -d --route-add shop.test:80,tls=off,hide-paths shop_web
soon no_match -r /hush "$records"
