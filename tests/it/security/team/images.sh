# shellcheck shell=bash
# shellcheck disable=SC2016 # The backticks and each `$` in single quotes are for another program.
# A deployer of `shop*` builds and runs images, beside the stack `bank` and an admin's images. The arguments select the parts to run.
. "${0%/*}/lib.sh"

# Docker Hub is out of reach, and this makes the daemons see that at once.
echo 'nameserver 127.0.0.1' >resolv.conf
for node in $(docker node ls --format '{{.Hostname}}'); do inside "$node" mount --bind "$PWD/resolv.conf" /etc/resolv.conf; done
open_port
invite dan --role deployer --stack 'shop*'
invite bob --role deployer --stack bank
dan() { as dan shoal "$@"; }
bob() { as bob shoal "$@"; }
image_of() { docker service inspect -f '{{.Spec.TaskTemplate.ContainerSpec.Image}}' "$1"; }
mkdir app try
# `dockerfile LINE…`, and then `try FLAG…` builds it for the shop.
dockerfile() { printf '%s\n' "$@" >try/Dockerfile; }
try() { dan build --stack shop "$@" try; }
# `run_as_dan NAME IMAGE FLAG…` makes a service of the shop.
run_as_dan() {
    dan svc create --name "shop_$1" --label com.docker.stack.namespace=shop --network shop_default --stop-signal KILL --update-monitor 100ms \
        "${@:3}" "$2" sleep 600
}

cat >app/compose.yaml <<'END'
services:
  web:
    image: postgres
    build: .
    command: sleep 600
    stop_signal: SIGKILL
    deploy: {mode: global, update_config: {parallelism: 0, monitor: 100ms}}
END
printf '%s\n' 'FROM busybox' 'COPY word /' 'RUN uname -m >/machine' >app/Dockerfile

