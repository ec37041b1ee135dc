# shellcheck shell=dash
# The scripts of remap.rs.
set -e

own_files_and_network() {
    idle box -v vol:/v --cap-add NET_ADMIN
    is '0 300000 65536' shoal exec box cat /proc/self/uid_map
    is 300000 stat -c %u "/proc/$(shoal inspect -f '{{.State.Pid}}' box)"
    shoal exec box sh -ec 'touch /bin/busybox /new /v/old /etc/hosts /dev/x; rm /bin/nc; busybox chown 7:8 /new
            ip addr add 192.0.2.1/32 dev lo; echo > /dev/stdout'
    is out inside 'echo out > /dev/stdout' -u web --init --read-only
    has '1000 5' inside 'stat -c "%u %g" /dev/console' -t -u web
    inside 'ping -c 1 192.0.2.1' --network container:box --pid container:box
    inside 'touch /b/x' -v "$PWD/made/here:/b"
    is '0 300000' sh -c 'stat -c %u made made/here | xargs'
    echo in > file; shoal cp file box:/; shoal cp file box:/v
    is '0:0 0:0' shoal exec box stat -c %u:%g /file /v/file
    shoal cp box:/new - | tar tv --numeric-owner | grep ' 7/8 '
    printf 'FROM busybox\nRUN --mount=type=cache,dst=/c touch /c/x' | shoal build -
    shoal commit box saved
    is '7:8 0:0' shoal run --rm --userns host -v vol:/v saved stat -c %u:%g /new /v/file
}

nobody_on_the_host() {
    mkdir private; ln -s private link; refused 'Permission denied' inside 'touch /b/x' -v "$PWD/link/new:/b"
    mkdir bait; echo secret > bait/file; chmod 600 bait/file
    refused 'Permission denied' inside 'cat /b/file' -v "$PWD/bait:/b" --cap-add ALL
    shoal volume create -o type=none -o o=bind -o "device=$PWD/bait" bound
    refused 'Permission denied' inside 'cat /b/file' -v bound:/b
    refused "can't unmount" inside 'busybox umount /proc/sys' --cap-add ALL
    refused 'permission denied' inside 'mount -o remount,bind,rw /v' --cap-add ALL -v vol:/v:ro
    for flag in --privileged --pid=host --network=host; do refused 'user namespaces' inside true $flag; done
    idle plain --userns host --network host
    refused '--userns host' inside true --network container:plain
}
