# shellcheck shell=bash
# The scripts of config.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
# shellcheck disable=SC2154 # The test or its prelude sets `registry`.
set -e

data_of_others() {
    mkdir -p old/{overlay2,containers/.theirs,volumes/db/_data}
    echo rows >old/volumes/db/_data/table
    cp -a old before
    echo "{\"data-root\": \"$PWD/old\"}" >/etc/docker/daemon.json
    up
    is "${daemon:?}" cat /run/docker.pid
    is "$PWD/old/shoal" docker info -f '{{.DockerRootDir}}'
    refused 'is still running' dockerd
    refused 'another daemon is listening' dockerd -p second.pid
    refused 'in use by another process' dockerd -p second.pid -H unix:///run/second.sock
    is '' docker run --rm -v db:/db busybox busybox ls /db
    docker volume rm db
    docker network create named
    docker run --rm --network named busybox true
    docker network rm named
    down
    diff -r -x shoal before old
    test ! -e /run/docker.pid -a ! -e /run/docker.sock
}

copied_data_root() {
    up --data-root "$PWD/old"
    docker run --name db -v rows:/rows busybox sh -c 'echo row >>/rows/table'
    down; cp -a old new; up --data-root "$PWD/new"
    docker start -a db
    is 'row row' xargs -a new/volumes/rows/_data/table
    is row cat old/volumes/rows/_data/table
}

adopted_bridge() {
    link() { docker network inspect bridge -f '{{index .Options "com.docker.network.bridge.name"}}'; }
    addresses() { ip -4 -o addr show docker0 | awk '{ print $4 }'; }
    avoided() { up; link | grep -e -br0; down; }
    up; is docker0 link; down
    ip link add docker0 type bridge; ip addr add 10.77.0.9/24 dev docker0
    ip link add port master docker0 type veth; avoided; ip link del port
    mkdir /run/libnetwork; systemd-socket-activate -l /run/libnetwork/1.sock true & theirs=$!
    soon test -S /run/libnetwork/1.sock; avoided; kill $theirs; wait $theirs || true
    up; is docker0 link
    docker run --rm busybox busybox ip route | grep 'via 10.77.0.9'
    dockerd -p second.pid -H unix:///run/second.sock --data-root "$PWD/second" --exec-root /run/second & second=$!
    (export DOCKER_HOST=unix:///run/second.sock; soon link; link | grep -e -br0)
    kill $second; wait $second
    down; is 10.77.0.9/24 addresses
    is 0 cat /proc/sys/net/ipv4/conf/docker0/route_localnet
    up --bip 10.78.0.1/24; is docker0 link; is 10.78.0.1/24 addresses
}

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
# shellcheck disable=SC2094 # No command writes a file that it reads.
live_restore() {
    up
    run() { docker run -d --init --name "$@" busybox sleep 1000; }
    run plain; run wanted --restart unless-stopped; run unwanted --restart unless-stopped
    docker stop unwanted; docker pause plain
    down; up
    soon is wanted running
    is 143 docker inspect -f '{{.State.ExitCode}}' plain
    docker start plain
    crash; up
    soon is wanted running

    docker start plain
    docker events --since 1 -f type=daemon >events &
    echo '{"live-restore": true, "labels": ["a=1"], "mtu": 1400}' >/etc/docker/daemon.json
    kill -HUP "$daemon"
    soon grep 'daemon reload.*live-restore=true' events
    grep 'next start.*mtu' daemon.log
    printf '{"labels": ["a=2"],\n"mtu": "big"}' >/etc/docker/daemon.json
    kill -HUP "$daemon"
    soon grep 'line 2: `mtu`' daemon.log
    is '[a=1] true' docker info -f '{{.Labels}} {{.LiveRestoreEnabled}}'
    refused 'line 2: `mtu`' dockerd --validate
    down; up --config-file /dev/null --live-restore --feature buildkit=false
    curl -si --unix-socket /run/docker.sock x/_ping | grep -i "builder-version: 1"
    is 'plain wanted' running
}

# shellcheck disable=SC2034 # Only the open connection matters.
# shellcheck disable=SC2094 # No command writes a file that it reads.
tcp_with_certificates() {
    certificate ca; certificate server ca; certificate friend ca; certificate other; certificate stranger other
    refused 'client certificates' dockerd -H tcp://:2375
    up -H unix:// -H tcp://:2376 --tlsverify --tlscacert ca.pem --tlscert server.pem --tlskey server.key
    as() { docker -H tcp://localhost:2376 --tlsverify --tlscacert ca.pem --tlscert "$1.pem" --tlskey "$1.key" "${@:2}"; }
    for _ in {1..300}; do exec {fd}<>/dev/tcp/127.0.0.1/2376; done
    as friend run --rm -i --log-driver none busybox cat <busybox.tar | cmp - busybox.tar
    ping() { curl -sS --cacert ca.pem "$@" https://localhost:2376/_ping; }
    is OK ping --cert friend.pem --key friend.key
    refused 'curl: (' ping --cert stranger.pem --key stranger.key
    refused 'curl: (' ping
}

socket_activation() {
    refused 'socket activation' dockerd -H fd://
    via="systemd-socket-activate -l /run/docker.sock -E NOTIFY_SOCKET=$PWD/notify"
    up -H fd:// --containerd=/run/containerd/containerd.sock --live-restore
    grep 'no effect.*containerd' daemon.log
    docker run -d busybox sleep 1000
    down
    test -S /run/docker.sock
    is '' ss -Hxl src /run/docker.sock
}

reloaded_mirrors() {
    up
    refused --insecure-registry docker pull "$registry/library/web:1"
    echo "{\"registry-mirrors\": [\"http://127.0.0.1:1\", \"http://$registry/wrong\", \"http://$registry\"],
                   \"insecure-registries\": [\"${registry%:*}/24\"]}" >/etc/docker/daemon.json
    kill -HUP "$daemon"
    soon grep Reloaded daemon.log
    docker pull web:1
    is 2 grep -c 'mirror could not' daemon.log
    docker pull --all-tags web
    docker pull "$registry/library/web:1"
}

# shellcheck disable=SC2034 # The harness reads `via`.
boot_after_power_loss() {
    truncate -s 64M disk; mkfs.ext4 -q disk
    mount -o loop,noauto_da_alloc,commit=300 disk /var/lib
    via='unshare --kill-child --pid --net --mount-proc'
    up
    run() { docker run -d --stop-signal KILL --name "$@" busybox sleep 1000; }
    run plain
    run stopped --restart unless-stopped; docker stop stopped
    docker create --name never --restart always busybox sleep 1000
    run updated; docker update --restart always updated
    run failure --restart on-failure
    run unless --restart unless-stopped; docker restart unless; docker pause unless; docker unpause unless
    run always --restart always -v /run/docker.sock:/api
    cp disk after
    crash
    none_left() { ! pgrep -f '^sleep 1000'; }
    soon none_left
    mount -o loop after /var/lib; mount -t tmpfs empty /run
    up
    soon is 'always failure unless updated' running
    docker exec always sh -c 'test -S /api'
    docker start plain stopped never
}
