//! Yesterday's events and logs, from any manager.

use crate::harness::story::tell;
use crate::harness::with_cluster;

#[test]
fn root_events_and_the_logs_of_removed_tasks_outlive_restarts_and_name_their_authors() {
    with_cluster(2, 1, async |test| tell(test, "monitoring/history", &[]).await);
}

mod long {
    use super::*;

    #[test]
    fn root_the_history_outlives_a_dead_node_a_dead_leader_and_a_full_disk() {
        with_cluster(3, 1, async |test| tell(test, "monitoring/history_faults", &[]).await);
    }
}
