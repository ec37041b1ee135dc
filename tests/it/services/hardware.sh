# shellcheck shell=bash
# The scripts of hardware.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
# shellcheck disable=SC2154 # The test or its prelude sets `flags`.
# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
set -e

# `task SERVICE COMMAND…` runs a command in the service's running task.
# shellcheck disable=SC2086 # `flags` is a list of words.
start_cluster() {
    ln -s "$1" bin/shoal; export SHOAL_HOST=unix:///run/docker.sock
    task() { docker exec "$(docker ps -qf "label=com.docker.swarm.service.name=$1")" "${@:2}"; }
    up --listen 0.0.0.0:2477 --wireguard userspace $flags
    docker swarm init --listen-addr 0.0.0.0:2477 --data-path-port 4242
}

# shellcheck disable=SC2086 # `idle` is a list of words.
devices_and_privileges() {
    idle='--stop-signal KILL busybox sleep 600'
    mknod log c 1 11
    shoal svc create -d --name a --device "$PWD/log:/dev/log:w" --shm-size 8m --cpu-shares 2048 --security-opt no-new-privileges $idle
    docker service create -d --no-resolve-image --name b --network host -l shoal.privileged=true $idle
    docker network create -d overlay net
    docker network create -d overlay unused
    docker service create -d --no-resolve-image --name c \
        --network name=net,driver-opt=com.docker.network.endpoint.sysctls=net.ipv4.conf.IFNAME.log_martians=1 $idle
    soon task a sh -c 'true >/dev/log && grep -q size=8192k /proc/mounts && grep -q "NoNewPrivs:.1" /proc/1/status'
    soon is "$(readlink /proc/self/ns/net)" task b busybox readlink /proc/self/ns/net
    task b mount -t tmpfs none /tmp
    soon is 1 task c cat /proc/sys/net/ipv4/conf/eth0/log_martians
    is unused docker network ls -f dangling=true --format '{{.Name}}'

    before=$(docker service ps -q a b c | sort)
    for name in a b c; do docker service update -d --no-resolve-image --label-add x=y $name; done
    # A client from before version 1.44 of the API drops `NoNewPrivileges`.
    old_api() { curl -fsS --unix-socket /run/docker.sock "http://shoal/v1.43/$1" "${@:2}"; }
    old_api services/a | python3 -c 'import json, sys
spec = json.load(sys.stdin)["Spec"]
del spec["TaskTemplate"]["ContainerSpec"]["Privileges"]
json.dump(spec, sys.stdout)' >spec.json
    old_api "services/a/update?version=$(docker service inspect a -f '{{.Version.Index}}')" --json @spec.json
    has '"NoNewPrivileges": true' shoal svc inspect a
    is "$before" eval 'docker service ps -q a b c | sort'
    is 2048 eval 'docker inspect -f {{.HostConfig.CpuShares}} $(docker ps -q -f label=com.docker.swarm.service.name=a)'
    shoal svc update -d --device-rm "$PWD/log" a
    soon task a test ! -e /dev/log

    refused "can't be in other networks" shoal svc create -d --network host --network net $idle
    refused 'mode=host' shoal svc create -d --network host -p 80:80 $idle
    refused 'shoal.devices' shoal svc create -d --device log $idle
    docker swarm leave --force; down
}

generic_resources() {
    create() { $1 service create -d --no-resolve-image --name "$2" --stop-signal KILL "${@:3}" busybox sleep 600; }
    create docker a --generic-resource gpu=1 --generic-resource seat=2
    soon is '/dev/kmsg 2' task a sh -c 'test -c /dev/kmsg && echo $DOCKER_RESOURCE_GPU $DOCKER_RESOURCE_SEAT'
    create shoal b --generic-resource gpu=1
    soon is one task b sh -c 'test ! -e /dev/kmsg && echo $DOCKER_RESOURCE_GPU'
    create shoal c --generic-resource gpu=1
    soon eval 'shoal svc explain c | grep "not enough free .gpu. on 1 node"'
    docker service rm b
    soon is one task c sh -c 'echo $DOCKER_RESOURCE_GPU'
    refused 'a single count or a list of names' dockerd --validate --node-generic-resource a=1 --node-generic-resource a=b
    docker swarm leave --force; down
}

# shellcheck disable=SC2086 # `web` is a list of words.
chosen_ingress() {
    soon eval 'ss -uln | grep :4242'
    web='--stop-signal KILL -p 8080:80 busybox sh -c "echo hello >/tmp/index.html; httpd -f -h /tmp"'
    refused 'already present' docker network create -d overlay --ingress mine
    yes | docker network rm ingress
    eval refused "'no ingress network is present'" shoal svc create -d $web
    docker network create -d overlay --ingress --subnet 10.77.0.0/24 mine
    eval shoal svc create -d --name web $web
    soon is hello curl -s -m 2 127.0.0.1:8080
    docker service inspect web -f '{{(index .Endpoint.VirtualIPs 0).Addr}}' | grep ^10.77.0
    refused 'published ports of service `web`' shoal network rm mine
    down; up --listen 0.0.0.0:2477 --wireguard userspace
    soon is hello curl -s -m 2 127.0.0.1:8080
    ss -uln | grep :4242
    docker swarm leave --force; down
}
