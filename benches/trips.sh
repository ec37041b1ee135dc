#!/bin/bash
# trips.sh SHOAL [EARLIER]: prints the round trips of a client with high latency, for the program SHOAL.
#
# Each client reaches a daemon of its own version over ssh, through a relay with 100 ms for a round trip. EARLIER is another
# build of `shoal` to compare with. Docker's client talks to the daemon of SHOAL.
# SIZES are the numbers of services, `1 10 50` by default, and RUNNING is how many of them have a task at most.
# It needs root, Python, and OpenSSH's `sshd`, which it starts on loopback with keys and settings of its own.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
set -eEo pipefail
program=$(realpath "$1") earlier=${2:+$(realpath "$2")}
repository=$(realpath "$(dirname "$0")/..")
sshd=$(PATH=$PATH:/usr/sbin command -v sshd) ssh=$(command -v ssh)
work=$(mktemp -d)
export SHOAL_PLAYGROUND=$work/playground DOCKER_CONFIG=$work/docker LC_ALL=C
cd "$work"
# Only the rows go to standard output.
exec 3>&1 >log 2>&1 </dev/null
finish() {
    local code=$?
    [ $code = 0 ] || tail -n 20 log >&3
    [ -z "$server" ] || kill "$server"
    "$program" playground down || true
    rm -rf "$work"
    exit $code
}
server=
trap finish EXIT
trap 'echo "line $LINENO: $BASH_COMMAND" >&2' ERR
# shellcheck source=../tests/it/harness/checks.sh
. "$repository/tests/it/harness/checks.sh"
# shellcheck source=../tests/it/clients/far_stack.sh
. "$repository/tests/it/clients/far_stack.sh"
socket=$SHOAL_PLAYGROUND/hosts/manager1/run/shoal.sock

start_sshd() {
    port=$(python3 -c 'import socket; free = socket.socket(); free.bind(("127.0.0.1", 0)); print(free.getsockname()[1])')
    ssh-keygen -qt ed25519 -N '' -f key
    mkdir server client
    # On the server, both `shoal` and `docker` are the program under test.
    printf '#!/bin/sh\nexec %s --host unix://%s "$@"\n' "$work/current" "$socket" | tee server/shoal >server/docker
    printf '#!/bin/sh\nexec %s -F %s -p "$RELAY_PORT" "$@"\n' "$ssh" "$work/ssh_config" >client/ssh
    chmod +x server/* client/*
    printf '%s\n' 'HostName 127.0.0.1' 'HostKeyAlias far' "IdentityFile $work/key" "UserKnownHostsFile $work/known_hosts" >ssh_config
    echo "far $(cat key.pub)" >known_hosts
    printf '%s\n' "ListenAddress 127.0.0.1:$port" "HostKey $work/key" "AuthorizedKeysFile $work/key.pub" 'StrictModes no' \
        'PasswordAuthentication no' 'KbdInteractiveAuthentication no' 'PidFile none' 'MaxStartups 200' \
        "ForceCommand PATH=$work/server:/usr/bin:/bin; eval \"\$SSH_ORIGINAL_COMMAND\"" >sshd_config
    unshare -m sh -c 'mount -t tmpfs tmpfs /run && mkdir /run/sshd && exec "$0" -De -f "$1"' "$sshd" "$work/sshd_config" 2>sshd.log 3>&- &
    server=$!
    soon env RELAY_PORT="$port" client/ssh far true
}

# `row WHO WHAT COMMAND…`
row() {
    local trips logins sent milliseconds
    PATH=$work/client:$PATH timeout 1800 python3 "$repository/tests/it/clients/delay.py" 100 "127.0.0.1:$port" figures -- "${@:3}"
    read -r trips logins sent _ milliseconds <figures
    echo "| $2 | $1 | $logins | $trips | $((sent / 1000)) | $((milliseconds / 1000)).$((milliseconds % 1000 / 100)) |" >&3
}

# `measure WHO DAEMON CLIENT`
measure() {
    local who=$1 client=("$3" --host ssh://far) near=("$2" --host "unix://$socket") size number step
    ln -sf "$2" current
    "$2" playground up --managers 1 --workers 0 3>&-
    mkdir -p root/bin; cp "$(command -v busybox)" root/bin/; ln -sf busybox root/bin/sleep
    tar -C root -c . | "${near[@]}" import - busybox
    if [ "$who" = docker ]; then row "$who" status "${client[@]}" node ls; else row "$who" status "${client[@]}" status; fi
    for size in ${SIZES:-1 10 50}; do
        for number in $(seq "$size"); do "${near[@]}" tag busybox "far:$number"; done
        for step in '1 first' '1 unchanged' '2 one changed'; do
            far_stack "$size" "${RUNNING:-$size}" "${step%% *}" >compose.yaml
            row "$who" "deploy $size, ${step#* }" "${client[@]}" stack deploy -c compose.yaml "shop$size"
        done
        "${near[@]}" stack rm "shop$size"
    done
    for step in first 'one changed line'; do
        date +%N >>site/src/00100
        row "$who" "build, $step" "${client[@]}" build -t site site
    done
    "$2" playground down
}

start_sshd
echo hidden >data
far_site site 2000 30
echo '| what | client | logins | round trips | kB sent | seconds |' >&3
echo '|---|---|--:|--:|--:|--:|' >&3
row ssh 'a login alone' ssh far true
measure shoal "$program" "$program"
[ -z "$earlier" ] || measure earlier "$earlier" "$earlier"
# With BuildKit, the client would need buildx.
! command -v docker || DOCKER_BUILDKIT=0 measure docker "$program" docker
