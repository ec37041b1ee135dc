//! Specs, images and stack files that ask for more than they should get.

use crate::containers::flags::on_host;
use crate::harness::{TestCluster, with_cluster};
use shoal_playground::DaemonOptions;

async fn restart_daemon(test: &mut TestCluster) {
    test.cluster_mut().host_mut("manager1").unwrap().kill_daemon().await.unwrap();
    let host = test.cluster_mut().host_mut("manager1").unwrap();
    host.start_daemon(&DaemonOptions { args: Vec::new() }).await.unwrap();
}

#[test]
fn root_a_spec_that_expands_too_far_is_refused() {
    let script = r#"
        repeat() { yes "$1" | head -$2 | tr -d '\n'; }
        write() { cat >compose.yaml <<END
services:
  web:
    image: busybox
    environment: {A: "$(repeat '{{.Service.Labels.a}}' $1)"}
    deploy: {replicas: $2, labels: {a: $(repeat x 400000)}}
END
        }
        deploy() { shoal stack deploy -c compose.yaml --resolve-image never "$@" shop; }
        write 20000 1; fails 'expand to more than' deploy --plan; fails 'expand to more than' deploy
        write 1 1000; fails '1000 tasks of' deploy --plan
        repeat '{{env "A"}}' 1000 | shoal config create --template-driver golang page -
        fails 'templated secrets and configs' shoal svc create -d --no-resolve-image --replicas 1000 \
            -e A=$(repeat x 1000) --config page busybox true
        is '' shoal svc ls -q"#;
    with_cluster(1, 0, async |test| on_host(test, script).await);
}

#[test]
fn root_labels_make_no_task() {
    let before = r#"
        shoal svc create -q --no-resolve-image --stop-signal KILL --name db busybox sleep 1000
        shoal ps -q >real; shoal info -f '{{.DockerRootDir}}' >root
        mkdir image
        for task in $(shoal inspect -f '{{index .Config.Labels "com.docker.swarm.task.id"}}' $(cat real)) 0000000000000000000000007; do
            printf 'FROM busybox\nLABEL com.docker.swarm.task.id=%s com.docker.swarm.task.name=db.1.%s\n' $task $task >image/Dockerfile
            shoal run -d $(shoal build -q image) sleep 1000
            shoal run -d -l com.docker.swarm.task.id=$task busybox sleep 1000
        done
        shoal ps -q >all"#;
    // The agent has dealt with its orphans once it has started a task that was created after the restart.
    let after = r#"
        shoal svc create -q --no-resolve-image --mode replicated-job --name probe busybox true; shoal svc rm probe
        is "$(xargs <all)" shoal ps -q
        is $(cat real) shoal ps -qf is-task=true
        is $(cat real) shoal svc exec db hostname"#;
    with_cluster(1, 0, async |test| {
        test.allow_slow_restarts().await;
        on_host(test, before).await;
        restart_daemon(test).await;
        test.wait_ready(1).await;
        on_host(test, after).await;
    });
}

#[test]
fn root_a_plan_shows_the_rights_that_a_stack_uses() {
    let script = r#"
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
        no_match "$(printf '\033')" plan"#;
    with_cluster(1, 0, async |test| on_host(test, script).await);
}
