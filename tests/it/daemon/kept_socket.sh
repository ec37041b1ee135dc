# shellcheck shell=bash
# The scripts of kept_socket.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
# shellcheck disable=SC2154 # The test or its prelude sets `daemon`.
set -e

# * `ping NAME` asks through the file that the container has at `/api`.
# * `keeper` prints the process id of the supervisor of `/run/docker.sock`.
define_helpers() {
    proxy() {
        docker run -d --name "$1" --stop-signal KILL -v "$2:/api" busybox sleep 1000
        docker inspect -f '{{.State.Pid}}' "$1" >"$1.pid"
    }
    ping() { curl -sS -m 20 --unix-socket "/proc/$(cat "$1.pid")/root/api" http://x/_ping; }
    keeper() { pgrep -f '^shoal socket-keeper -- (/var)?/run/docker.sock'; }
    no_keeper() { ! keeper; }
}

# shellcheck disable=SC2086 # `flags` is a list of words.
restart_and_crash() {
    flags='--live-restore -H unix:// -H unix:///run/second.sock'
    up $flags
    proxy one /run/docker.sock; proxy two /run/second.sock
    down
    # Clients on the host fail at once, and a daemon of another make or version finds the path free.
    test ! -e /run/docker.sock
    refused 'Cannot connect' docker ps
    up $flags; is OK ping one; is OK ping two
    crash; up $flags --group 4711; is OK ping one; is OK ping two
    is 4711 stat -c %g /run/docker.sock
    refused 'another daemon is listening' dockerd -p second.pid
    refused 'in use by another process' dockerd -p second.pid -H unix:///run/third.sock
    is OK ping one

    crash
    refused 'the daemon is not running' eval 'ping one; false'
    up $flags --group 0; is OK ping one; is 0 stat -c %g /run/docker.sock
    docker rm -f one two; down
    soon no_keeper
    soon is '' find /run -maxdepth 1 -name '*.sock*'
}

# shellcheck disable=SC2046 # The output of a command is split into words on purpose.
lost_keeper() {
    up --live-restore; proxy one /run/docker.sock
    kill -9 $(keeper); soon grep 'socket-keeper. exited' daemon.log
    crash; up --live-restore; is OK ping one
    no_match 'previous daemon' daemon.log

    kill -STOP "$daemon"; kill -9 $(keeper); crash; soon no_keeper
    up --live-restore
    grep 'previous daemon.*container=.*one' daemon.log
}

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
# shellcheck disable=SC2086 # `own`, `client` and `command` are lists of words.
refused_user() {
    touch /run/client; mount --bind bin/dockerd /run/client
    nobody() { HOME=/none DOCKER_CONFIG=/none setpriv --reuid 4711 --regid 4711 --clear-groups "$@"; }
    own='/run/client -H unix:///run/docker.sock'
    theirs=$(readlink bin/docker)
    up --group 4712
    refused 'permission denied' nobody "$theirs" ps
    refused '`--group`' nobody $own ps
    chmod 666 /run/docker.sock
    for client in "$own" $theirs; do
        for command in ps 'service ls' 'run busybox true'; do
            refused 'add the user to group 4712' nobody $client $command
        done
        refused 'uid 4711 may not use' nobody $client import - <busybox.tar
    done
}
