//! The leader carries out the deployment of a stack, and keeps its versions.

use crate::harness::{eventually, script, with_cluster};
use crate::releases::stacks::play;

const SHOP: &str = script!("deployments.sh", "write_shop");

#[test]
fn root_a_killed_client_stops_nothing_and_no_task_runs_ahead_of_its_migration() {
    let script = script!("deployments.sh", "killed_client");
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
    let script = script!("deployments.sh", "rolled_back_config");
    with_cluster(1, 0, async |test| play(test, script).await);
}

#[test]
fn root_a_stack_has_a_history_a_diff_logs_and_a_rollback() {
    let script = script!("deployments.sh", "history_and_rollback");
    with_cluster(1, 0, async |test| play(test, &format!("{SHOP}{script}")).await);
}

mod ci {
    use super::*;

    #[test]
    fn root_a_stack_larger_than_a_raft_entry_counts_whole_or_not_at_all() {
        let script = script!("deployments.sh", "large_stack");
        with_cluster(1, 0, async |test| play(test, script).await);
    }
}