names() {
    echo vault >app/word
    has 'shoal stack allow bank --image busybox' bob stack deploy --plan -c app/compose.yaml bank
    refused 'shoal stack allow bank --image busybox' bob stack deploy -c app/compose.yaml bank
    shoal stack allow '*' --image busybox
    # Neither a stage that is not needed counts, nor the result of another build.
    printf '%s\n' 'FROM nowhere' 'FROM busybox AS tools' 'FROM postgres' 'COPY --from=tools /bin/sh /' >app/Child
    printf 'services:\n  child:\n    build: {context: ., dockerfile: Child}\n' >app/child.yaml
    lacks 'would fail' bob stack deploy --plan -c app/compose.yaml -c app/child.yaml bank
    echo 'COPY --from=nowhere / /' >>app/Child
    has 'Child:5' bob stack deploy --plan -c app/compose.yaml -c app/child.yaml bank
    bob stack deploy -c app/compose.yaml bank
    echo open >app/word
    dan stack deploy -c app/compose.yaml shop
    is open dan svc exec shop_web cat /word
    is vault bob svc exec bank_web cat /word
    refused 'No such image' shoal image inspect postgres
    local first
    first=$(image_of shop_web)
    dan stack deploy --build -c app/compose.yaml shop
    is "$first" image_of shop_web
    echo draft >app/word
    dan stack deploy --expires 1h -c app/compose.yaml shop-pr-1
    is draft dan svc exec shop-pr-1_web cat /word
    is 'stack.invalid/shop-pr-1/postgres stack.invalid/shop/postgres' sorted dan images --format '{{.Repository}}'

    dockerfile 'FROM postgres' 'RUN grep open /word'
    try -t child
    refused 'may only build images for a stack' dan build -t busybox try
    refused '--role deployer --stack bank' dan build --stack bank try
    refused 'does not belong to stack `shop`' as dan docker build -t stack.invalid/shop/a -t stack.invalid/bank/postgres try
    as dan docker build -t stack.invalid/shop/by-docker try
    refused 'permission denied' dan tag stack.invalid/shop/child busybox
    refused 'permission denied' dan save -o saved.tar stack.invalid/bank/postgres

    # The bank's image, and one of the admin, by all that names them.
    shoal build -t private app
    local image name id digest
    for image in stack.invalid/bank/postgres private; do
        id=$(shoal image inspect -f '{{.Id}}' $image)
        digest=$(curl -s --unix-socket "${DOCKER_HOST#unix://}" "http://shoal/distribution/$image/json" | grep -o 'sha256:[0-9a-f]*')
        shoal image inspect "any@$digest"
        for name in $image "$id" "${id:7:12}" "busybox@$digest" "stack.invalid/shop/postgres@$digest"; do
            refused 'No such image' dan image inspect "$name"
            dockerfile "FROM $name" 'RUN cat /word'
            refused 'Dockerfile:1' try
            [[ $name == stack.invalid/shop/* ]] || refused 'permission denied' run_as_dan thief "$name" --no-resolve-image
        done
        dockerfile 'FROM busybox' "COPY --from=$id /word /"
        refused 'has no image' try
        dockerfile 'FROM busybox' "RUN --mount=from=$id,target=/m cat /m/word"
        refused 'has no image' try
        dockerfile 'FROM other' 'RUN cat /word'
        refused 'has no image' try --build-context "other=docker-image://$id"
        dockerfile 'FROM busybox' 'ENV A=b'
        has 'failed to import the cache' try --cache-from "$id"
    done
    dockerfile "FROM oci-layout://0@$digest"
    refused 'Dockerfile:1' try
    # The leader can't tell whose a digest is, but the node can.
    run_as_dan thief "stack.invalid/shop/postgres@$digest" --detach
    soon has 'stack.invalid' docker service ps --no-trunc --format '{{.Error}}' shop_thief
    is '' containers shop_thief
    dan svc rm shop_thief
}

caches() {
    dockerfile 'FROM busybox' 'RUN --mount=type=secret,id=word --mount=type=cache,target=/c cat /run/secrets/word >>/c/all; echo "<$(cat /c/all)>"'
    has '<root>' env word=root "$SHOAL" --host "$DOCKER_HOST" build --secret id=word try
    word=bob has '<bob>' bob build --stack bank --secret id=word try
    word=dan has '<dan>' try --secret id=word
    word=dan has 'Using cache' try --secret id=word
    # Each stack keeps its own copy of one directory.
    local before
    before=$(lines kept_contexts)
    dan build --stack shop-pr-1 try
    is $((before + 1)) lines kept_contexts
}
kept_contexts() { shoal system df -v | grep source.local; }

options() {
    dockerfile 'FROM busybox' 'RUN true'
    local flag
    for flag in --network={host,bank_default,container:x} --allow={network.host,security.insecure} --cgroup-parent=/ \
        --security-opt=seccomp=unconfined --ulimit=rtprio=99 --cache-to=localhost:5000/x; do
        refused "a build for a stack can't use" try "$flag"
    done
    dockerfile 'FROM busybox' 'RUN --network=host true'
    refused 'not allowed' try
    dockerfile 'FROM busybox' 'RUN --security=insecure true'
    refused 'not allowed' try
    has 'only an admin can build with BuildKit' as dan api '/build?version=2&stack=shop' -X POST
}

# A malformed context is the client's fault.
contexts() {
    python3 - <<'END'
import io, tarfile
from tarfile import DIRTYPE, LNKTYPE, REGTYPE, SYMTYPE
for name, entries in {
    "missing": [("a", LNKTYPE, "nowhere")],
    "folder": [("d", DIRTYPE, ""), ("a", LNKTYPE, "d")],
    "below": [("f", REGTYPE, ""), ("f/a", REGTYPE, "")],
    "over": [("d/a", REGTYPE, ""), ("d", REGTYPE, "")],
    "loop": [("l", SYMTYPE, "l"), ("l/a", REGTYPE, "")],
    "long": [("n" * 300, REGTYPE, "")],
    "empty-link": [("l", SYMTYPE, "")],
    "dockerfile": [("Dockerfile", SYMTYPE, "Dockerfile")],
}.items():
    with tarfile.open(f"bad-{name}.tar", "w") as archive:
        for path, kind, target in entries:
            entry = tarfile.TarInfo(path)
            entry.type, entry.linkname = kind, target
            archive.addfile(entry, io.BytesIO())
END
    printf '\x28\xb5\x2f\xfd damaged zstd' >bad-zstd.tar
    printf '\x1f\x8b\x08' >bad-gzip.tar
    local archive query
    for archive in bad-*.tar; do
        for query in '' '&delta=name'; do
            is 400 as dan status_of "/build?stack=shop$query" -H 'Content-Type: application/x-tar' --data-binary "@$archive"
        done
    done
    lacks internal shoal audit --user dan --action 'build image'
}

# The builds of one stack beyond its share wait, and hold up nobody else.
turns() {
    local number share=$(($(nproc) > 4 ? $(nproc) / 2 : 2)) builds=()
    dockerfile 'FROM busybox' 'ARG NUMBER' 'RUN until [ -e /go ]; do sleep 0.1; done'
    for number in $(seq $((share + 1))); do
        try --build-arg "NUMBER=$number" >"turn-$number.log" 2>&1 &
        builds+=($!)
    done
    soon has 'Waiting for other builds' sh -c 'cat turn-*.log'
    soon is "$share" lines steps
    lacks Waiting bob build --stack bank app
    soon release_steps $((share + 1))
    for number in "${builds[@]}"; do wait "$number"; done
}
steps() { shoal ps -q --filter network=shoal-builds; }
# Lets the running steps end, and succeeds once so many builds have.
release_steps() {
    local step
    for step in $(steps); do shoal exec "$step" touch /go || true; done
    is "$1" lines grep -l 'Successfully built' turn-*.log
}

# `lock_ends_build NODE BASE FLAG…`: a locked stack takes no build, and the one that runs on NODE ends without moving its name.
lock_ends_build() {
    dockerfile "FROM $2" 'RUN sleep 600'
    try -t late "${@:3}" >late.log 2>&1 &
    local build=$!
    soon is 1 lines on "$1" steps
    shoal svc create -d --name shop_agent --label com.docker.stack.namespace=shop --privileged --replicas 0 busybox
    refused 'only admins can change or enter' try -t late "${@:3}"
    soon is 0 lines on "$1" steps
    if wait "$build"; then return 1; fi
    lacks shop/late on "$1" shoal image ls
    shoal svc rm shop_agent
    soon lacks shop_agent shoal svc ls
}
locked() { lock_ends_build manager1 busybox; }

network() {
    local outside=${PUBLIC%:*} address
    for address in "$outside" 169.254.169.254; do
        inside registry ip address add "$address/32" dev lo
        inside manager1 ip route add "$address" via "${PRIVATE%:*}"
    done
    inside registry sh -c "python3 ${0%/*}/outside.py $PUBLIC $PRIVATE </dev/null >/dev/null 2>&1 &"
    shoal run -d --name neighbour -p 127.0.0.1:8080:80 busybox sh -c 'echo inside >/index.html; exec httpd -f -h /'
    local neighbour
    neighbour=$(shoal inspect -f '{{.NetworkSettings.Networks.bridge.IPAddress}}' neighbour)
    soon is inside page manager1 8080
    soon is outside inside manager1 curl -fsS --noproxy '*' "http://$outside/"

    dockerfile 'FROM busybox' "ADD http://$outside/file /" 'RUN grep outside /file' "RUN wget -O- http://$outside/"
    try
    for address in 127.0.0.1:8080 localhost:8080 169.254.169.254 "${PRIVATE%:*}" "$outside/to/127.0.0.1:8080"; do
        dockerfile 'FROM scratch' "ADD http://$address/index.html /"
        shoal build --network host try
        refused 'has no public address' try
    done
    refused 'has no public address' dan build --stack shop http://127.0.0.1:8080/index.html
    refused 'is not allowed to clone' dan build --stack shop "http://$outside/app.git"
    dockerfile 'FROM scratch' "ADD http://$outside/app.git /"
    refused 'is not allowed to clone' try
    for address in 169.254.169.254 "$neighbour"; do
        dockerfile 'FROM busybox' "RUN timeout 3 wget -O- http://$address/ && echo reached"
        shoal build try
        refused 'non-zero code' try
    done
}

registries() {
    local login=(login -u user -p myPassword)
    shoal "${login[@]}" "$PUBLIC"
    shoal pull "$PUBLIC/app:1"
    shoal svc create -d --name shop_app --label com.docker.stack.namespace=shop --network shop_default --stop-signal KILL --with-registry-auth \
        "$PUBLIC/app:2" sleep 600
    local pinned
    pinned=$(shoal image inspect -f '{{index .RepoDigests 0}}' "$PUBLIC/app:1")
    shoal logout "$PUBLIC"

    # The node has the image, and the service has the admin's credentials.
    dockerfile "FROM $PUBLIC/app:1" 'RUN true'
    refused 'pull access denied' try
    refused 'has no digest' run_as_dan own "$PUBLIC/app:1"
    refused 'only if the stack itself can pull it' dan svc update -d --image "$pinned" shop_app
    dan svc update -d --env-add A=b shop_app

    dan "${login[@]}" "$PUBLIC"
    try
    run_as_dan own "$PUBLIC/app:1" --with-registry-auth

    dockerfile "FROM $PRIVATE/app:1" 'RUN true'
    refused 'has no public address' try
    refused 'only if the stack itself can pull it' run_as_dan near "$PRIVATE/app@${pinned#*@}" --with-registry-auth
    refused 'has no public address' dan "${login[@]}" "$PRIVATE"
    shoal stack allow shop --image "$PRIVATE/*"
    dan "${login[@]}" "$PRIVATE"
    try
    run_as_dan near "$PRIVATE/app:1" --with-registry-auth
}

# The daemons keep nothing that is left over. They ask the leader each second, and so hear of the preview while it lives.
leftovers() {
    shoal stack allow 'shop*' --image busybox
    mkdir preview
    cp app/compose.yaml preview
    printf '%s\n' 'FROM busybox' 'COPY word /' 'RUN --mount=type=cache,target=/c cp /word /c/' >preview/Dockerfile
    local name first
    for name in pr-2 pr-1; do
        echo $name >preview/word
        dan stack deploy --expires 1h -c preview/compose.yaml shop-$name
        # What a node has never seen in use is kept for an hour, so this comes well before its successors.
        dan build --stack shop-$name -t release:1 --label number=1 preview
    done
    dan build --stack shop-pr-1 -t held --label held=yes preview
    shoal create --name holder stack.invalid/shop-pr-1/held true
    dan build --stack shop-pr-3 -t early preview

    # A release goes when a later one runs, unless a rollback could bring it back.
    for name in 2 3; do dan build --stack shop-pr-2 -t "release:$name" --label "number=$name" preview; done
    first=$(image_of shop-pr-2_web)
    dan svc update --image stack.invalid/shop-pr-2/release:2 shop-pr-2_web
    soon is '2 3' sorted shoal images --format '{{.Tag}}' stack.invalid/shop-pr-2/release
    shoal image inspect "$first"

    is 3 lines cache_mounts
    has shop-pr-1 on worker1 shoal images --digests
    dan stack rm shop-pr-1
    soon lacks shop-pr-1 on worker1 shoal images --digests
    soon is 'stack.invalid/shop-pr-1/held' shoal images --format '{{.Repository}}' 'stack.invalid/shop-pr-1/*'
    soon is 2 lines cache_mounts
    is 2 lines kept_contexts
    shoal rm holder
    soon lacks shop-pr-1 shoal images
    shoal image inspect stack.invalid/shop-pr-3/early "$first"
    dan stack rm shop-pr-2
}
cache_mounts() { shoal system df -v | grep exec.cachemount; }

# A daemon with a 32-bit personality is a node of another architecture.
other_builder() {
    local narrow=386
    [ "$(uname -m)" = x86_64 ] || narrow=arm
    host narrow worker1
    soon is "$narrow ready" docker node inspect -f '{{.Description.Platform.Architecture}} {{.Status.State}}' worker1
    shoal node update --label-add shoal.builder=true worker1
    shoal create --name base busybox true
    shoal cp -L base:/bin/sh app/busybox
    printf '%s\n' 'FROM scratch' 'COPY busybox /bin/' 'RUN ["busybox", "--install", "-s", "/bin"]' 'RUN uname -m >/machine' >app/Dockerfile

    has "for linux/$narrow on node worker1" dan stack deploy -c app/compose.yaml shop
    is "$(uname -m)" on manager1 within shop_web cat /machine
    is "$(linux32 uname -m)" on worker1 within shop_web cat /machine

    on worker1 shoal build --platform "linux/$narrow" -t private app
    dockerfile 'FROM private' 'RUN true'
    refused 'shoal stack allow shop --image private' try --platform "linux/$narrow"
    shoal stack allow shop --image private
    has 'on node worker1' try --platform "linux/$narrow" -t allowed
    refused "a build for a stack can't use" try --platform "linux/$narrow" --network host
    soon has 'by the node' shoal audit --user dan --outcome refused -n 1 --format '{{.Reason}}'
    lock_ends_build worker1 private --platform "linux/$narrow"
}

for scene; do "$scene"; done
