# shellcheck shell=bash
# The beginning of every script of host_script.rs, after checks.sh. Arguments: shoal, Docker's client, the parent cgroup.
set -eE
cd "${0%/*}"
exec >output 2>&1
trap 'echo "failed: $BASH_COMMAND"' ERR
mkdir bin etc etc.work
# As a copy, unlike a link, it is also called `dockerd` in /proc/self/exe.
touch bin/dockerd; mount --bind "$1" bin/dockerd
ln -s "$(command -v "$2")" bin/docker
mount -t overlay -o "lowerdir=/etc,upperdir=$PWD/etc,workdir=$PWD/etc.work" etc /etc
mkdir -p /etc/docker
for dir in /run /var/lib /etc/docker; do mount -t tmpfs -o mode=755 empty $dir; done
unset DOCKER_HOST DOCKER_TLS_VERIFY {http,https,no}_proxy {HTTP,HTTPS,NO}_PROXY
export PATH=$PWD/bin:$PATH:/usr/sbin DOCKER_CONFIG=$PWD/client
cgroup=$3

# shellcheck disable=SC2034 # checks.sh reads it.
is_compares=text
# shellcheck disable=SC2034 # `soon` reads it.
soon_pause=0.05
hushed() { "$@" >last 2>&1; }
# up FLAG…: starts dockerd, through the program in $via if there is one.
up() {
    # shellcheck disable=SC2086,SC2154 # A script may set `via` to a command with its arguments.
    $via dockerd --cgroup-parent "$cgroup" "$@" 2>>daemon.log &
    daemon=$!
    soon docker version
    [ -n "$(docker images -q busybox)" ] || docker import busybox.tar busybox
}
down() { kill "$daemon"; wait "$daemon"; }
crash() { kill -9 "$daemon"; wait "$daemon" || true; }
running() { docker ps -f status=running --format '{{.Names}}' | sort | xargs; }
# certificate NAME [CA]: NAME.pem and NAME.key, for localhost or else a CA.
certificate() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$1" -keyout "$1.key" -out "$1.pem" \
        ${2:+-CA $2.pem -CAkey $2.key -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:localhost}
}
