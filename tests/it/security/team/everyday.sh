# shellcheck shell=bash
# shellcheck disable=SC2016 # Messages have backticks.
# A deployer and a viewer of `shop*` at their daily work, beside a stack that is not theirs.
. "${0%/*}/lib.sh"

cat >compose.yaml <<'END'
version: "3.8"
services:
  web:
    image: busybox
    command: sh -c 'echo started; exec httpd -f -h /data'
    stop_signal: SIGKILL
    environment: {KEY: hunter2, ROUND: "${ROUND:-1}"}
    secrets: [password]
    volumes: ["data:/data"]
    deploy:
      update_config: {monitor: 100ms}
      placement: {constraints: [node.role == worker]}
volumes: {data: {x-one-writer: false}}
secrets:
  password: {file: ./password}
END
echo sesame >password
shoal stack deploy -d -c compose.yaml bank
open_port
is 'STACKS KIND NAME DETAIL shop* image busybox' shoal stack allow 'shop*' --image busybox
is 'STACKS KIND NAME DETAIL blog image busybox' shoal stack allow blog --image busybox
has 'blog: no exceptions' shoal stack disallow blog --image busybox
invite dan --role deployer --stack 'shop*' --hostname shop.test
invite vera --role viewer --stack 'shop*'
# `unrefused NAME COMMAND…` works like `as`. A command that succeeds must have left no refusal in the audit log.
unrefused() {
    local last=(shoal audit -n 1 --user "$1" --outcome refused --format '{{.ID}} {{.Action}}') before after
    before=$("${last[@]}")
    as "$@" || return
    after=$("${last[@]}")
    [ "$after" = "$before" ] || { echo "$* has left the refusal $after" >&2; return 1; }
}
dan() { unrefused dan shoal "$@"; }
vera() { unrefused vera shoal "$@"; }
forward() { remote sh -c 'echo $$ >forward.pid; exec "$0" svc port-forward shop_web 18080:80' "$SHOAL"; }

has shop_web dan stack deploy --plan -c compose.yaml shop
dan stack deploy -c compose.yaml shop
ROUND=2 dan stack deploy -c compose.yaml shop
dan stack rollback --include web shop
has ROUND=1 dan svc exec shop_web env
is dan eval "dan stack history shop --format '{{.Author}}' | sort -u"
soon is dan eval "shoal events --since 1h --until 0s -f event=exec_start --format '{{.Actor.Attributes.author}}' | sort -u"
refused "needs the role \`admin\`" dan svc exec --privileged shop_web true
dan svc cp password shop_web:/data/index.html
dan svc cp shop_web:/data/index.html fetched
is sesame cat fetched
is sesame dan svc run --volumes none shop_web cat /run/secrets/password
as dan forward & forwarding=$!
soon is sesame page manager1 18080
kill "$(cat forward.pid)"
wait $forwarding || true
refused 'shoal svc run-now shop_web' dan svc run shop_web
dan svc scale shop_web=2
dan svc update --route-add shop.test:80 shop_web
echo more | dan secret create --label com.docker.stack.namespace=shop shop_more -
has hunter2 dan svc inspect shop_web

# The suggested fix for one preview differs from the fix for all previews.
printf 'services:\n  web:\n    x-routes: ["pr-1.preview.test:80"]\n' >preview.yaml
refused "name with 'shop*'" dan stack deploy --plan --expires 1h -c compose.yaml -c preview.yaml shop-pr-1
dan stack deploy --plan -c compose.yaml -c preview.yaml shop-2 >lasting.out 2>&1 && exit 1
has '--hostname pr-1.preview.test' cat lasting.out
lacks 'all previews' cat lasting.out

# `shows TEXT COMMAND…`: both see the text and nothing of the other stack, and the viewer sees no environment.
shows() {
    local user
    for user in dan vera; do
        "$user" "${@:2}" >"$user.out" 2>&1 || { cat "$user.out" >&2; return 1; }
        has "$1" cat "$user.out"
        lacks bank cat "$user.out"
    done
    lacks hunter2 cat vera.out
}
shows 'Services:  1 of 1' status
shows shop_web svc ls
shows worker1 svc ps shop_web
shows shop_web svc inspect shop_web
shows shop_web inspect shop_web
shows started svc logs shop_web
shows '' svc explain shop_web
shows '' svc history shop_web
shows shop stack ls
shows shop_web.1 stack ps shop
shows '' stack history shop
shows started stack logs shop
shows shop_data volume ls
shows shop_data volume inspect shop_data
shows shop_more secret ls
shows shop_default network ls
shows shop.test route ls
shoal cert config --directory https://127.0.0.1:1/directory --skip-check
shoal svc update -d --route-add shop.example.com:80 shop_web
for list in cert route; do
    soon has 127.0.0.1:1 shoal $list ls
    has 'only an admin can see the reason' dan $list ls
    lacks 127.0.0.1:1 dan $list ls
