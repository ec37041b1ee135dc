//! The history of usage, and the disks of nodes. The scripts are `usage.sh` and `traffic.sh`.

use crate::harness::story::tell;
use crate::harness::with_hosts;

#[test]
fn root_a_manager_shows_the_usage_of_any_node_and_prunes_its_disk() {
    story(1, 1, "monitoring/usage cluster");
}

/// Runs a test script on hosts that sample usage every second. Without workers, the single machine
/// forms no cluster.
fn story(managers: u8, workers: u8, line: &str) {
    with_hosts(managers, workers, &["--usage-period", "1"], async |test| {
        if workers == 0 {
            return crate::harness::story::play(test, line, &[]).await;
        }
        test.cluster().join_all().await.unwrap();
        test.wait_ready(usize::from(managers + workers)).await;
        tell(test, line, &[]).await;
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_requests_are_kept_by_version_beyond_their_leader_and_a_stopped_service_shows_its_page()
    {
        story(3, 1, "monitoring/traffic");
    }
}

mod long {
    use super::*;

    #[test]
    fn root_usage_and_prune_need_no_quorum() {
        story(2, 1, "monitoring/usage no_quorum");
    }

    #[test]
    fn root_a_full_disk_is_only_a_gap_in_the_usage() {
        story(1, 0, "monitoring/usage full_disk");
    }

    #[test]
    fn root_the_usage_of_100_containers_costs_half_a_percent_of_a_core() {
        story(1, 0, "monitoring/usage cost");
    }
}
