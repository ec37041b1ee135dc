# shellcheck shell=bash
# Of three servers only worker2 is large. What does not fit on the others goes there.
. "${0%/*}/../harness/story.sh"

# `holder NAME NODE MIB OPTION...` starts a service that keeps so much memory.
holder() {
    shoal svc create -d --no-resolve-image --stop-signal KILL --name "$1" --constraint "node.hostname==$2" "${@:4}" \
        busybox sh -c "dd if=/dev/zero bs=$3M count=1 | { head -c 1 >/dev/null; echo held; sleep 9999; }"
    soon has held shoal svc logs "$1"
}

host small manager1
host small worker1
soon is 'Ready Ready Ready' docker node ls --format '{{.Status}}'
holder db manager1 260 --mount source=data,target=/data
holder large worker1 450
# With its volume, worker2 is the second choice for another one, but for the memory.
holder files worker2 1 --mount source=files,target=/data

# A build that nobody has measured leaves the manager. It comes back once it is known to be small.
shoal node update --label-add shoal.builder=true worker2
in_project shop
printf 'FROM busybox\nRUN touch /built\n' >Dockerfile
echo 'services: {web: {build: ., command: sleep 9999, stop_signal: SIGKILL}}' >compose.yaml
soon has 'has little free memory' shoal deploy --plan
has 'on node worker2' shoal deploy
echo 'RUN touch /again' >>Dockerfile
soon lacks 'has little free memory' shoal deploy --plan
has 'build; this plan' shoal deploy --plan

update --update-monitor 1s --constraint-rm node.hostname==manager1 db
soon is completed state db
shoal volume move data
soon is worker2 docker service ps --filter desired-state=running --format '{{.Node}}' db
