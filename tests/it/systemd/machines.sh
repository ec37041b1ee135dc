#!/usr/bin/env bash
# Throwaway Debian machines in namespaces, with systemd as process 1 and a running sshd.
#
# $DEBIAN_ROOT is the root file system that they start from; it is never written. $LAB is a directory for their disks.
# The machines share a switch with a network of its own, the "desk" at 10.98.0.254. No traffic leaves this computer.
#
#   machines.sh up N...         boots machine mN at 10.98.0.N, and waits for it. Its disk survives reboots and `off`.
#   machines.sh on N COMMAND    runs a command there as root
#   machines.sh desk COMMAND    runs a command at the desk, where `ssh root@mN` and `ssh admin@mN` (with sudo) work
#   machines.sh wait N          waits until the machine has booted
#   machines.sh off N           cuts its power
#   machines.sh down            removes all machines and $LAB
#
# The machine's `/` is $LAB/mN/root, apart from /usr. CGROUPS=hybrid gives it this computer's version 1 controllers.
set -euo pipefail
self=$(realpath "$0")
: "${LAB:?}"

init_of() { pgrep --parent "$(cat "$LAB/m$1/pid")"; }

# The machine's own subtree in each hierarchy that it uses.
cgroups_of() {
    local types=cgroup2
    [ "${2:-${CGROUPS:-}}" = hybrid ] && types=cgroup,cgroup2
    findmnt --noheadings --list --types $types --output TARGET | sort -u | sed "s|$|/$(cat "$LAB/name")-m$1|"
}

remove_cgroups() {
    for group in $(cgroups_of "$1" hybrid); do
        for _ in $(seq 100); do
            [ -d "$group" ] || break
            find "$group" -depth -type d -delete 2>/dev/null || sleep 0.05
        done
    done
}

make_desk() {
    mkdir -p "$LAB/bin"
    echo "shoal-lab-$(head -c4 /dev/urandom | od -An -tx4 | tr -d ' ')" >"$LAB/name"
    touch "$LAB/net"
    unshare --net="$LAB/net" sh -ec 'ip link set lo up; ip link add br0 up type bridge; ip address add 10.98.0.254/24 dev br0'
    ssh-keygen -q -t ed25519 -N '' -f "$LAB/key"
    printf '%s\n' "IdentityFile $LAB/key" "UserKnownHostsFile $LAB/known_hosts" 'KexAlgorithms curve25519-sha256' >"$LAB/ssh_config"
    printf '#!/bin/sh\nexec %s -F %s "$@"\n' "$(command -v ssh)" "$LAB/ssh_config" >"$LAB/bin/ssh"
    chmod +x "$LAB/bin/ssh"
}

# Only /usr is an overlay, because the layers of containers can't be stored on one.
make_disk() {
    local dir=$LAB/m$1 root=$LAB/m$1/root
    mkdir -p "$root"/{usr,dev,proc,sys} "$dir"/{upper,work}
    find "$DEBIAN_ROOT" -mindepth 1 -maxdepth 1 ! -name usr ! -name dev ! -name proc ! -name sys -exec cp -a -t "$root" {} +
    echo "m$1" >"$root/etc/hostname"
    printf '127.0.0.1 localhost\n10.98.0.%s m%s\n' "$1" "$1" >"$root/etc/hosts"
    tr -d - </proc/sys/kernel/random/uuid >"$root/etc/machine-id"
    rm -f "$root"/etc/ssh/ssh_host_*
    ssh-keygen -q -t ed25519 -N '' -f "$root/etc/ssh/ssh_host_ed25519_key"
    install -m 644 "$LAB/key.pub" "$root/etc/ssh/authorized_keys"
    printf '%s\n' 'AuthorizedKeysFile /etc/ssh/authorized_keys' 'HostKey /etc/ssh/ssh_host_ed25519_key' >"$root/etc/ssh/sshd_config.d/lab.conf"
    echo 'admin:*:1000:100::/tmp:/bin/sh' >>"$root/etc/passwd"
    echo 'admin ALL=(ALL) NOPASSWD: ALL' >"$root/etc/sudoers.d/admin"
    echo "10.98.0.$1 $(cat "$root/etc/ssh/ssh_host_ed25519_key.pub")" >>"$LAB/known_hosts"
    printf 'Host m%s\n  HostName 10.98.0.%s\n' "$1" "$1" >>"$LAB/ssh_config"
    # These would change the kernel that all machines share.
    for unit in systemd-binfmt systemd-modules-load systemd-sysctl systemd-pstore fstrim e2scrub_reap; do
        ln -sf /dev/null "$root/etc/systemd/system/$unit.service"
    done
}

