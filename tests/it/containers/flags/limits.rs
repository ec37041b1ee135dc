//! Limits, with control groups of either generation.

use super::{play, play_with_restart};

#[test]
fn root_disk_throttles_are_set_changed_and_lifted() {
    play(
        r#"
        disk=/dev/$(ls /sys/block | head -n 1)
        idle box --device-read-bps $disk:1m --device-write-bps $disk:2m --device-read-iops $disk:301 \
            --device-write-iops $disk:401
        rules() { shoal exec box sh -c 'cd /sys/fs/cgroup; cat io.max 2>&- || cat blkio/*ps_device' | grep -Eo '[0-9]{3,}( |$)' | sort -n; }
        is '301 401 1048576 2097152' rules
        post /containers/box/update '{"BlkioDeviceReadBps":[],"BlkioDeviceReadIOps":[{"Path":"'$disk'","Rate":302}]}'
        is '302 401 2097152' rules
        fails 'block device `/dev/null`' inside true --device-read-bps /dev/null:1m
    "#,
    );
}

#[test]
fn root_limits_are_applied_or_discarded_with_a_warning() {
    play(
        r#"
        flags='-m 32m --memory-swappiness 7 --oom-kill-disable'
        if [ -d /sys/fs/cgroup/memory ]; then
            is '7 oom_kill_disable 1' inside 'cd /sys/fs/cgroup/memory; cat *swappiness; head -n 1 *oom_control' $flags
        else
            has 'does not support memory swappiness' inside true $flags
            fails 'real-time' inside true --cpu-rt-runtime 100
        fi
        inside 'cd /sys/fs/cgroup; cat io*weight blkio/*weight' --blkio-weight 1000 2>&1 | grep -E '1000|support Block I/O weight'
        has "$PARENT/own/" inside 'cat /proc/self/cgroup' --cgroupns host --cgroup-parent /../..$PARENT/own
        idle box --cgroup-parent $PARENT/own -m 32m --memory-swap 32m
        has 'sleep 1000' shoal top box
        fails 'update the memoryswap at the same time' shoal update -m 64m box
        fails 'Invalid value 1-42,, for cpuset cpus' shoal create --cpuset-cpus 1-42,, busybox true
        fails 'Requested CPUs are not available' shoal update --cpuset-cpus 0-4000000000 box
        # The kernel refuses this number of processes, so the memory limit must not change either.
        fails pids.max shoal update -m 16m --pids-limit 999999999 box
        is 33554432 shoal exec box sh -c 'cd /sys/fs/cgroup; cat memory.max 2>&- || cat memory/memory.limit_in_bytes'
    "#,
    );
}

#[test]
fn root_real_time_comes_from_the_daemons_budget() {
    if !std::path::Path::new("/sys/fs/cgroup/cpu/cpu.rt_runtime_us").exists() {
        return play("fails 'does not support CPU real-time' inside true --cpu-rt-runtime 1000");
    }
    play_with_restart(
        "fails cpu.rt_runtime_us inside true --cpu-rt-runtime 1000",
        "--cpu-rt-runtime 5000",
        "is '500000 1000' inside 'cat /sys/fs/cgroup/cpu/cpu.rt_*' --cpu-rt-period 500000 --cpu-rt-runtime 1000",
    );
}

#[test]
fn root_fork_bomb_stays_inside_its_limit_and_can_be_removed() {
    play(
        r#"
        shoal run -d --name bomb --init --pids-limit 30 --cpus 0.2 busybox sh -c \
            'b() { b & b & exec sleep 1000; }; b & exec sleep 1000'
        group=$(ls -d /sys/fs/cgroup/pids 2>&- || echo /sys/fs/cgroup)$PARENT/$(shoal inspect -f '{{.Id}}' bomb)
        timeout 30 sh -c "while grep -q 'max 0' $group/pids.events; do sleep 0.05; done"
        [ $(cat $group/pids.current) -le 30 ]
        is alive inside 'echo alive'
        shoal rm -f bomb
        [ ! -e $group ]
    "#,
    );
}

/// Without project quotas in the kernel, only the refusal can be seen.
#[test]
fn root_size_limits_hold_or_are_refused() {
    play(
        r#"
        quotas=$(mktemp -d -p .)
        truncate -s 64m disk
        mkfs.ext4 -q -I 256 -O project,quota disk
        fill='dd if=/dev/zero of=/v/big bs=1M count=8'
        if mount -o loop,prjquota disk $quotas; then
            root=$(shoal info -f '{{.DockerRootDir}}')
            for part in containers volumes; do mkdir $quotas/$part; mount --bind $quotas/$part $root/$part; done
            fails 'quota exceeded' inside "mkdir /v; $fill" --storage-opt size=4m
            inside "mkdir /v; $fill" --storage-opt size=16m
            fails 'quota exceeded' inside "$fill" --mount src=small,dst=/v,volume-opt=size=4m
        else
            fails "'pquota' mount option" inside true --storage-opt size=4m
            fails 'no quota support' shoal volume create -o size=4m small
            is '' shoal volume ls -q
        fi
    "#,
    );
}
