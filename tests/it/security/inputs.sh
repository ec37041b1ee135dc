# shellcheck shell=dash
# The scripts of inputs.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
set -e

expanding_specs() {
    repeat() { yes "$1" | head "-$2" | tr -d '\n'; }
    write() { cat >compose.yaml <<END
services:
  web:
    image: busybox
    environment: {A: "$(repeat '{{.Service.Labels.a}}' "$1")"}
    deploy: {replicas: $2, labels: {a: $(repeat x 400000)}}
END
    }
    deploy() { shoal stack deploy -c compose.yaml --resolve-image never "$@" shop; }
    write 20000 1; refused 'expand to more than' deploy --plan; refused 'expand to more than' deploy
    write 1 1000; refused '1000 tasks of' deploy --plan
    repeat '{{env "A"}}' 1000 | shoal config create --template-driver golang page -
    refused 'templated secrets and configs' shoal svc create -d --no-resolve-image --replicas 1000 \
        -e "A=$(repeat x 1000)" --config page busybox true
    is '' shoal svc ls -q
}

forged_labels() {
    shoal svc create -q --no-resolve-image --stop-signal KILL --name db busybox sleep 1000
    shoal ps -q >real; shoal info -f '{{.DockerRootDir}}' >root
    mkdir image
    for task in $(shoal inspect -f '{{index .Config.Labels "com.docker.swarm.task.id"}}' "$(cat real)") 0000000000000000000000007; do
        printf 'FROM busybox\nLABEL com.docker.swarm.task.id=%s com.docker.swarm.task.name=db.1.%s\n' "$task" "$task" >image/Dockerfile
        shoal run -d "$(shoal build -q image)" sleep 1000
        shoal run -d -l "com.docker.swarm.task.id=$task" busybox sleep 1000
    done
    shoal ps -q >all
}

rights_in_a_plan() {
    mkdir -p shop/app; echo key >private; cd shop; ln -s /usr/share out; echo 'FROM busybox' >app/Dockerfile
    cat >compose.yaml <<'END'
services:
  web:
    build: {context: app, entitlements: [security.insecure], cache_to: ["type=local,dest=out/cache"]}
    privileged: true
    network_mode: host
    cap_add: [SYS_ADMIN]
    security_opt: [seccomp=unconfined]
    volumes: ["/var/run/docker.sock:/socket:ro", "etc:/host"]
    secrets: [key]
    labels: {hide: "\e[2J"}
  linked: {build: out}
volumes: {etc: {driver_opts: {type: none, o: bind, device: /etc}}}
secrets: {key: {file: ../private}}
END
    shoal stack deploy --plan --resolve-image never -c compose.yaml shop >plan
    for right in 'entitlement security.insecure' 'writes its cache to /usr/share/cache on this machine' 'is privileged' \
        'host network' CAP_SYS_ADMIN 'without a seccomp' "read-only: the daemon's socket" 'mounts /etc of its node, writable' \
        '/private on this machine' 'reads the context /usr/share'; do
        has "$right" grep '^  ! ' plan
    done
    no_match 'context .*/app' plan
    no_match "$(printf '\033')" plan
}
