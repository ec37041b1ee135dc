# shellcheck shell=bash
# A real dockerd beside Shoal, on a host of a test script. It ends with its host.

# `start_dockerd NAME [FLAG…]` starts Debian's dockerd at its usual socket, and gives it the image `busybox`.
start_dockerd() {
    # shellcheck disable=SC2016 # The inner shell expands them.
    inside "$1" sh -ec 'mount -t tmpfs none /etc/docker; setsid -f dockerd "$@" >>"$0" 2>&1' "$HOSTS/$1/dockerd.log" \
        --data-root "$HOSTS/$1/docker" --exec-opt native.cgroupdriver=cgroupfs --cgroup-parent "$CGROUPS/$1/docker" "${@:2}"
    (soon real "$1" docker version) || fail "$(tail "$HOSTS/$1/dockerd.log")"
    real "$1" docker import "$HOSTS/../../busybox.tar" busybox
}
# `real NAME COMMAND…` runs a command in which `docker` and `compose` talk to that host's dockerd.
real() { DOCKER_HOST=unix://$(seen_on "$1" /run/docker.sock) "${@:2}"; }
compose() { timeout 90 "${SHOAL_REAL_COMPOSE:?}" --progress quiet "$@" 8>&- 9<&-; }
