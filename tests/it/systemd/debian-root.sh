#!/usr/bin/env bash
# Prints the path of the Debian root file system that machines.sh boots. It is made once, below `target`.
set -euo pipefail
[ -z "${DEBIAN_ROOT:-}" ] || exec echo "$DEBIAN_ROOT"
target=$(realpath -m "${CARGO_TARGET_DIR:-$(dirname "$0")/../../../target}")
root=$target/debian-root-$(sha256sum <"$0" | head -c 8)
mkdir -p "$target"
exec 9>"$target/debian-root.lock"
flock 9
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
if [ ! -d "$root" ]; then
    packages=systemd,systemd-sysv,libpam-systemd,dbus,openssh-server,sudo,iproute2,iputils-ping,procps,curl,kmod
    packages+=,ufw,firewalld,nftables,iptables,systemd-resolved
    rm -rf --one-file-system "$root.part"
    # In a mount namespace, so that no mount stays behind if it is interrupted.
    unshare --mount mmdebstrap --quiet --mode=root --variant=apt --include=$packages \
        --dpkgopt=force-unsafe-io --dpkgopt='path-exclude=/usr/share/'{doc,info,locale,man}'/*' \
        --customize-hook='chroot "$1" systemctl --quiet disable ufw firewalld nftables systemd-resolved' \
        bookworm "$root.part" "deb ${DEBIAN_MIRROR:-http://deb.debian.org/debian} bookworm main" >&2
    rm -f "$root.part/etc/resolv.conf"
    touch "$root.part/etc/resolv.conf"
    mv "$root.part" "$root"
fi
echo "$root"