# Boots the machine again and again. The kernel reports a reboot in a PID namespace as death by SIGHUP.
power() {
    local status=129
    while [ $status = 129 ]; do
        status=0
        (
            echo $BASHPID >"$LAB/m$1/pid"
            exec unshare --mount --uts --ipc --net --pid --fork --kill-child "$self" boot "$1"
        ) || status=$?
        nsenter --net="$LAB/net" ip link delete "p$1" || true
        remove_cgroups "$1"
    done
    rm "$LAB/m$1/pid"
}

boot() {
    ip link add eth0 address "$(printf '02:00:00:00:00:%02x' "$1")" type veth peer name "p$1" netns "$LAB/net"
    nsenter --net="$LAB/net" ip link set "p$1" master br0 up
    ip address add "10.98.0.$1/24" dev eth0
    ip link set eth0 up
    ip route add default via 10.98.0.254
    for group in $(cgroups_of "$1"); do
        mkdir -p "$group"
        for file in cpuset.cpus cpuset.mems; do
            [ ! -f "$group/tasks" ] || [ ! -f "$group/$file" ] || cat "$group/../$file" >"$group/$file"
        done
        echo 0 >"$group/cgroup.procs"
    done
    exec unshare --cgroup "$self" start_systemd "$1"
}

start_systemd() {
    local dir=$LAB/m$1 controllers
    controllers=$(findmnt --noheadings --list --types cgroup --output TARGET | sort -u)
    mount --bind "$dir/root" "$dir/root"
    cd "$dir/root"
    mount -t overlay overlay -o "lowerdir=$DEBIAN_ROOT/usr,upperdir=$dir/upper,workdir=$dir/work" usr
    mount -t tmpfs -o mode=755 tmpfs dev
    cp -a /dev/{null,zero,full,random,urandom,tty} dev/
    mkdir dev/{pts,shm,net}
    cp -a /dev/net/tun dev/net/
    mount -t devpts -o newinstance,ptmxmode=666,mode=620,gid=5 devpts dev/pts
    ln -s pts/ptmx dev/ptmx
    mount -t proc proc proc
    mount --bind proc/sys/net proc/sys/net
    mount --rbind proc/sys proc/sys
    mount -o remount,bind,ro proc/sys
    # Programs tell one boot from the next by this file.
    cat /proc/sys/kernel/random/uuid >dev/.boot_id
    mount --bind dev/.boot_id proc/sys/kernel/random/boot_id
    mount -t sysfs -o ro sysfs sys
    if [ "${CGROUPS:-}" = hybrid ] && [ -n "$controllers" ]; then
        mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
        for path in $controllers; do
            mkdir ".$path"
            mount -t cgroup -o "$(basename "$path" | sed 's/^systemd$/none,name=systemd/')" cgroup ".$path"
        done
        mkdir sys/fs/cgroup/unified
        mount -t cgroup2 cgroup2 sys/fs/cgroup/unified
    else
        mount -t cgroup2 cgroup2 sys/fs/cgroup
    fi
    pivot_root . mnt
    hash -r
    umount --lazy /mnt
    mount --make-rshared /
    exec setpriv --bounding-set -sys_time,-sys_module,-sys_rawio env -i container=other /lib/systemd/systemd
}

on() {
    local init
    init=$(init_of "$1")
    shift
    nsenter --target "$init" --mount --uts --ipc --net --pid --cgroup --root --wd \
        env -i HOME=/root PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin "$@"
}

wait_for_boot() {
    local state
    for _ in $(seq 600); do
        state=$(on "$1" systemctl is-system-running --wait 2>&1) || true
        case $state in running | degraded) return ;; esac
        sleep 0.1
    done
    echo "machine m$1 did not boot: $state" >&2
    cat "$LAB/m$1/log" >&2
    return 1
}

off() {
    while [ -f "$LAB/m$1/pid" ] && [ -d "/proc/$(cat "$LAB/m$1/pid")" ]; do
        kill -KILL "$(init_of "$1")" 2>/dev/null || true
        sleep 0.05
    done
    remove_cgroups "$1"
}

command=$1
shift
case $command in
up)
    : "${DEBIAN_ROOT:?}"
    [ -f "$LAB/name" ] || make_desk
    for number; do
        [ -d "$LAB/m$number" ] || make_disk "$number"
        setsid --fork "$self" power "$number" </dev/null &>"$LAB/m$number/log"
    done
    for number; do wait_for_boot "$number"; done
    ;;
down)
    for dir in "$LAB"/m[0-9]*; do [ ! -d "$dir" ] || off "${dir##*/m}"; done
    umount "$LAB/net" 2>/dev/null || true
    [ ! -f "$LAB/name" ] || rm -rf --one-file-system "$LAB"
    ;;
desk) PATH=$LAB/bin:$PATH exec nsenter --net="$LAB/net" "$@" ;;
wait) wait_for_boot "$1" ;;
on | off | power | boot | start_systemd) "$command" "$@" ;;
*) echo "unknown command: $command" >&2 && exit 2 ;;
esac
