# shellcheck shell=bash
# shellcheck disable=SC2016 # The backticks and each `$` in single quotes are for another program.
# A cluster of two architectures. A daemon with a 32-bit personality is a node of the other one, and `uname -m` in its
# containers says so. Each image records for which platform it was built, and on which kind of machine.
. "${0%/*}/../harness/story.sh"

case $(uname -m) in
    x86_64) wide=amd64 narrow=386 ;;
    *) wide=arm64 narrow=arm ;;
esac
wide_machine=$(uname -m) narrow_machine=$(linux32 uname -m)
for_wide="linux/$wide $wide_machine" for_narrow="linux/$narrow $narrow_machine"

make_narrow() {
    host narrow "$1"
    soon is "$narrow ready" docker node inspect -f '{{.Description.Platform.Architecture}} {{.Status.State}}' "$1"
}
serve() { shoal svc create --{update,rollback}-{monitor=100ms,parallelism=0} --stop-signal KILL --name "$@"; }
platforms() { docker service inspect -f '{{range .Spec.TaskTemplate.Placement.Platforms}}{{.Architecture}} {{end}}' "$1"; }
image_of() { docker service inspect -f '{{.Spec.TaskTemplate.ContainerSpec.Image}}' "$1"; }
# `runs SERVICE NODE TEXT`: the service's task on that node has the image that was built so.
runs() { soon is "$3" on "$2" within "$1" /busybox cat /built; }
deploy() { shoal deploy -c app/compose.yaml "$@"; }

mkdir app
shoal create --name base busybox true
shoal cp -L base:/bin/sh app/busybox
shoal rm base
cat >app/Dockerfile <<'END'
FROM scratch
ARG TARGETOS TARGETARCH
COPY busybox /
RUN --mount=type=secret,id=word ["/busybox", "sh", "-c", "echo $TARGETOS/$TARGETARCH $(/busybox uname -m) $(/busybox cat /run/secrets/word 2>&-) >/built"]
CMD ["/busybox", "sleep", "1000"]
END
cat >app/compose.yaml <<'END'
name: shop
services:
  web: {build: ., stop_signal: SIGKILL, deploy: {mode: global, update_config: {parallelism: 0, monitor: 100ms}}}
END

builds() {
    make_narrow worker2
    # A plain worker gets no sources.
    has 'shoal node update --label-add shoal.builder=true worker2' deploy
    is "$wide" platforms shop_web
    has 'does not run on `worker2`' shoal svc explain shop_web
    has 'not trusted with builds' curl -s --unix-socket "${DOCKER_HOST#unix://}" -X POST -H 'Upgrade: tcp' \
        http://shoal/shoal/v1/builders/worker2/tunnel
    is '' on worker2 shoal system df --format '{{if eq .Type "Build Cache"}}{{if ne .TotalCount "0"}}used{{end}}{{end}}'

    shoal node update --label-add shoal.builder=true worker2
    has "linux/$narrow: on node worker2" deploy --plan
    has "for linux/$narrow on node worker2" deploy
    runs shop_web worker1 "$for_wide"
    runs shop_web worker2 "$for_narrow"
    lacks shoal-build-part shoal images --digests
    local first
    first=$(image_of shop_web)
    deploy --quiet
    is "$first" image_of shop_web
    # One platform that fails stops the deployment.
    printf 'FROM scratch\nCOPY busybox /\nARG TARGETARCH\nCOPY only-$TARGETARCH /\n' >app/Dockerfile.wide
    touch "app/only-$wide"
    sed 's/build: \./build: {dockerfile: Dockerfile.wide}/' app/compose.yaml >app/wide.yaml
    refused "The error occurred in the build for linux/$narrow on node worker2" shoal deploy -c app/wide.yaml
    is "$first" image_of shop_web

    # A build for one foreign platform takes its secrets and named contexts along, and its result comes back.
    WORD=hello shoal build --platform "linux/$narrow" --secret id=word,env=WORD --build-context more=app --no-cache -t narrow app
    is "$narrow" shoal image inspect -f '{{.Architecture}}' narrow
    serve narrow --replicas 2 narrow
    runs narrow worker2 "$for_narrow hello $for_narrow hello"
    printf 'FROM scratch\nRUN ["/absent"]\n' >Dockerfile.failing
    refused "no node has the platform linux/s390x" shoal build --platform linux/s390x -f Dockerfile.failing app
    refused "with --output can't be split across nodes" shoal build --platform "linux/$narrow" -o out -f Dockerfile.failing app
}

placement() {
    # An image that was loaded and retagged reaches a node that has never seen it.
    shoal build --platform "linux/$wide,linux/$narrow" --label kind=loaded -t both app
    shoal save -o both.tar both
    shoal rmi both
    shoal load -i both.tar
    shoal tag both again
    shoal rmi both
    make_narrow worker1
    serve again --mode global again
    runs again manager1 "$for_wide"
    runs again worker1 "$for_narrow"
    is "$for_narrow" shoal svc run again.worker1 /busybox cat /built
    docker service create -d --replicas 0 --name by-docker again
    is "$narrow $wide" platforms by-docker
    shoal image push --cluster again
    is "$for_narrow" on worker2 shoal run --rm again /busybox cat /built

    # The platforms go with the version, and also with a name that has a digest.
    shoal build -t wide app
    has 'so it does not run on `worker1`, `worker2`' shoal svc update --image wide again
    soon is 1/1 replicas again
    shoal svc rollback again
    runs again worker1 "$for_narrow"
    shoal svc create --name job --mode replicated-job --replicas 3 "$(image_of narrow)" /busybox grep -q "$narrow_machine" /built
    is "$narrow" platforms job
    lacks manager1 shoal svc ps --format '{{.Node}}' job
    is "$for_narrow hello" shoal svc run narrow /busybox cat /built
    has 'so no node can run it' serve stuck -d --constraint node.role==manager narrow
    soon has "the image is for linux/$narrow" shoal svc explain stuck
    has 'are not known' serve bare -d --replicas 0 --no-resolve-image wide

    # Data does not move to a node that can't run its service.
    serve db --mount src=data,dst=/data wide
    refused 'another platform' shoal volume move data worker1
    refused "the image is for linux/$narrow" shoal svc update --plan --image narrow db
    has 'which has its data' shoal svc update -d --image narrow db
}

survival() {
    make_narrow manager3
    make_narrow worker1
    shoal node update --availability drain worker1
    lacks WARNING deploy
    local image
    image=$(image_of shop_web)
    host kill manager1
    use manager2
    soon shoal node update --availability active worker1
    runs shop_web worker1 "$for_narrow"

    # The new leader has only its own platform, and gathers the other for a backup.
    echo RESTIC_PASSWORD=for-the-cluster | shoal secret create cluster-backup -
    lacks WARNING shoal swarm backup --to "$PWD/cluster"
    on "$(leader)" shoal save -o whole.tar "$image"
    has "${image##*:}" tar -xOf whole.tar index.json
}

for part; do echo "--- $part, after ${SECONDS}s" >&2; $part; done
