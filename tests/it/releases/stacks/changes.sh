# shellcheck shell=dash
# Changes of one service that meet each other.

shown() { shoal svc inspect -f '{{.Spec.TaskTemplate.ContainerSpec.Env}} {{.Spec.Mode.Replicated.Replicas}}' web; }

scaled() {
    service web -d -e V=1 --update-monitor 100ms --update-parallelism 0 busybox sleep 1000
    shoal svc scale -d web=2
    refused 'scaling makes no version' shoal svc rollback web
    shoal svc update --env-add V=2 web
    shoal svc scale -d web=3
    has '2 → 1' shoal svc rollback --plan web
    shoal svc rollback web
    is '[V=1] 3' shown
    shoal svc scale -d web=1
    refused 'rolled back already' shoal svc rollback web
}
