//! The leader carries out the deployment of a stack, and keeps its versions.

use crate::harness::{eventually, with_cluster};
use crate::releases::stacks::play;

/// `migrate` ends once `out/go$V` exists. `web` logs its variable and its secret.
const SHOP: &str = r#"
mkdir -p out
cat >compose.yaml <<END
x-quick: &quick {image: busybox, stop_signal: SIGKILL, volumes: ["$PWD/out:/out"], environment: {V: \$V}}
services:
  migrate:
    <<: *quick
    command: sh -c 'until test -e /out/go\$V; do sleep 0.1; done'
    deploy: {placement: {constraints: [node.hostname==manager1]}}
  web:
    <<: *quick
    command: sh -c 'echo \$V \$\$(cat /run/secrets/key) | tee -a /out/web; exec sleep 1000'
    secrets: [key]
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 100ms}, placement: {constraints: [node.hostname==manager1]}}
secrets: {key: {content: hidden-\$V}}
END
deploy() { version=$1; shift; (export V=$version; shoal stack deploy --resolve-image never -c compose.yaml "$@" shop); }
"#;

#[test]
fn root_a_killed_client_stops_nothing_and_no_task_runs_ahead_of_its_migration() {
    let script = r#"
        touch out/go1; deploy 1
        V=2 "$0" stack deploy --resolve-image never -c compose.yaml shop >said 2>&1 &
        soon grep -q 'Updating service shop_migrate' said
        kill -9 $!
        shoal svc scale shop_web=2
        is '1 hidden-1 1 hidden-1' cat out/web
        touch out/go2
        shoal stack wait shop
        is '2 hidden-2 2 hidden-2' tail -n +3 out/web"#;
    with_cluster(1, 0, async |test| play(test, &format!("{SHOP}{script}")).await);
}

#[test]
fn root_a_new_leader_finishes_the_deployment() {
    with_cluster(3, 0, async |test| {
        test.allow_slow_restarts().await;
        play(test, &format!("{SHOP}has 'waiting for shop_migrate' deploy 1 -d")).await;
        let leader = test.leader("manager1").await;
        let host = test.cluster_mut().host_mut(&leader).unwrap();
        host.kill_daemon().await.unwrap();
        let other = if leader == "manager2" { "manager3" } else { "manager2" };
        eventually("another manager leads", async || {
            let now = test.leader(other).await;
            if now == leader { Err(now) } else { Ok(()) }
        })
        .await;
        let options = shoal_playground::DaemonOptions { args: Vec::new() };
        test.cluster_mut().host_mut(&leader).unwrap().start_daemon(&options).await.unwrap();
        test.wait_ready(3).await;
        play(
            test,
            "touch out/go1; shoal stack wait shop; is '1 hidden-1' cat out/web
             shoal stack wait shop >said; no_match ' service ' said",
        )
        .await;
    });
}

#[test]
fn root_of_two_deployments_at_once_one_wins_whole() {
    let script = r#"
        for it in a b; do (if deploy $it; then echo $it >>won; fi) >said-$it 2>&1 & done
        soon grep -q 'another deployment' said-a said-b
        touch out/goa out/gob; wait
        is 1 grep -c . won
        is "$(cat won) hidden-$(cat won)" cat out/web"#;
    with_cluster(1, 0, async |test| play(test, &format!("{SHOP}{script}")).await);
}

#[test]
fn root_a_restart_does_not_bring_back_a_config_that_was_rolled_back() {
    let script = r#"
        cat >compose.yaml <<'END'
services:
  web:
    image: busybox
    command: sh -c 'grep good /page && exec sleep 1000'
    stop_signal: SIGKILL
    configs: [page]
    healthcheck: {test: grep good /page, interval: 200ms}
    deploy: {update_config: {monitor: 100ms, failure_action: pause}, rollback_config: {monitor: 100ms}}
configs: {page: {file: page}}
END
        deploy() { echo "$1" >page; shoal stack deploy --resolve-image never -c compose.yaml shop; }
        deploy good
        fails paused deploy bad
        shoal svc rollback shop_web
        has 'older data of config `shop_page`' shoal svc restart shop_web
        is good shoal svc exec shop_web cat /page
        deploy 'good again'
        is 'good again' shoal svc exec shop_web cat /page"#;
    with_cluster(1, 0, async |test| play(test, script).await);
}

#[test]
fn root_a_stack_has_a_history_a_diff_logs_and_a_rollback() {
    let script = r#"
        touch out/go1 out/go2
        deploy 1; deploy 2; deploy 2
        is '1 completed 2 completed' shoal stack history --format '{{.Version}} {{.State}}' shop
        has root@manager1 shoal stack history shop
        has '+# secret shop_key: version 2' shoal stack diff shop
        shoal stack history --show 1 shop >file
        grep -q shop_web file; fails '' grep hidden file
        has '| 2 hidden-2' shoal stack logs shop
        has 'job `shop_migrate` stays as it is' shoal stack rollback --restore-secrets shop
        is '1 hidden-1' tail -1 out/web
        has 'rollback to 1' shoal stack history shop
        # A change in place keeps no older data.
        echo other | shoal secret update --on-change none shop_key -
        has 'secret `shop_key` can'"'t be restored" shoal stack rollback --plan --restore-secrets --to 2 shop
        shoal stack rm shop
        fails 'has no versions' shoal stack history shop"#;
    with_cluster(1, 0, async |test| play(test, &format!("{SHOP}{script}")).await);
}

mod ci {
    use super::*;

    #[test]
    fn root_a_stack_larger_than_a_raft_entry_counts_whole_or_not_at_all() {
        let script = r#"
        head -c 900000 /dev/urandom >data
        write() {
            echo "services: {web: {image: busybox, hostname: '$1', deploy: {replicas: 0}}}"; echo configs:
            for it in 1 2 3 4 5 6; do echo "  c$it: {file: data}"; done
        }
        write 'a b' | fails 'Nothing was changed' shoal stack deploy --resolve-image never -c - big
        is '' shoal config ls -q
        is '' shoal network ls -qf name=big
        write ab | shoal stack deploy --resolve-image never -c - big
        is 6 eval 'shoal config ls -q | wc -l'"#;
        with_cluster(1, 0, async |test| play(test, script).await);
    }
}
