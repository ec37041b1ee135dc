# shellcheck shell=bash
# The buttons of a provider's console, for test scripts. A snapshot has a host's data root, and a host has one at a time.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.

# `snapshot NAME` copies the disk of a running host, which stands still meanwhile.
snapshot() {
    rm -rf "$HOSTS/$1/snapshot"
    # The bind leaves out what is mounted below the data root.
    inside "$1" unshare -m sh -ec '
        trap "kill -CONT -1" EXIT; kill -STOP -1
        findmnt -rnt btrfs -o TARGET | xargs -r sync -f
        mkdir -p /run/disk; mount --bind "$0/data" /run/disk
        cp -a /run/disk "$0/snapshot"' "$HOSTS/$1"
}

# `put_back NAME` cuts a host's power, and boots it from its snapshot.
put_back() {
    local replace=(sh -ec 'find "$0/data" -mindepth 1 -delete; cp -a "$0/snapshot/." "$0/data"' "$HOSTS/$1")
    host kill "$1"
    if [ -e "$HOSTS/$1/disk.ext4" ]; then while_off "$1" "${replace[@]}"; else "${replace[@]}"; fi
    host reboot "$1"
}

# `boot_beside NAME COPY [unplugged]` boots the snapshot of NAME as the new host COPY, at the next free address.
boot_beside() {
    host add "$2"
    cp -a "$HOSTS/$1/snapshot/." "$HOSTS/$2/data"
    # The records on the disk name the original's paths and cgroups. The copy finds its own files at those paths,
    # and a boot id of its own keeps it from the cgroups.
    inside "$2" sh -ec '
        mount --bind "$1/data" "$0/data"; mount --bind "$1/run" "$0/run"; hostname "${0##*/}"
        cat /proc/sys/kernel/random/uuid >/run/boot_id
        mount --bind /run/boot_id /proc/sys/kernel/random/boot_id' "$HOSTS/$1" "$HOSTS/$2"
    [ "${3:-}" != unplugged ] || host unplug "$2"
    host start "$2"
}

# `renumber NAME ADDRESS` gives a host, running or not, another address in place of its own.
renumber() {
    nsenter --net="$NETNS/$1" sh -ec '
        ip -4 address flush dev eth0; ip address add "$0/24" dev eth0; ip route replace default dev eth0' "$2"
}
