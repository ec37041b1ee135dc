# shellcheck shell=bash
# What the tests on machines with systemd share. To run one by hand: SHOAL=/path/to/shoal tests/it/systemd/NAME.sh
set -Eeuo pipefail

# In namespaces of its own, the test leaves no process and no mount behind, however it ends.
if [ $$ != 1 ]; then
    exec unshare --pid --mount-proc --fork --kill-child bash "$0" "$@"
fi

here=$(realpath "$(dirname "${BASH_SOURCE[0]}")")
. "$here/../harness/checks.sh"
is_compares=text
DEBIAN_ROOT=$("$here/debian-root.sh")
LAB=$(mktemp -d /var/tmp/shoal-lab.XXXXXX)
BUSYBOX=$(command -v busybox)
export DEBIAN_ROOT LAB DOCKER_CONFIG=$LAB/config
unset SHOAL_HOST DOCKER_CONTEXT
# Each machine gets a copy, and symbols are a third of an unoptimised build.
strip -o "$LAB/shoal" "${SHOAL:?}"
SHOAL=$LAB/shoal

finish() {
    local status=$? dir
    trap - ERR
    for dir in "$LAB"/m[0-9]*; do
        [ $status != 0 ] && [ -d "$dir" ] || continue
        echo "--- the journal of ${dir##*/}"
        on "${dir##*/m}" journalctl --no-pager --unit 'shoal*' --lines 25 || true
    done >&2
    "$here/machines.sh" down
    rm -rf --one-file-system "$LAB"
    exit $status
}
trap finish EXIT
trap 'exit 130' INT TERM
trap 'echo "${BASH_SOURCE[0]##*/}:$LINENO: failed: $BASH_COMMAND" >&2' ERR

up() { "$here/machines.sh" up "$@"; }
on() { "$here/machines.sh" on "$@"; }
off() { "$here/machines.sh" off "$@"; }
desk() { "$here/machines.sh" desk "$@"; }

# The client at the desk.
shoal() { desk "$SHOAL" "$@"; }

fails() { if "$@"; then fail "this has succeeded: $*"; fi; }

# says PATTERN COMMAND...: the command succeeds, and its output matches the extended regular expression.
says() {
    local output
    output=$("${@:2}" 2>&1) || fail "${*:2}: $output"
    grep -Eq -- "$1" <<<"$output" || fail "${*:2} does not say '$1': $output"
}

# refuses PATTERN COMMAND...: the command fails, and its output matches. That output stays in $output.
refuses() {
    if output=$("${@:2}" 2>&1); then fail "${*:2} has succeeded: $output"; fi
    echo "$output"
    grep -Eq -- "$1" <<<"$output" || fail "${*:2} does not say '$1'"
}

eventually() {
    local end=$((SECONDS + 60)) output
    until output=$("$@" 2>&1); do
        [ $SECONDS -lt $end ] || fail "still after 60 s: $*: $output"
        sleep 0.2
    done
}

# install_shoal N [FLAG...]
install_shoal() {
    cp "$SHOAL" "$LAB/m$1/root/root/shoal"
    on "$1" /root/shoal install "${@:2}"
}

# Makes the root file system of the image `busybox` in $LAB/busybox.
make_busybox() {
    [ ! -d "$LAB/busybox" ] || return 0
    mkdir -p "$LAB"/busybox/{bin,tmp}
    cp "$BUSYBOX" "$LAB/busybox/bin/busybox"
    "$BUSYBOX" --list | grep -vx busybox | while read -r name; do ln -s busybox "$LAB/busybox/bin/$name"; done
}

import_busybox() {
    make_busybox
    tar -C "$LAB/busybox" -c . | on "$1" shoal import --change 'ENV PATH=/bin' - busybox >/dev/null
}

# Writes $LAB/compose.yaml, with a web server on port 80 that has this many replicas.
make_stack() {
    make_busybox
    printf '%s\n' 'FROM scratch' 'COPY bin /bin' 'RUN ["/bin/sh", "-c", "/bin/mkdir /www; echo hello >/www/index.html"]' \
        'CMD ["/bin/httpd", "-f", "-h", "/www"]' >"$LAB/busybox/Dockerfile"
    cat >"$LAB/compose.yaml" <<END
services:
  web:
    build: busybox
    init: true
    ports: ["80:80"]
    deploy: {replicas: $1}
END
}

answers() { is hello desk curl --silent --show-error --max-time 2 "http://10.98.0.$1/"; }

boot_id() { on "$1" cat /proc/sys/kernel/random/boot_id; }

has_booted_since() {
    local now
    now=$(boot_id "$1") && [ "$now" != "$2" ] && on "$1" test -d /run/systemd/system
}

# Returns after the next boot.
reboot_machine() {
    local before process
    before=$(boot_id "$1")
    process=$(cat "$LAB/m$1/pid")
    # The shutdown may end the command before it has its answer.
    on "$1" systemctl reboot || true
    # At its end systemd stops every process. One that has entered just then stops its nsenter, and the machine never ends.
    eventually test ! -e "/proc/$process"
    eventually has_booted_since "$1" "$before"
    "$here/machines.sh" wait "$1"
}

# Nothing of Shoal runs on the machine, is in its kernel, or is installed.
is_clean() {
    is '' on "$1" sh -ec 'ps -e -o comm= | sed -n "/^shoal/p; /^exe/p"
        ip -brief link | sed "/^lo /d; /^eth0/d"
        ip -oneline address show dev eth0 | sed -n "/ metric /p"
        nft list tables | sed -n /shoal/p
        systemctl list-units --no-legend "shoal*"
        find /usr/local /etc/systemd /etc/NetworkManager /run/shoal -name "*shoal*" 2>/dev/null || true'
}
