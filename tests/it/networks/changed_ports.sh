# shellcheck shell=bash
# The scripts of changed_ports.rs. The tasks run on worker1, and the clients connect to manager1.
# shellcheck disable=SC2329 # The last line calls these functions.
. "${BASH_SOURCE%/*}/../harness/story.sh"

# A server that runs `$FIRST`, and then answers with the number of its port.
# shellcheck disable=SC2016 # The container expands them.
server=(--constraint node.role==worker -e PORT=8080 busybox
    sh -c 'eval "$FIRST"; echo $PORT >/tmp/index.html; exec httpd -f -p $PORT -h /tmp')
# `answers PORT` prints the different answers to 20 requests, and fails if one gets none.
answers() { (set -o pipefail; for _ in {1..20}; do page manager1 "$1" || exit; done | sort -u); }

own_spec() {
    create web --replicas 2 -p 80:8080 --update-delay 1h "${server[@]}"
    soon is 2/2 replicas web
    soon is 8080 answers 80

    shoal svc update -d --publish-rm 8080 --publish-add 80:9090 --env-add 'FIRST=exit 1' web
    soon is paused state web
    soon is 8080 answers 80

    update --env-add PORT=9090 --env-rm FIRST web
    soon is '8080 9090' answers 80

    shoal svc update -d --publish-rm 9090 --publish-add 81:7070 --env-add PORT=7070 web
    soon is 7070 answers 81
    answers 80
    create other -p 80:6060 "${server[@]/PORT=8080/PORT=6060}"
    soon is 6060 answers 80
}

slow_start() {
    # Nothing ever listens on 9229.
    shoal svc create --name web --stop-signal KILL -p 80:8080 -p 9229:9229 --update-order start-first \
        --update-monitor 1s "${server[@]}"
    shoal svc update -d --publish-rm 8080 --publish-add 80:9090 --env-add PORT=9090 \
        --env-add 'FIRST=until [ -e /tmp/go ]; do sleep 0.1; done' web
    soon has 'not ready: it does not listen on port 9090' shoal svc ps --no-trunc web
    is 8080 answers 80
    is updating state web

    on worker1 within web touch /tmp/go
    soon is completed state web
    soon is 9090 answers 80
}

"$@"
