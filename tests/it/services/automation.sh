# shellcheck shell=bash
# Autoscaling and following a tag. The daemons take a sample every second.
. "${0%/*}/../harness/story.sh"
count() { docker service inspect -f '{{.Spec.Mode.Replicated.Replicas}}' "$1"; }
events() { shoal events --since 10m --until 0s --filter type=service; }
# A task is busy, as far as its limit allows, until somebody makes /idle.
burn='until [ -e /idle ]; do :; done; exec sleep 1d'

rise() {
    cat >shop.yaml <<END
services:
  web:
    image: busybox
    command: [sh, -c, '[ \$\$SLOT -gt 2 ] && touch /idle; $burn']
    environment: {SLOT: "{{.Task.Slot}}"}
    stop_signal: SIGKILL
    x-autoscale: {replicas: 2-4, cpu: 5%, warm_up: 0s}
    deploy: {replicas: 2, resources: {limits: {cpus: "0.05"}}, placement: {constraints: [node.role==worker]}}
END
    has 'Autoscale.Replicas.Max' shoal stack deploy --plan -c shop.yaml shop
    shoal stack deploy -d -c shop.yaml shop
    # shellcheck disable=SC2016 # The backticks in single quotes are plain text.
    refused '`/data` stores data' create db -l shoal.autoscale=1-3 --mount source=db,target=/data busybox
    refused 'no replica range is set' create db -l shoal.autoscale.cpu=50% busybox
    refused 'such as 70%' shoal svc update --autoscale-cpu 0.5 shop_web
    soon is 4 count shop_web
    soon has 'scaled from 2 to 4: CPU is at' events
    has 'scaled from 2 to 4' shoal svc explain shop_web
    has '(auto 2-4)' shoal svc ls

    has 'is autoscaled' shoal stack deploy -d -c shop.yaml shop
    has 'is autoscaled' docker service scale -d shop_web=3
    refused 'is autoscaled' shoal svc scale -d shop_web=3
    is 4 count shop_web
    is 2 lines shoal svc history shop_web
    is 5% docker service inspect -f '{{index .Spec.Labels "shoal.autoscale.cpu"}}' shop_web
    shoal svc update -d --autoscale off --replicas 1 shop_web
    is 1 count shop_web
}

fall() {
    shoal svc create --name web --stop-signal KILL --limit-cpu 0.05 --constraint node.role==worker -e V=1 \
        --autoscale 1-3 --autoscale-cpu 40% --autoscale-warm-up 1s --autoscale-down-delay 12s \
        --update-parallelism 0 --update-failure-action rollback busybox sh -c "[ \$V != bad ] || exit 1; $burn"
    soon is 3/3 replicas web
    shoal svc update --env-add V=2 web
    shoal svc rollback web
    is 3 count web
    update --env-add V=bad web
    soon is rollback_completed state web
    is 3 count web

    old=$(leader)
    for node in manager1 manager2 manager3; do [ $node = "$old" ] || use $node; done
    host kill "$old"
    soon has manager leader
    soon is 3/3 replicas web
    idle=$SECONDS
    on worker1 within web touch /idle
    soon is 1/1 replicas web
    ((SECONDS - idle >= 5))
    soon has 'to 1: CPU is at' events
}

# shellcheck disable=SC2016 # Single quotes hold plain backticks, and commands that are expanded later.
follow() {
    echo 'user:$2y$05$c4WoMPo3SXsafkva.HHa6uXQZWr7oboPiC2bT/r7q1BB8I2s0BRqC' >htpasswd
    echo "{version: 0.1, storage: {filesystem: {rootdirectory: $PWD/blobs}}, http: {addr: '127.0.0.1:5000'},
        auth: {htpasswd: {realm: test, path: $PWD/htpasswd}}}" >registry.yml
    serve() { nsenter --net="$NETNS/manager1" timeout 300 docker-registry serve registry.yml >>access.log 2>/dev/null 8>&- 9<&- & }
    serve
    trap 'kill %%' EXIT
    image=127.0.0.1:5000/web:stable
    soon shoal login -u user -p myPassword 127.0.0.1:5000
    publish() {
        shoal run --name "$1" -e "V=$1" busybox true 2>/dev/null || true
        shoal inspect --type image "$1" >/dev/null 2>&1 || shoal commit "$1" "$1"
        shoal tag "$1" $image
        shoal push $image
    }
    # shellcheck disable=SC2329 # Another function runs it by its name.
    version() { within web sh -c 'echo $V'; }
    requests() { grep -c "\"$1 /v2/web/manifests/" access.log; }
    # shellcheck disable=SC2329 # Another function runs it by its name.
    looked() { (($(requests HEAD) >= $1)); }
    three_looks() { soon looked $(($(requests HEAD) + 3)); }
    publish one
    shoal svc create --name web --with-registry-auth --follow-image 1s --stop-signal KILL --update-failure-action rollback \
        --update-monitor 1s $image sh -c '[ $V != bad ] && exec sleep 1d'
    is 1s docker service inspect -f '{{index .Spec.Labels "shoal.follow-image"}}' web
    # A tag that stays costs no pull and makes no version.
    pulls=$(requests GET)
    three_looks
    is "$pulls" requests GET
    is 2 lines shoal svc history web

    publish two
    soon is two version
    soon is completed state web
    has 'the tag points to a new image' events
    publish bad
    soon is rollback_completed state web
    soon has 'was rolled back and is not tried again' shoal svc explain web
    host restart manager1
    three_looks
    is 5 lines shoal svc history web
    is two version

    kill %%
    soon has 'the automatic image update has failed: failed to reach the registry' shoal svc explain web
    soon refused 'the automation of service `web` has stalled' shoal status
    is two version
    serve
    soon publish three
    soon is three version
    soon is completed state web
    shoal svc rollback web
    three_looks
    is two version
}

"$1"
