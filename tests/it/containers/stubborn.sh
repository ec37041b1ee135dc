# shellcheck shell=bash
# The scripts of stubborn.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
# shellcheck disable=SC2154 # The test or its prelude sets `daemon` and `bytes`.
set -e

endless_line() {
    up --data-root data
    docker run -d --name long --log-opt max-size=2g busybox sh -c 'busybox mkfifo /in; cat /in; sleep 1000'
    soon docker exec long sh -c 'test -p /in'
    shim=$(ps -o ppid= "$(docker inspect -f '{{.State.Pid}}' long)" | xargs)
    peak_kib() { awk '/VmHWM/ { sum += $2 } END { print sum }' /proc/{"$shim","$daemon"}/status; }
    before=$(peak_kib)
    head -c "$bytes" /dev/zero | tr '\0' x | docker exec -i long sh -c 'cat >/in'
    logged() { docker logs long | wc -c; }
    soon is "${bytes:?}" logged
    is 1 echo $(($(peak_kib) - before < 20000))
}

ignored_sigterm() {
    up --default-stop-timeout 1
    docker run -d --name deaf busybox sh -c 'trap "echo asked" TERM; echo ready; while :; do sleep 9 & wait; done'
    soon is ready docker logs deaf
    docker stop deaf
    is 137 docker wait deaf
    is asked docker logs -n 1 deaf
    docker start deaf
    soon is ready docker logs -n 1 deaf
    down; up
    is 137 docker wait deaf
    is asked docker logs -n 1 deaf
}
