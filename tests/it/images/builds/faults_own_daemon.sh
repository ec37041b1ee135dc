# shellcheck shell=bash
# The scripts of faults.rs that start their own daemon.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
# shellcheck disable=SC2154 # The test or its prelude sets `stride`, `daemon`, `option`, `column` and `unit`.
set -e

# A build with every kind of step, for a daemon that the script starts itself.
# shellcheck disable=SC2010 # The names of these files are plain.
prepare_every_step() {
    export DOCKER_BUILDKIT=0; root=/var/lib/small; mkdir $root context; mount -t tmpfs -o size=200m small $root
    (cd context; head -c 200000 /dev/urandom >noise; tar czf noise.tgz noise
    printf '%s\n' 'FROM busybox AS first' 'WORKDIR /w' 'COPY noise .' 'RUN --mount=type=cache,target=/c --mount=target=/m cat noise /m/noise >two' \
        'FROM busybox' 'ADD noise.tgz /' 'COPY --link --from=first /w/two /' 'CMD ["wc", "-c", "/two"]' >Dockerfile)
    start() { up --data-root $root; }
    left() { docker ps -aq || return; ls "$root/build/tmp" "$root/images/tmp" 2>/dev/null | grep -v -e : -e '^$' || true; }
    whole() { is '400000 /two' docker run --rm built; docker rmi built; }
    start
}

killed_in_each_step() {
    lines=$(docker build -t built context | wc -l); whole
    for line in $(seq 1 "$stride" "$lines"); do
        docker builder prune -af
        docker build -t built context 2>&1 | { for _ in $(seq "$line"); do read -r; done; kill -9 "$daemon"; cat; }
        wait "$daemon" || true; start
        soon is '' left; is '' docker images -qf dangling=true
        [ -z "$(docker images -q built)" ] || whole
        docker build -t built context; whole
    done
    docker system prune -af; is '' ls "$root/images/snapshots"; down
}

starved_of_room() {
    for room in $(seq 0 "$stride" 100000); do
        mount -o remount,"$option"=$(($(df "--output=$column" "$root" | tail -1) + room))"$unit" "$root"
        docker build --force-rm -t built context >said 2>&1 && built=yes || built=
        mount -o remount,size=200m,nr_inodes=100000 "$root"
        soon is '' left
        [ -z "$built" ] || break
        grep -qi 'no space left\|disk is full' said || { cat said; false; }
        is '' docker images -q built; docker builder prune -af
    done
    [ "$room" -gt "$stride" ]; whole; down
}

computing_builds() {
    # Each of 5,000 long names is compared with 2,000 stars, which takes minutes.
    mkdir context; (cd context; seq -f %0200g 5000 | xargs touch); root=/var/lib/small
    printf 'FROM scratch\nCOPY --exclude=%sx . /\n' "$(printf '**%.0s' {1..2000})" >context/Dockerfile
    begin() { DOCKER_BUILDKIT=0 docker build context >"said$1" 2>&1 & clients+=($!); soon grep -q COPY "said$1"; }
    up --data-root $root
    begin 1; begin 2; begin 3; is '' docker ps -q
    kill -0 "${clients[@]}"; kill "${clients[@]}"; soon is '' ls $root/build/tmp
    begin 4; down; no_match 'Successfully built' said?
}

helpers_of_git() {
    socat TCP-LISTEN:8000,fork,reuseaddr OPEN:/dev/null,ignoreeof >/dev/null 2>&1 & server=$!; trap 'kill $server' EXIT
    callers() { ss -Htn state established dport 8000 | wc -l; }
    soon eval 'ss -ltn | grep -q :8000'; up
    printf 'FROM busybox\nADD http://127.0.0.1:8000/silent.git /\n' | DOCKER_BUILDKIT=0 docker build - &
    soon is 1 callers; crash; soon is 0 callers
    up; down
}
