# shellcheck shell=dash
# The scripts of mounts.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
set -e

mount_propagation() {
    mkdir src; mount -t tmpfs t src; mkdir src/in src/out
    refused 'is not a shared mount' inside true -v "$PWD/src:/s:rshared"
    mount --make-rshared /
    idle box --privileged -v "$PWD/src:/private" -v "$PWD/src:/slave:rslave" -v "$PWD/src:/shared:rshared"
    mount -t tmpfs t src/in; touch src/in/x
    is '/shared/in/x /slave/in/x' shoal exec box sh -c 'echo /*/in/x'
    for way in private slave shared; do shoal exec box mount -t tmpfs from-$way /$way/out; done
    is from-shared grep -o '^from-[a-z]*' /proc/mounts
    no_match "$PWD.*/rootfs" /proc/mounts
    bind=type=bind,src=$PWD/src,dst=/s
    is '' inside 'ls /s/in' --mount "$bind,bind-recursive=disabled"
    refused Read-only inside 'touch /s/in/y' --mount "$bind,ro"
    inside 'touch /s/in/y; ! touch /s/y' --mount "$bind,ro,bind-recursive=writable"
    has 'size=1024k,mode=700' inside 'grep " /t " /proc/mounts' --mount type=tmpfs,dst=/t,tmpfs-size=1m,tmpfs-mode=700
}

device_volume_before_restart() {
    refused 'missing required option: "device"' shoal volume create -o type=nfs
    shoal volume create -o type=nofs -o device=x bad
    refused 'failed to mount local volume' inside true -v bad:/v
    shoal volume create -o type=tmpfs -o device=tmpfs -o o=size=1m,uid=7 memory
    idle box -v memory:/v
    shoal exec box touch /v/kept
    mkdir data; shoal volume create -o type=none -o o=bind -o "device=$PWD/data" bound
    shoal create --name still -v bound:/etc busybox true
    echo copied > file; shoal cp file still:/etc
    has root: cat data/passwd data/file
    refused Read-only inside 'touch /v/x' --mount "dst=/v,volume-opt=type=none,volume-opt=device=$PWD/data,\"volume-opt=o=bind,ro\""
    # What a daemon leaves that is killed during a start.
    mount --bind data "$(shoal volume inspect -f '{{.Mountpoint}}' bound)"
}

device_volume_after_restart() {
    for _ in 1 2; do is 'kept 7' inside 'ls /v; stat -c %u /v' -v memory:/v; done
    shoal rm -f box still
    no_match "$PWD.*/_data" /proc/mounts
    mount --bind data "$(shoal volume inspect -f '{{.Mountpoint}}' bound)"
    shoal volume rm bound
    is copied cat data/file
}

parts_of_volumes_and_images() {
    inside 'mkdir /v/sub /v/empty; echo one > /v/sub/file' -v vol:/v
    is one inside 'cat /f' --mount src=vol,dst=/f,volume-subpath=sub/file
    has root: inside 'cat /etc/passwd' --mount src=vol,dst=/etc,volume-subpath=empty
    refused 'cannot access path' inside true --mount src=vol,dst=/v,volume-subpath=none
    echo two > new; tar cf tools.tar new; shoal import tools.tar tools
    shoal create --name box --mount src=vol,dst=/v,volume-subpath=sub --mount type=image,src=tools,dst=/i \
        busybox sh -c 'cat /i/new; ! touch /i/x 2>&-'
    shoal cp new box:/v
    is 'file new' inside 'ls /v/sub' -v vol:/v
    is two shoal start -a box
    refused 'is using' shoal rmi tools
    shoal rm box; shoal rmi tools
    no_match "$PWD.*/mounts/" /proc/mounts
}

inherited_volumes() {
    shoal run --name first -v /v busybox touch /v/x
    is x shoal run --name second --volumes-from first -v /v busybox ls /v
    shoal rm -v first
    is x shoal start -a second
    shoal rm -v second
    is '' shoal volume ls -q
    refused 'plugin "other" not found' inside true --pull never --volume-driver other -v /v
    shoal volume create --label keep kept; shoal volume create named; shoal volume create
    shoal volume prune -f
    is 'kept named' shoal volume ls -q
    shoal volume prune -af --filter 'label!=keep'
    is kept shoal volume ls -q -f dangling=true
    refused "invalid filter 'dangling=[maybe]'" shoal volume ls -f dangling=maybe
    refused 'no such volume' shoal volume rm named
    events() { shoal events --since 1 --until "$(date +%s.%N)" -f type=volume --format '{{.Action}}' | sort -u; }
    is 'create destroy mount prune unmount' events
}

removals_with_mounts() {
    mkdir precious; echo kept > precious/file
    shoal volume create stuck; shoal volume create other
    home=$(dirname "$(shoal volume inspect -f '{{.Mountpoint}}' stuck)")
    mkdir "$home/_data/sub"; mount --bind precious "$home/_data/sub"
    refused 'unmount `' shoal volume rm stuck
    mv "$home" "$home/../.old"
}
