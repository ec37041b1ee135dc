# shellcheck shell=dash
# What the scripts in this directory share.
# Beside the functions of harness/on_host.sh:
# * `serve NAME FLAGS…` starts a web server. It answers `/` with its name and `/cgi-bin/who` with the client's address.
# * `get FROM URL` asks from a container's namespace, or from `host`. `silent FROM URL`: that fails.
# * `resets NAME` counts the TCP resets that it has sent. It shows packets whose answers get lost.
# * `neighbour` makes the machine `wan`: 192.0.2.2 and fd02::2, with the host at .1 and ::1 as its router.
# shellcheck disable=SC2154 # The test or its prelude sets `client`.
export DOCKER_HOST=$SHOAL_HOST DOCKER_CONFIG=$PWD/docker-config
docker() { timeout 60 "$client" "$@"; }
# shellcheck disable=SC2034 # The harness reads `soon_pause`.
soon_pause=0.05
space() { shoal inspect -f '{{.NetworkSettings.SandboxKey}}' "$1"; }
at() { from=$1; shift; if [ "$from" = host ]; then "$@"; else nsenter "--net=$(space "$from")" "$@"; fi; }
get() { at "$1" curl -gsS --noproxy '*' -m "${3:-10}" "http://$2"; }
silent() { refused 'curl: (' get "$1" "$2" 0.3; }
end() { shoal inspect -f "{{.NetworkSettings.Networks.$2.${3:-IPAddress}}}" "$1"; }
# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
resets() { at "$1" awk '/^Tcp: [0-9]/ { print $15 }' /proc/net/snmp; }
by_name() { shoal exec "$1" wget -qO- "$2"; }
unknown() { has unknown shoal exec "$1" sh -c "timeout 1 ping -c1 $2 >/dev/null 2>&1 || echo unknown"; }
serve() {
    name=$1; shift
    docker run -d --name "$name" "$@" busybox sh -c 'mkdir -p /w/cgi-bin; cd /w; echo $0 >index.html
        printf "\043!/bin/sh\necho; echo \$REMOTE_ADDR" >cgi-bin/who; chmod +x cgi-bin/who; exec httpd -f' "$name" >/dev/null
    soon get "$name" 127.0.0.1
}
neighbour() {
    serve wan --network none
    ip link add wan type veth peer name eth0 netns "$(space wan)"
    at wan busybox sysctl -qw net.ipv6.conf.eth0.accept_dad=0; busybox sysctl -qw net.ipv6.conf.wan.accept_dad=0
    ip addr add 192.0.2.1/24 dev wan; ip addr add fd02::1/64 dev wan; ip link set wan up
    at wan sh -ec 'ip addr add 192.0.2.2/24 dev eth0; ip addr add fd02::2/64 dev eth0; ip link set eth0 up
        ip route add default via 192.0.2.1; ip route add default via fd02::1'
}
