# shellcheck shell=bash
# A changed container becomes an image, travels in an archive, and what is left over is pruned.
docker run --name box busybox sh -c 'echo changed >/note; busybox ln /note /twin'
docker commit -a me -m why -c 'CMD ["cat", "/note"]' box own:1
prints $'why\n*' docker history --format '{{.Comment}}' own:1
id=$(docker images -q own:1)
docker save own:1 busybox | gzip -1 >stick.tgz
docker rm box
docker rmi own:1
refused 'No such image' docker image inspect own:1
prints '*Loaded image: own:1*' docker load -i stick.tgz
prints "$id" docker images -q own:1
prints changed docker run --rm own:1

# Through skopeo and back, every byte stays. umoci sees the same files, and adds a layer with a link to one below.
docker save -o own.tar own:1
skopeo --insecure-policy copy -q --preserve-digests oci-archive:own.tar oci:layout:docker.io/library/own:1
docker rmi own:1
tar -C layout -c . | docker load
docker save own:1 | cmp - own.tar
skopeo --insecure-policy copy -q oci-archive:own.tar oci:second:base
umoci unpack --image second:base bundle
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
prints 'changed 2' sh -c 'cd bundle/rootfs; echo $(cat twin; stat -c %h note)'
ln bundle/rootfs/note bundle/rootfs/third
tar -C bundle/rootfs -cf link.tar note third
tar --delete -f link.tar note
umoci raw add-layer --image second:base --tag linked link.tar
skopeo --insecure-policy copy -q oci:second:linked oci-archive:linked.tar:docker.io/library/linked:1
docker load -i linked.tar
docker run --rm linked:1 sh -c 'test /note -ef /third'
docker save -o back.tar linked:1
cmp <(skopeo inspect --raw oci:second:linked) <(skopeo inspect --raw oci-archive:back.tar)
docker rmi linked:1

# A name that moves leaves a dangling image. Two unused images share a layer, which can be reclaimed.
docker run --name box busybox dd if=/dev/zero of=/big bs=1000000 count=3
docker commit -c 'LABEL keep=no' box own:2
old=$(docker images -q own:2)
docker commit -c 'LABEL keep=yes' box own:2
prints "$old" docker images -q -f dangling=true
prints '*own *2 *0B*' docker system df -v
prints 'Images 3MB*' shoal system df --format '{{.Type}} {{.Reclaimable}}'
prints '*<untagged>*' shoal images -a --tree
prints $'IMAGE *\nbusybox:latest * U\n└─ linux/* U\nown:1 *' shoal images --tree
docker image prune -f --filter until=1h
docker image prune -f --filter 'label!=keep'
prints "$old" docker images -q -f dangling=true
prints "*sha256:$old*" docker image prune -f
prints '' docker images -q -f dangling=true
docker image prune -af --filter label=keep=yes
prints own:1 docker images --format '{{.Repository}}:{{.Tag}}' own
