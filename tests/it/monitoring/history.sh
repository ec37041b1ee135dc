# shellcheck shell=bash
# Events of all nodes with their authors, and the logs of tasks that are gone. Two managers and a worker.
. "$(dirname "$0")/../harness/story.sh"
events() { shoal events --since 24h --until 0s "$@"; }
who='{{.Action}} {{index .Actor.Attributes "author"}} {{index .Actor.Attributes "node"}}'
logs() { shoal svc logs --raw "$@" web; }

use manager2
"$SHOAL" --host "$DOCKER_HOST" events --since 1h -f type=container -f type=service --format "$who" >followed 2>warnings 8>&- 9<&- &
follower=$!

# The first seven containers crash. A task keeps only the last five of them.
use manager1
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
program='echo >>/gate/runs; n=$(wc -l </gate/runs); echo run $n; echo bye $n; [ $n -gt 7 ] || exit $n; exec httpd -f -p 80'
shoal svc create -d --name web --no-resolve-image --stop-signal KILL --restart-delay 10ms --constraint node.hostname==worker1 \
    -l com.docker.stack.namespace=shop -e KEY=hunter2 --mount "type=bind,source=$PWD,target=/gate" busybox sh -c "$program"
soon is "$(echo run\ {1..8})" logs --grep '^run'
soon is 'bye 7 bye 8' logs --grep '(?i)BYE' --tail 2
has 'bye 5' docker service logs --tail 1 web
has 'web.1@worker1    | bye 1' shoal stack logs --grep 'bye 1$' shop
refused 'invalid pattern' logs --grep '('

shoal svc exec web echo hunter2
shoal svc cp web:/etc/passwd passwd
"$SHOAL" --host "$DOCKER_HOST" svc port-forward web 0:80 >forwarding 2>&1 8>&- 9<&- &
soon grep -o '127.0.0.1:[0-9]*' forwarding
curl -s --noproxy '*' -m 10 "$(grep -o -m1 '127.0.0.1:[0-9]*' forwarding | head -n 1)"
kill $!
on worker1 docker run --name once busybox true
on worker1 docker rm once

# The files outlive the daemon, and a follower goes on without a gap or a repeat.
host restart worker1
on worker1 docker create --name later busybox true
use manager2
reached='exec_start: echo root@manager1 worker1 archive-path root@manager1 worker1 port-forward root@manager1 worker1'
soon is "$reached" events --service web -f event=exec_start -f event=archive-path -f event=port-forward --format "$who"
is 'create root@worker1 worker1 start root@worker1 worker1 die worker1 destroy root@worker1 worker1' \
    events -f container=once -f event=create -f event=start -f event=die -f event=destroy --format "$who"
is 'create root@manager1' events --stack shop -f type=service --format "$who"
has crashed events --node worker1 -f type=task --format '{{.Action}}'
is '' events --node manager1 -f type=container
has 'Service web was created. (by root@manager1)' events --important
is '' events --important -f event=exec_start -f event=assigned
is 'start start' events --node worker1 -f type=daemon --format '{{.Status}}'
events -f type=container -f type=service --format "$who" | sort >told
soon eval 'sort followed | cmp - told'
kill $follower

# Docker's route keeps its scope, and reaches the files.
is 'exec_start: echo' on worker1 docker events --since 24h --until "$(this_moment)" -f event=exec_start --format '{{.Action}}'
is '' docker events --since 24h --until "$(this_moment)" -f type=container -f type=task
grep -rq exec_start "$HOSTS/worker1/data/history"
no_match -r hunter2 "$HOSTS"/*/data/history

# A tail counts all containers together. That of a range counts back from its end, and not from the end of the log.
"$SHOAL" --host "$DOCKER_HOST" svc logs -f --raw --tail 3 web >last 8>&- 9<&- &
follower=$!
soon is 'bye 7 run 8 bye 8' cat last
before=$(this_moment)
shoal svc exec web sh -c 'echo later >/proc/1/fd/1'
soon is 'bye 7 run 8 bye 8 later' cat last
kill $follower
has 'bye 8' curl -fsS --unix-socket "${DOCKER_HOST#unix://}" "http://shoal/shoal/v1/services/web/logs?tail=1&until=$before"

# The managers forget the task, and its node still has the lines.
shoal svc scale -d web=0
soon is '' shoal svc ps -q web
soon is "$(echo run\ {1..8})" logs --grep '^run'
is 'bye 7 run 8 bye 8 later' logs --tail 4
