# shellcheck shell=bash disable=SC2154 # run.sh reads this file, and has set the variables.
# A cluster of two architectures: its manager is a host of the playground on this machine, and its worker is the guest.
. "$here/steps.sh"
export SHOAL_PLAYGROUND=$work/playground
export SHOAL_HOST=unix://$SHOAL_PLAYGROUND/hosts/manager1/run/shoal.sock
# The two share a clock, so the guest is as slow as it seems.
# shellcheck disable=SC2034 # `soon` reads it.
soon_seconds=240

shoal() { "$native" "$@"; }
on_manager() { shoal playground exec manager1 -- "$@"; }
on_arm() { on_manager "$native" --host tcp://10.99.0.200:2375 "$@"; }
nodes_of() { shoal svc ps --filter desired-state=running --format '{{.Node}}' "$1" | sort | xargs; }

switch_on() {
    local in_switch=(nsenter --net="$SHOAL_PLAYGROUND/netns/switch")
    shoal playground up --managers 1 --workers 0 >/dev/null
    # A busy guest is silent for longer than the usual limit of a node.
    shoal swarm update --dispatcher-heartbeat 10s >/dev/null
    "${in_switch[@]}" ip tuntap add guest mode tap
    "${in_switch[@]}" ip link set guest master br0 up
    mkdir "$SHOAL_PLAYGROUND/hosts/arm"
    "${in_switch[@]}" "${qemu[@]}" -netdev tap,id=wire,ifname=guest,script=no,downscript=no \
        -device virtio-net-device,netdev=wire </dev/null &>"$SHOAL_PLAYGROUND/hosts/arm/daemon.log" &
    guest=$!
}

switch_off() {
    [ -z "${guest:-}" ] || { kill "$guest" && wait "$guest"; } || true
    shoal playground down >/dev/null
    rm -rf --one-file-system "$work"
}

# `blob TYPE FILE` moves the file into the layout, and prints the fields of its descriptor.
blob() {
    local digest
    digest=$(sha256sum <"$2" | head -c 64)
    printf '"mediaType": "application/vnd.oci.image.%s", "digest": "sha256:%s", "size": %s' "$1" "$digest" "$(wc -c <"$2")"
    mv "$2" "layout/blobs/sha256/$digest"
}

# `manifest ARCHITECTURE BUSYBOX` adds an image to the layout, and prints its entry for an index.
manifest() {
    local platform="\"os\": \"linux\", \"architecture\": \"$1\""
    pack_image "$2" layer
    echo "{$platform, \"config\": {}, \"rootfs\": {\"type\": \"layers\", \"diff_ids\": [\"sha256:$(sha256sum <layer | head -c 64)\"]}}" >config
    echo "{\"schemaVersion\": 2, \"config\": {$(blob config.v1+json config)}, \"layers\": [{$(blob layer.v1.tar layer)}]}" >manifest
    echo "{$(blob manifest.v1+json manifest), \"platform\": {$platform}}"
}

the_guest_joins() {
    soon prints aarch64 on_arm info --format '{{.Architecture}}'
    # The first handshakes can miss their deadline, while QEMU translates the code.
    soon on_arm join --token "$(shoal join-token --quiet worker)" 10.99.0.1
    soon prints 'ready aarch64' shoal node inspect --format '{{.Status.State}} {{.Description.Platform.Architecture}}' arm
}

the_manager_loads_an_image_for_both() {
    mkdir -p layout/blobs/sha256
    echo '{"imageLayoutVersion": "1.0.0"}' >layout/oci-layout
    echo "{\"schemaVersion\": 2, \"manifests\": [$(manifest amd64 "$(command -v busybox)"), $(manifest arm64 "$root/bin/busybox")]}" >index
    echo "{\"schemaVersion\": 2, \"manifests\": [{$(blob index.v1+json index),
        \"annotations\": {\"io.containerd.image.name\": \"docker.io/library/both:latest\"}}]}" >layout/index.json
    tar -c -C layout . | shoal load
    shoal network create --driver overlay --attachable inner
}

each_node_gets_its_own_platform_and_reaches_the_other() {
    shoal svc create -d --name on-arm --init --network inner --constraint node.platform.arch==arm64 --route arm.test:80 \
        both httpd -f -h /www
    shoal svc create -d --name on-amd --init --network inner --constraint node.platform.arch==amd64 both httpd -f -h /www
    soon prints aarch64 visit manager1 --insecure --resolve arm.test:443:127.0.0.1 https://arm.test/cgi-bin/machine
    soon prints x86_64 on_arm exec "$(on_arm ps -q)" wget -qO- http://on-amd/cgi-bin/machine
    soon shoal net check
}

an_image_for_one_architecture_stays_there() {
    pack_image "$(command -v busybox)" amd64.tar
    shoal import amd64.tar only-amd
    shoal svc create -d --name single --init --replicas 2 only-amd sleep 9999
    soon prints 'manager1 manager1' nodes_of single
    shoal svc rm single
}

each_platform_is_built_on_a_node_of_its_kind() {
    mkdir context
    printf 'FROM both\nRUN uname -m >/www/built\n' >context/Dockerfile
    shoal node update --label-add shoal.builder=true arm
    shoal image push --cluster both
    shoal build --platform linux/amd64,linux/arm64 --tag built context
    shoal svc create -d --name everywhere --init --mode global --publish mode=host,published=8080,target=80 built httpd -f -h /www
    soon prints x86_64 visit manager1 http://10.99.0.1:8080/built
    soon prints aarch64 visit manager1 http://10.99.0.200:8080/built
}

# `btrfs send` describes a file that shares blocks with another one as clones, here at multiples of 4 KiB.
a_volume_goes_to_the_machine_with_larger_pages() {
    local files sum
    shoal node update --availability pause arm
    shoal svc create -d --name db --init --mount src=data,dst=/data both sleep 9999
    soon prints 1/1 shoal svc ls --filter name=db --format '{{.Replicas}}'
    shoal node update --availability active arm
    shoal volume update data --copies 1 --copy-every 2s --size 64m
    soon prints btrfs shoal volume inspect --cluster --format '{{.Layout}}' data
    soon prints 1/1 shoal svc ls --filter name=db --format '{{.Replicas}}'
    files=$(shoal volume inspect --format '{{.Mountpoint}}' data)
    on_manager sh -ec "cd $files; head -c 1M /dev/urandom >first; cp --reflink=always first second
        dd if=/dev/urandom of=second bs=4k seek=1 count=1 conv=notrunc,fsync status=none"
    sum=$(on_manager cat "$files/second" | sha256sum)
    soon has_copy_since "$(date +%s)"
    shoal volume move data arm
    soon prints arm nodes_of db
    soon prints "$sum" sum_on_arm
}

has_copy_since() {
    local time
    time=$(shoal volume inspect --cluster --format '{{range .Copies}}{{.AsOf}}{{end}}' data | grep ^2) &&
        (($(date -d "$time" +%s) > $1))
}

sum_on_arm() { on_arm exec "$(on_arm ps -q --filter label=com.docker.swarm.service.name=db)" cat /data/second | sha256sum; }

trap switch_off EXIT
cd "$work" || exit
switch_on
steps the_guest_joins the_manager_loads_an_image_for_both
end_if_any_failed
steps each_node_gets_its_own_platform_and_reaches_the_other an_image_for_one_architecture_stays_there \
    each_platform_is_built_on_a_node_of_its_kind a_volume_goes_to_the_machine_with_larger_pages
end_if_any_failed
echo "guest: every step passed (at $SECONDS s)"