done
has 127.0.0.1:1 shoal svc explain shop_web
has 'ask one to run' dan svc explain shop_web
lacks 127.0.0.1:1 dan svc explain shop_web
shoal svc update -d --route-rm shop.example.com shop_web
shows worker1 node ls
shows shop_web events --since 1h --until 0s
shows shop_web events --stack shop --since 1h --until 0s
shows shop_web top --no-stream
soon shows shop_web usage --stack shop

# A refusal names the stack, or else the command that the caller can use.
for words in 'svc exec shop_web true' 'svc scale shop_web=1' 'stack diff shop' 'stack build-log shop' 'stack rollback shop' \
    'stack deploy --plan -c compose.yaml shop' 'secret rm shop_more' 'volume rm --cluster shop_data' \
    'network create -d overlay --label com.docker.stack.namespace=shop shop_other'; do
    # shellcheck disable=SC2086 # Several words.
    refused '--role deployer --stack shop`' vera $words
done
for name in bank_web nothing "$(docker service inspect -f '{{.ID}}' bank_web)"; do
    has '--stack STACK' as vera api "/services/$name" -X DELETE
done
refused 'not found' dan svc exec bank_web true
for words in 'logs web' 'logs web.1' 'ps web' 'inspect web' 'exec web true' 'run web true' 'scale web=1' 'update --force web' 'rm web' \
    'explain web' 'history web' 'rollback web' 'cp web:/etc/hosts hosts'; do
    # shellcheck disable=SC2086 # Several words.
    refused 'did you mean `shop_web`?' dan svc $words
done
refused 'did you mean `bank_web` or `shop_web`?' shoal svc logs web
shoal logs shop_web
refused 'did you mean `shop_data`?' dan volume backup data
refused 'denied: use `shoal stack ps`' dan ps
refused 'denied: use `shoal stack ps`' as dan docker ps
vera logs shop_web
refused 'no service `bank_web`' vera logs bank_web
refused 'denied: use `shoal svc logs`' vera container logs shop_web
refused '`shoal svc exec`' dan exec shop_web id

# Events that are followed: the one of the other stack comes first, so it would be there by the time of the second.
vera events --since 1h >followed & following=$!
soon has shop_web cat followed
shoal svc update -d --label-add seen=1 bank_web
dan secret rm shop_more
soon has 'Secret shop_more was removed' cat followed
lacks bank cat followed
shoal user rm vera
wait $following || true

# The removal of a token names the deployment that it leaves unfinished.
cat >waiting.yaml <<'END'
services:
  migrate: {image: busybox, command: sleep 600, stop_signal: SIGKILL, deploy: {mode: replicated-job}}
  web: {image: busybox, depends_on: {migrate: {condition: service_completed_successfully}}}
END
new_token ci --role deployer --stack 'shop*' >/dev/null
as ci shoal stack deploy -d -c waiting.yaml shop3
has 'a deployment of stack `shop3` by `ci` has not ended' shoal token rm ci
shoal stack rm shop3

# Docker's client.
invite vic --role viewer --stack 'shop*'
unrefused dan docker stack deploy -c compose.yaml shop2
as dan docker stack deploy --resolve-image never -c compose.yaml shop2
for user in dan vic; do
    is 'shop shop2' sorted as $user docker stack ls --format '{{.Name}}'
    is 'shop2_web shop_web' sorted as $user docker service ls --format '{{.Name}}'
    has worker1 as $user docker stack ps shop
    has started as $user docker service logs shop_web
    has 'Is Manager: true' as $user docker info
done
refused 'shoal user grant' as vic docker stack rm shop2
unrefused dan docker stack rm shop2
has 'Nothing found' as dan docker stack rm bank
dan stack rm shop
is bank docker stack ls --format '{{.Name}}'
