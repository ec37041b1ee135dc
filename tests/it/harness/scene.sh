# shellcheck shell=bash
# The prelude of the test scripts in clients/scenes. Each runs on a host of its own, in an empty directory, with `shoal` and Docker's
# `docker` in PATH. The first command that fails ends it.
set -Eeu
trap 'echo "${BASH_SOURCE##*/}:$LINENO: failed: $BASH_COMMAND" >&2' ERR
trap 'kill $(jobs -p) 2>/dev/null || true' EXIT
. "${BASH_SOURCE%/*}/checks.sh"
scenes=${BASH_SOURCE%/*}/../clients/scenes
soon_pause=0.05
examples=$scenes/../../../../examples/compose

images() { CLIENT=docker sh "$examples/images.sh" "$@" >/dev/null; }
# plugin NAME PROGRAM: makes it `docker NAME`.
plugin() {
    mkdir -p "$DOCKER_CONFIG/cli-plugins"
    ln -sf "$2" "$DOCKER_CONFIG/cli-plugins/docker-$1"
}

# prints PATTERN COMMAND…: the command succeeds, and its whole output matches.
prints() {
    local said
    # shellcheck disable=SC2053 # The first argument is a pattern.
    said=$("${@:2}") && [[ $said == $1 ]] || fail "${*:2}: expected '$1', got '$said'"
}

# refused_like PATTERN COMMAND…: the command fails, and a part of its output matches.
refused_like() {
    local said
    ! said=$("${@:2}" 2>&1) && [[ $said == *$1* ]] || fail "${*:2}: expected the error '$1', got '$said'"
}

# Starts a command line on a terminal, for `types`, `shows` and `ends_with`.
terminal() {
    : >screen
    exec {keyboard}> >(exec script -qec "$1" /dev/null >screen)
    terminal=$!
}
# shellcheck disable=SC2059 # The keys are written with the escapes of printf.
types() { printf "$1" >&"$keyboard"; }
shows() { soon prints "*$1*" cat screen; }
ends_with() {
    local code=0
    wait "$terminal" || code=$?
    ((code == $1)) || fail "exit code $code: $(cat screen)"
}

nothing_is_left() {
    prints '' docker ps -aq
    prints '' docker volume ls -q
    prints '' docker network ls -q --filter type=custom
}
