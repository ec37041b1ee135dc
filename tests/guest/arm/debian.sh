#!/usr/bin/env bash
# Unpacks Debian's packages for ARM, once, below `target`, and prints the directory.
#
#   debian.sh root          the guest's programs
#   debian.sh armhf         a busybox for 32-bit ARM
#   debian.sh kernel-4k     the kernel of Debian 12
#   debian.sh kernel-16k    the kernel of Debian 13 with pages of 16 KiB, as a Raspberry Pi 5 has them
#
# apt works with a state of its own, and nothing is installed or run. So this machine needs no foreign architecture.
set -euo pipefail
cache=$(realpath -m "${CARGO_TARGET_DIR:-$(dirname "$0")/../../../target}")/guest
done=$cache/arm-$1-$(sha256sum <"$0" | head -c 8)
part=$done.part

# `use_archive SUITE ARCHITECTURE`
use_archive() {
    mkdir -p "$part"/apt/{etc/apt/{apt.conf.d,preferences.d},var/lib/dpkg,var/cache/apt/archives/partial}
    touch "$part/apt/var/lib/dpkg/status"
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] ${DEBIAN_MIRROR:-http://deb.debian.org/debian} $1 main" \
        >"$part/apt/etc/apt/sources.list"
    export APT_CONFIG=$part/apt/config
    printf '%s "%s";\n' Dir "$part/apt" APT::Architecture "$2" APT::Architectures "$2" APT::Sandbox::User root \
        APT::Install-Recommends false Acquire::Languages none >"$APT_CONFIG"
    apt-get update -qq --error-on=any
    cd "$part/apt/var/cache/apt/archives"
}

unpack_with_dependencies() {
    apt-get install -qq --download-only "$@"
    for package in *.deb; do dpkg-deb -x "$package" "$part"; done
}

# `unpack_kernel PACKAGE` takes the package that always depends on the current kernel. It leaves out drivers for hardware.
unpack_kernel() {
    local package modules
    package=$(apt-cache depends "$1" | grep -m1 -o 'linux-image-[0-9].*')
    apt-get download -qq "$package"
    dpkg-deb -x ./*.deb "$part"
    [ -d "$part/lib" ] || mv "$part/usr/lib" "$part/lib"
    modules=$(echo "$part"/lib/modules/*)
    rm -rf "${part:?}/usr" "$modules/kernel/sound"
    find "$modules/kernel/drivers" -type f -regextype egrep \
        ! -regex '.*/drivers/((block|virtio|net|net/vxlan|net/wireguard)/[^/]*|char/hw_random/.*)' -delete
    depmod -b "$part" "${modules##*/}"
}

mkdir -p "$cache"
exec 9>"$done.lock"
flock 9
if [ ! -d "$done" ]; then
    rm -rf "$part"
    case $1 in
    root)
        use_archive bookworm arm64
        unpack_with_dependencies bash coreutils grep kmod iproute2 curl btrfs-progs socat busybox-static
        ;;
    armhf)
        use_archive bookworm armhf
        unpack_with_dependencies busybox-static
        ;;
    kernel-4k)
        use_archive bookworm arm64
        unpack_kernel linux-image-arm64
        ;;
    kernel-16k)
        use_archive trixie arm64
        unpack_kernel linux-image-arm64-16k
        ;;
    *) echo "unknown part: $1" && exit 2 ;;
    esac
    rm -rf "$part/apt" "$part"/usr/share/{doc,info,locale,man}
    mv "$part" "$done"
fi >&2
echo "$done"
