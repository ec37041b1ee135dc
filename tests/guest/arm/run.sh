#!/usr/bin/env bash
# Runs a case of `cargo xtask guest` on Debian's kernel for ARM, under QEMU.
#
#   run.sh arm BINARY             alone.sh on a Cortex-A72 with pages of 4 KiB, as in a Raspberry Pi 4
#   run.sh arm-16k BINARY         alone.sh on a Cortex-A76 with pages of 16 KiB, as in a Raspberry Pi 5
#   run.sh mixed BINARY NATIVE    mixed.sh: that second machine in a cluster with a host of this one
#
# BINARY is a `shoal` for ARM, and NATIVE one for this machine.
. "${0%/*}/../../it/harness/scene.sh"
set -o pipefail
here=$(realpath "${0%/*}")
binary=$(realpath "$2")
# Longest time for a guest, by this machine's clock.
wall_time_max=60m

root=$("$here/debian.sh" root)
armhf=$("$here/debian.sh" armhf)
work=$(mktemp -d /var/tmp/shoal-arm.XXXXXX)
trap 'rm -rf --one-file-system "$work"' EXIT

# `pack_image BUSYBOX FILE` writes the files of an image as an archive. Its page says which CPU architecture serves it.
pack_image() {
    local files=$work/image
    mkdir -p "$files"/{bin,tmp,www/cgi-bin}
    cp "$1" "$files/bin/busybox"
    for name in sh cat grep sleep uname unshare mkdir httpd wget dd; do ln -s busybox "$files/bin/$name"; done
    printf '#!/bin/sh\necho\nuname -m\n' >"$files/www/cgi-bin/machine"
    chmod +x "$files/www/cgi-bin/machine"
    tar -cf "$2" -C "$files" .
    rm -r "$files"
}

# The first file system only loads the drivers of the disk.
make_initrd() {
    local files=$work/first release number=10
    release=$(ls "$kernel/lib/modules")
    mkdir -p "$files"/{dev,root,modules}
    cp "$root/bin/busybox" "$files"
    modprobe --dirname "$kernel" --set-version "$release" --show-depends --all crc32c_generic virtio_mmio virtio_blk ext4 |
        awk '$1 == "insmod" && !seen[$2]++ { print $2 }' |
        while read -r module; do
            xz --decompress --stdout --force "$module" >"$files/modules/$number"
            number=$((number + 1))
        done
    cat >"$files/init" <<'END'
#!/busybox sh
for module in /modules/*; do /busybox insmod $module; done
/busybox mount -t devtmpfs dev /dev
/busybox mount -t ext4 -o noinit_itable /dev/vda /root
exec /busybox switch_root /root /bin/bash /opt/tests/guest/arm/init.sh
END
    chmod +x "$files/init"
    (cd "$files" && find . | busybox cpio -o -H newc) >"$work/initrd" 2>/dev/null
}

make_disk() {
    local files=$work/files
    cp -a "$root" "$files"
    mkdir -p "$files"/{dev,proc,sys,run,tmp,root,var/tmp,usr/local/bin,opt/tests/{guest,it/harness}}
    cp -a "$kernel/lib/modules" "$files/lib"
    cp "$binary" "$files/usr/local/bin/shoal"
    cp -r "$here" "$files/opt/tests/guest"
    cp "$here"/../../it/harness/{checks,scene}.sh "$files/opt/tests/it/harness"
    pack_image "$root/bin/busybox" "$files/root/arm64.tar"
    pack_image "$armhf/bin/busybox" "$files/root/armhf.tar"
    mkfs.ext4 -q -F -b 4096 -d "$files" "$work/disk" 16G >/dev/null
    rm -rf "$files"
}

# `prepare KERNEL PROCESSOR WORDS` sets `qemu` to the command that boots. The kernel hands WORDS to init.sh as variables.
prepare() {
    kernel=$("$here/debian.sh" "$1")
    make_initrd
    make_disk
    qemu=(
        timeout --foreground "$wall_time_max" qemu-system-aarch64 -nodefaults -nographic -no-reboot -serial stdio
        -machine virt -accel tcg -cpu "$2" -m 3G
        -kernel "$kernel"/boot/vmlinuz-* -initrd "$work/initrd" -append "console=ttyAMA0 panic=-1 quiet $3"
        -drive "file=$work/disk,id=disk,if=none,format=raw,cache=unsafe" -device "virtio-blk-device,drive=disk"
    )
}

# The guest's clock counts instructions, so its timeouts hold however busy this machine is.
alone() {
    "${qemu[@]}" -icount shift=0,align=off,sleep=on </dev/null | tee "$work/console"
    grep -q '^guest: every step passed' "$work/console"
}

case $1 in
arm)
    prepare kernel-4k cortex-a72 'script=alone.sh page_kib=4'
    alone
    ;;
arm-16k)
    prepare kernel-16k cortex-a76 'script=alone.sh page_kib=16'
    alone
    ;;
mixed)
    native=$(realpath "$3")
    prepare kernel-16k cortex-a76 script=worker.sh
    . "$here/mixed.sh"
    ;;
*) fail "unknown case: $1" ;;
esac
