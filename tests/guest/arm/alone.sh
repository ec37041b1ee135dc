# shellcheck shell=bash
# Runs in the guest for ARM: containers, and a cluster of two hosts of the playground.
. "${0%/*}/../../it/harness/scene.sh"
. "${0%/*}/steps.sh"
export SHOAL_PLAYGROUND=/var/tmp/playground
export SHOAL_HOST=unix://$SHOAL_PLAYGROUND/hosts/manager1/run/shoal.sock

the_kernel_is_the_wanted_one() {
    uname -a
    prints aarch64 uname -m
    prints "KernelPageSize:* ${page_kib:?} kB" grep -m1 KernelPageSize /proc/self/smaps
}

a_cluster_forms() {
    shoal playground up --managers 1 --workers 1 >/dev/null
    prints aarch64 shoal info --format '{{.Architecture}}'
    shoal import arm64.tar busybox
    prints arm64 shoal image inspect --format '{{.Architecture}}' busybox
}

a_container_takes_commands_and_signals() {
    shoal run -d --name first --init --memory 32m --pids-limit 20 busybox sh -c 'echo started; exec sleep 9999'
    prints $'aarch64\n33554432\n20' shoal exec first sh -c 'uname -m; cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/pids.max'
    prints '*terminal*' shoal exec -t first sh -c '[ -t 1 ] && echo terminal'
    shoal cp /etc/group first:/tmp/group
    prints root:x:0: shoal exec first cat /tmp/group
    prints started shoal logs first
    shoal stop first
    prints 143 shoal wait first
}

a_container_that_takes_too_much_is_killed() {
    refused '' shoal run --name greedy --network none --memory 16m busybox dd if=/dev/zero of=/dev/null bs=64M count=1
    prints 'true 137' shoal inspect --format '{{.State.OOMKilled}} {{.State.ExitCode}}' greedy
}

# `is_filtered IMAGE`: only the filter keeps a container from making a user namespace.
is_filtered() {
    local try='grep Seccomp: /proc/self/status; unshare -U uname -m 2>&1 || true'
    prints 'Seccomp:?2*not permitted' shoal run --rm --network none "$1" sh -c "$try"
    prints 'Seccomp:?0?aarch64' shoal run --rm --network none --security-opt seccomp=unconfined "$1" sh -c "$try"
}

seccomp_filters_calls() {
    is_filtered busybox
    echo '{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"names": ["mkdirat"], "action": "SCMP_ACT_ERRNO", "errnoRet": 28}]}' >own.json
    refused 'No space left' shoal run --rm --network none --security-opt seccomp=own.json busybox mkdir /new
}

seccomp_filters_programs_of_32_bits() {
    shoal import armhf.tar armhf
    is_filtered armhf
}

an_image_is_built() {
    printf 'FROM busybox\nRUN uname -m >/www/built\n' | shoal build --quiet --tag web -
}

# The worker gets the image from the manager, and the manager's requests cross the mesh.
a_service_answers_across_the_mesh() {
    shoal network create --driver overlay --attachable inner
    echo hidden | shoal secret create word -
    shoal svc create -d --name web --init --network inner --secret word --constraint node.role==worker \
        --publish 8080:80 --route web.test:80 web httpd -f -h /www
    soon prints aarch64 visit manager1 http://127.0.0.1:8080/built
    prints aarch64 shoal run --rm --network inner busybox wget -qO- http://web/built
    prints hidden on worker1 exec "$(on worker1 ps -q)" cat /run/secrets/word
    prints '?*' shoal playground exec worker1 -- ip link show type wireguard
    shoal net check
}

# The proxy runs under a filter of its own, which allows few calls.
the_proxy_serves_https() {
    soon prints aarch64 visit manager1 --insecure --resolve web.test:443:127.0.0.1 https://web.test/built
}

containers=(a_container_takes_commands_and_signals a_container_that_takes_too_much_is_killed seccomp_filters_calls)
# Debian links its programs of 32 bits for pages of 4 KiB.
[ "$page_kib" != 4 ] || containers+=(seccomp_filters_programs_of_32_bits)
steps the_kernel_is_the_wanted_one a_cluster_forms
end_if_any_failed
steps "${containers[@]}" an_image_is_built a_service_answers_across_the_mesh the_proxy_serves_https
end_if_any_failed
echo "guest: every step passed (at $SECONDS s)"
