# shellcheck shell=bash
# `svc run`. The arguments name the parts to run.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded in a task.
. "${0%/*}/../harness/story.sh"

run() { shoal svc run "$@"; }
code() { local code=0; "$@" >&2 || code=$?; echo $code; }
runs() { on worker1 docker ps -qf name=.run.; }
is_clean() { is '' on worker1 docker ps -aqf name=.run. && lacks .run shoal node ps worker1; }
# `begin ARGUMENT…` starts a command that goes on, and sets `client` to the id of its process.
begin() {
    rm -f begun
    "$SHOAL" --host "$DOCKER_HOST" svc run "$@" sh -c 'echo begun; exec sleep 120' <"${input:-/dev/null}" >begun 2>&1 8>&- 9<&- &
    client=$!
    soon is begun cat begun
}
on_worker() { create "$1" --constraint node.role==worker --update-monitor 100ms "${@:2}"; }

streams() {
    echo tiger-lily | docker secret create pw -
    on_worker app --replicas 0 -e COLOUR=red -l shoal.secret-env=PW=pw --secret pw --health-cmd false --health-interval 10ms \
        --health-retries 1 busybox false
    is 'red tiger-lily tiger-lily' run app sh -c 'sleep 0.3; echo $COLOUR $PW; cat /run/secrets/pw'
    soon is_clean
    is '{{x}} other 7 /tmp' run -e 'COLOUR={{x}}' -e PW=other -u 7 -w /tmp app sh -c 'echo $COLOUR $PW $(id -u) $PWD'
    is 'a b' run --rm --entrypoint 'echo a' app b
    is 42 code run app sh -c 'exit 42 # private-word'
    is 127 code run app no-such-program
    is 125 code run no-such-service true
    head -c 3000000 /dev/urandom >sent
    run app cat <sent >received
    cmp sent received
    python3 "${0%/*}/terminal.py" "$SHOAL" --host "$DOCKER_HOST" svc run app sh 8>&- 9<&-
    soon is_clean
    shoal events --since 1h --until "$(this_moment)" --service app --format json >told
    grep '"run"' told | grep -q root@manager1
    no_match -e private-word -e tiger-lily told
    no_match -rl -D skip -e tiger-lily "$HOSTS/worker1"/{data,daemon.log}
}

traffic() {
    docker network create -d overlay inner
    on_worker web --network inner --hostname front --endpoint-mode dnsrr --replicas-max-per-node 1 \
        busybox sh -c 'echo served >index.html; httpd -f'
    soon is '1/1 (max 1 per node)' replicas web
    soon is served run web wget -qO- web
    begin web
    has web.run shoal svc ps web
    lacks web.run docker service ps web
    is '1/1 (max 1 per node)' replicas web
    local own name
    own=$(on worker1 docker exec "$(runs)" hostname -i)
    for name in web tasks.web 1.web web.1 front; do
        has 'Address' shoal svc exec web nslookup -type=a "$name."
        lacks "$(one_line "$own")" shoal svc exec web nslookup -type=a "$name."
    done
    shoal svc update --env-add V=2 web
    is 1 lines runs
    shoal status
    docker service rm web
    ended_with 137
    soon is_clean
}

volumes() {
    on_worker db --mount src=data,dst=/data busybox sh -c 'echo rows >/data/table; exec sleep 600'
    soon is rows shoal svc exec db cat /data/table
    refused '--volumes read-only' run db true
    is rows run --volumes read-only db cat /data/table
    refused 'Read-only' run --volumes read-only db touch /data/new
    run --volumes none db test ! -e /data/table
    run --volumes shared db touch /data/new
    shoal svc scale db=0
    is 'new table' run db ls /data
    begin db
    docker service scale -d db=1
    soon has '`db.run` is writing volume `data`' shoal svc explain db
    kill -9 "$client"
    soon is 1/1 replicas db
}

ends() {
    on_worker idle --replicas 0 busybox true
    begin idle
    kill -TERM "$client"
    ended_with 143
    # The program takes none of its input, so all buffers on the way are full.
    input=/dev/zero begin idle
    kill -9 "$client"
    soon is_clean
    begin idle
    host crash worker1
    ended_with 125
    soon is_clean
    begin idle
    host crash manager1
    ended_with 125
    soon is_clean
}
ended_with() { local got=0; wait "$client" || got=$?; [ "$got" = "$1" ] || wrong "$1" wait; }

for part; do echo "--- $part, after ${SECONDS}s" >&2; $part; done
