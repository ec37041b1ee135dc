# shellcheck shell=dash
# The scripts of limits.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
set -e

# shellcheck disable=SC2012 # The names of these files are plain.
# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
disk_throttles() {
    disk=/dev/$(ls /sys/block | head -n 1)
    idle box --device-read-bps "$disk:1m" --device-write-bps "$disk:2m" --device-read-iops "$disk:301" \
        --device-write-iops "$disk:401"
    rules() { shoal exec box sh -c 'cd /sys/fs/cgroup; cat io.max 2>&- || cat blkio/*ps_device' | grep -Eo '[0-9]{3,}( |$)' | sort -n; }
    is '301 401 1048576 2097152' rules
    post /containers/box/update '{"BlkioDeviceReadBps":[],"BlkioDeviceReadIOps":[{"Path":"'"$disk"'","Rate":302}]}'
    is '302 401 2097152' rules
    refused 'block device `/dev/null`' inside true --device-read-bps /dev/null:1m
}

# shellcheck disable=SC2086 # `flags` is a list of words.
applied_or_discarded() {
    flags='-m 32m --memory-swappiness 7 --oom-kill-disable'
    if [ -d /sys/fs/cgroup/memory ]; then
        is '7 oom_kill_disable 1' inside 'cd /sys/fs/cgroup/memory; cat *swappiness; head -n 1 *oom_control' $flags
    else
        has 'does not support memory swappiness' inside true $flags
        refused 'real-time' inside true --cpu-rt-runtime 100
    fi
    inside 'cd /sys/fs/cgroup; cat io*weight blkio/*weight' --blkio-weight 1000 2>&1 | grep -E '1000|support Block I/O weight'
    has "$PARENT/own/" inside 'cat /proc/self/cgroup' --cgroupns host --cgroup-parent "/../..$PARENT/own"
    idle box --cgroup-parent "$PARENT/own" -m 32m --memory-swap 32m
    has 'sleep 1000' shoal top box
    refused 'update the memoryswap at the same time' shoal update -m 64m box
    refused 'Invalid value 1-42,, for cpuset cpus' shoal create --cpuset-cpus 1-42,, busybox true
    refused 'Requested CPUs are not available' shoal update --cpuset-cpus 0-4000000000 box
    # The kernel refuses this number of processes, so the memory limit must not change either.
    refused pids.max shoal update -m 16m --pids-limit 999999999 box
    is 33554432 shoal exec box sh -c 'cd /sys/fs/cgroup; cat memory.max 2>&- || cat memory/memory.limit_in_bytes'
}

fork_bomb() {
    shoal run -d --name bomb --init --pids-limit 30 --cpus 0.2 busybox sh -c \
        'b() { b & b & exec sleep 1000; }; b & exec sleep 1000'
    group=$(ls -d /sys/fs/cgroup/pids 2>&- || echo /sys/fs/cgroup)$PARENT/$(shoal inspect -f '{{.Id}}' bomb)
    timeout 30 sh -c "while grep -q 'max 0' $group/pids.events; do sleep 0.05; done"
    [ "$(cat "$group/pids.current")" -le 30 ]
    is alive inside 'echo alive'
    shoal rm -f bomb
    [ ! -e "$group" ]
}

size_limits() {
    quotas=$(mktemp -d -p .)
    truncate -s 64m disk
    mkfs.ext4 -q -I 256 -O project,quota disk
    fill='dd if=/dev/zero of=/v/big bs=1M count=8'
    if mount -o loop,prjquota disk "$quotas"; then
        root=$(shoal info -f '{{.DockerRootDir}}')
        for part in containers volumes; do mkdir "$quotas"/$part; mount --bind "$quotas"/$part "$root"/$part; done
        refused 'quota exceeded' inside "mkdir /v; $fill" --storage-opt size=4m
        inside "mkdir /v; $fill" --storage-opt size=16m
        refused 'quota exceeded' inside "$fill" --mount src=small,dst=/v,volume-opt=size=4m
    else
        refused "'pquota' mount option" inside true --storage-opt size=4m
        refused 'no quota support' shoal volume create -o size=4m small
        is '' shoal volume ls -q
    fi
}
