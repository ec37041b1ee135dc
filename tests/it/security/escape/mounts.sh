# shellcheck shell=dash
# The scripts of mounts.rs.
set -e

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
hostile_subpaths() {
    refused 'escapes the base' inside true --mount type=image,src=hostile,dst=/i,image-subpath=out
    mkdir empty
    inside "cd /v; mkdir dir; busybox ln -s $PWD/bait link; busybox ln -s .. up; busybox ln -s $PWD/empty fill" -v vol:/v
    for path in link link/secret up fill; do
        refused 'escapes the base' inside true --mount src=vol,dst=/etc,volume-subpath=$path
    done
    rmdir empty
    refused 'relative path within the volume' inside true --mount src=vol,dst=/v,volume-subpath=dir/../..
    shoal create --name still --mount src=vol,dst=/v,volume-subpath=link busybox true
    refused 'escapes the base' shoal cp still:/v/secret stolen
    refused 'escapes the base' shoal cp hostile.tar still:/v
    shoal run -d -v vol:/v -w /v busybox sh -c \
        'while :; do for name in dir link; do busybox mv -T $name x; busybox mv -T x $name; done; done'
    for _ in $(seq 20); do
        inside 'rm -f /v/secret' --mount src=vol,dst=/v,volume-subpath=x || true
    done
}
