//! Specs, images and stack files that ask for more than they should get.

use crate::harness::on_host::on_host;
use crate::harness::{TestCluster, script, with_cluster};
use shoal_playground::DaemonOptions;

async fn restart_daemon(test: &mut TestCluster) {
    test.cluster_mut().host_mut("manager1").unwrap().kill_daemon().await.unwrap();
    let host = test.cluster_mut().host_mut("manager1").unwrap();
    host.start_daemon(&DaemonOptions { args: Vec::new() }).await.unwrap();
}

#[test]
fn root_a_spec_that_expands_too_far_is_refused() {
    let script = script!("inputs.sh", "expanding_specs");
    with_cluster(1, 0, async |test| on_host(test, script).await);
}

#[test]
fn root_labels_make_no_task() {
    let before = script!("inputs.sh", "forged_labels");
    // The agent has dealt with its orphans once it has started a task that was created after the
    // restart.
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
    let script = script!("inputs.sh", "rights_in_a_plan");
    with_cluster(1, 0, async |test| on_host(test, script).await);
}
