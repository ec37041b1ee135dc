# shellcheck shell=bash
# Process 1 of the guest for ARM: mounts what every machine has, runs the script that the kernel's command line names,
# and switches off.
export HOME=/root PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/opt/busybox
mkdir /opt/busybox
/bin/busybox --install -s /opt/busybox
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t devtmpfs dev /dev
mkdir /dev/{pts,shm}
mount -t devpts -o gid=5,mode=620,ptmxmode=666 devpts /dev/pts
mount -t tmpfs shm /dev/shm
mount -t tmpfs -o mode=755 run /run
ln -s /proc/self/fd /dev/fd
echo 'root:x:0:0::/root:/bin/bash' >/etc/passwd
echo 'root:x:0:' >/etc/group
echo '127.0.0.1 localhost' >/etc/hosts
touch /etc/resolv.conf
hostname arm
ip link set lo up
modprobe --all loop tun overlay virtio_net virtio-rng

cd && bash "${0%/*}/${script:?}"
poweroff -f
