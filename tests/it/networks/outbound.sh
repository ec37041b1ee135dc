# shellcheck shell=bash
# Tasks and builds download from the host `world`, whose packets vanish if they are too large.
. "${0%/*}/../harness/story.sh"

host add world
mkdir site
head -c 200000 /dev/zero >site/file
inside world ip address add fd99::2/64 dev eth0 nodad
inside world busybox httpd -p '[::]:80' -h "$PWD/site" 2>/dev/null
docker network create -d overlay open
docker network create -d overlay --internal closed

# `all_download NAME SERVER` starts a task in each kind of network, and a build.
all_download() {
    local kind download="timeout 10 wget -qO /dev/null http://$2/file"
    create "$1-bridge" busybox sleep 9999
    create "$1-overlay" --network closed --network open busybox sleep 9999
    create "$1-published" --network open -p 80 busybox sleep 9999
    for kind in bridge overlay published; do
        soon is 1/1 replicas "$1-$kind"
        within "$1-$kind" sh -c "$download"
    done
    printf 'FROM busybox\nRUN %s\n' "$download" | shoal build -q -
}

# A link drops what it can't take without a word, unless the sender leaves the cutting to it.
inside world ip link set eth0 gso_max_segs 1
inside manager1 ip link set eth0 mtu 1400
all_download narrow 10.99.0.2

# IPv4 is left for the private network only, and the host's resolver is on its loopback.
echo 'nameserver ::1' >resolv.conf
inside manager1 sh -ec '
    ip route del default; ip address add fd99::1/64 dev eth0 nodad
    mount --bind resolv.conf /etc/resolv.conf'
inside manager1 python3 "${0%/*}/outbound_resolver.py" fd99::2
host restart manager1
# A task runs only once the new daemon has described its machine.
create first busybox sleep 9999
soon is 1/1 replicas first
all_download six world.example
# Clients try IPv4 first, and must not wait for it.
for kind in bridge overlay; do refused refused within "six-$kind" timeout 10 wget -q http://192.0.2.9/; done
create inner --network closed busybox sleep 9999
soon is 1/1 replicas inner
refused unreachable within inner wget -qO /dev/null 'http://[fd99::2]/file'
