# shellcheck shell=dash
# Changes of one service that meet each other.

shown() { shoal svc inspect -f '{{.Spec.TaskTemplate.ContainerSpec.Env}} {{.Spec.Mode.Replicated.Replicas}}' web; }

# Creates `web`. A task is healthy once the file `gate/$V` exists.
gated() {
    mkdir gate
    touch gate/1
    # shellcheck disable=SC2016 # The container expands the variable.
    service web -e V=1 --update-monitor 100ms --mount "type=bind,src=$PWD/gate,dst=/gate" \
        --health-cmd 'test -e /gate/$V' --health-start-period 1h --health-start-interval 200ms "$@" busybox sleep 1000
}

scaled() {
    service web -d -e V=1 --update-monitor 100ms --update-parallelism 0 busybox sleep 1000
    shoal svc scale -d web=2
    refused 'scaling does not create a version' shoal svc rollback web
    shoal svc update --env-add V=2 web
    shoal svc scale -d web=3
    has '2 → 1' shoal svc rollback --plan web
    shoal svc rollback web
    is '[V=1] 3' shown
    shoal svc scale -d web=1
    refused 'rolled back already' shoal svc rollback web
}

rotation() {
    for name in old spare new; do echo "$name" | shoal secret create "$name" -; done
    echo page | shoal config create page -
    gated --secret old --secret spare --config page
    shoal svc update -d --env-add V=2 --secret-rm old --secret-rm spare --config-rm page --secret-add new web
    refused 'needed to roll back the following service: web' shoal secret rm old
    refused 'needed to roll back' shoal config rm page
    shoal secret rm --force spare
    refused 'is in use' shoal secret rm --force new
    touch gate/2
    soon is completed shoal svc inspect -f '{{.UpdateStatus.State}}' web
    shoal secret rm old
}

overtaken() {
    gated
    shoal svc update --env-add V=2 web 2>said &
    waiting=$!
    soon is '[V=2] 1' shown
    shoal svc update -d --env-add V=3 web
    if wait "$waiting"; then fail 'the overtaken update has succeeded'; fi
    has 'another update has taken over' cat said

    shoal svc update --env-add V=4 --update-parallelism 0 web &
    waiting=$!
    soon is '[V=4] 1' shown
    shoal svc scale -d web=2
    shoal svc update -d --label-add team=shop web
    touch gate/3 gate/4
    wait "$waiting"
}
