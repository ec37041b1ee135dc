# shellcheck shell=bash
# The scripts of faults.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
set -e

# A registry, and the container `box` with 24 MB of its own.
# shellcheck disable=SC2064 # The trap keeps the process ids of this moment.
prepare_registry() {
    echo '{version: 0.1, storage: {inmemory: {}}, http: {addr: "127.0.0.1:5000"}}' >registry.yml
    docker-registry serve registry.yml 2>/dev/null >&2 &
    trap "kill $!" EXIT
    own=127.0.0.1:5000/own:1
    up
    tmp=$(docker info -f '{{.DockerRootDir}}')/images/tmp
    docker run -d --init --name box busybox sleep 1000
    docker exec box dd if=/dev/urandom of=/noise bs=1M count=24
    sum=$(docker exec box busybox sha256sum /noise)
    clean() { is '' ls -A "$tmp"; }
    whole() { is "$sum" docker run --rm "$own" busybox sha256sum /noise; }
    soon curl -f 127.0.0.1:5000/v2/
}

full_disk() {
    full() {
        mount -o remount,size=$(($(df --output=used /var/lib | tail -1) + 4000))k /var/lib
        refused 'no space left' "$@"
        soon clean
        mount -o remount,size=1g /var/lib
    }
    full docker commit box "$own"
    is '' docker images -q "$own"
    is box running
    docker commit box "$own"
    full docker push "$own"
    refused 'not found' docker pull "$own"
    docker push "$own"
    mkdir small; mount -t tmpfs -o size=1m small small
    ln -s "$1" bin/shoal
    refused 'No space left' shoal -H unix:///var/run/docker.sock save -o small/own.tar "$own"
    is '' ls -A small
    docker save -o own.tar "$own"; docker rmi "$own"
    full docker load -i own.tar
    is '' docker images -q "$own"
    docker load -i own.tar
    whole
    docker rm -f box; down
}

killed_daemon() {
    # Kills the daemon as soon as the command has a temporary file, or else after its end.
    killed() {
        "$@" & local client=$!
        until compgen -G "$tmp/*" || ! kill -0 $client; do :; done >/dev/null 2>&1
        crash; wait $client && echo "too late for $*"
        up --live-restore; clean
    }
    killed docker commit box "$own"
    is box running
    [ -z "$(docker images -q "$own")" ] || whole
    docker commit box "$own"
    killed docker push "$own"
    docker push "$own"
    mkfifo pipe
    docker save "$own" >pipe & client=$!
    { head -c 1000000 >/dev/null; crash; cat >/dev/null; } <pipe
    wait $client && false
    up --live-restore; docker save -o own.tar "$own"; docker rmi "$own"
    killed docker load -i own.tar
    [ -z "$(docker images -q "$own")" ] || whole
    docker load -i own.tar; whole
    docker rmi "$own"; whole
    docker rm -f box; down
}
