# shellcheck shell=bash
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
# A client with 100 ms to its daemon. The argument is `deployments` or `builds`.
. "${0%/*}/../harness/story.sh"
. "${0%/*}/far_stack.sh"

relay=$(realpath "${0%/*}/delay.py")
# `far ARGUMENT…` runs the client through the relay, and sets `trips` and `sent`.
far() {
    timeout 90 python3 "$relay" 100 "${DOCKER_HOST#unix://}" figures -- \
        sh -c 'exec "$0" --host "tcp://127.0.0.1:$RELAY_PORT" "$@"' "$SHOAL" "$@" >said 2>&1 8>&- 9<&- || { cat said >&2; return 1; }
    read -r trips _ sent _ <figures
    echo "$trips round trips, $sent bytes sent: $*" >&2
}

deployments() {
    local count number
    echo hidden >data
    for number in $(seq 50); do shoal tag busybox "far:$number"; done
    far status
    [ "$trips" -le 2 ]
    # The last service waits for the health of the second, and all others could be built, but their images exist.
    mkdir empty
    for count in 1 50; do
        { echo services:; seq -f '  s%g: {build: ./empty}' "$count"; } >more.yaml
        [ "$count" = 1 ] || sed -i '$s/{/{depends_on: {s2: {condition: service_healthy}}, /' more.yaml
        for version in '1 changed services: '"$count" '1 Nothing has changed' '2 changed services: 1 of'; do
            far_stack "$count" 2 "${version%% *}" >compose.yaml
            far stack deploy -c compose.yaml -c more.yaml "shop$count"
            has "${version#* }" cat said
            [ "$trips" -le 10 ]
        done
        has "Updated service shop${count}_s1 (" cat said
    done

    # What only the running tasks show comes in the same stream.
    printf 'FROM busybox\nVOLUME /data/inner\n' | shoal build -qt nested -
    echo "{services: {db: {image: nested, command: sh -c 'touch /data/inner/row; sleep 1000', stop_signal: SIGKILL, volumes: ['data:/data']}}, volumes: {data: {}}}" >compose.yaml
    far stack deploy -c compose.yaml nested
    has 'anonymous volume' cat said
    [ "$trips" -le 6 ]

    # Waiting costs nothing either, although the command explains it.
    echo 'services: {stuck: {image: busybox, deploy: {placement: {constraints: [node.labels.no==such]}}}}' >compose.yaml
    if far stack deploy --timeout 6s -c compose.yaml stuck 2>/dev/null; then false; fi
    has 'stuck_stuck.1' cat said
    read -r trips _ <figures
    [ "$trips" -le 6 ]

    # A script must not take an interrupted wait for a release.
    local code=0
    timeout --preserve-status --signal INT 2 "$SHOAL" --host "$DOCKER_HOST" stack deploy -c compose.yaml interrupted || code=$?
    [ "$code" = 130 ]
}

# `built` checks that the image has exactly the files of the context.
built() {
    local sums='find src video -type f | sort | xargs cat | md5sum'
    is "$(one_line "$(cd site && sh -c "$sums")")" shoal run --rm --network none -w /site site sh -c "$sums"
}

builds() {
    far_site site 300 4
    far build -t site site
    [ "$sent" -gt 5000000 ]
    has source.local shoal system df -v

    sed -i '250i one more line' site/src/00150
    far build -t site site
    [ "$sent" -lt 300000 ]
    [ "$trips" -le 4 ]
    built

    rm site/src/00007; mv site/video site/src/moved; echo short >site/video
    far build --compress -t site site
    [ "$sent" -lt 400000 ]
    built

    # A copy that a power cut has damaged is noticed, and the same command sends everything.
    head -c 100 /dev/urandom | dd of="$(echo "$HOSTS"/manager1/data/build/mounts/*/context-1)" bs=1 seek=3000000 conv=notrunc status=none
    echo last >>site/src/00001
    far build -t site site
    [ "$sent" -gt 5000000 ]
    built

    shoal builder prune -f
    is '' find "$HOSTS/manager1/data/build" -name context-1
}

"$1"
