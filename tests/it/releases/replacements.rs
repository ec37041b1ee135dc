//! Tasks that are replaced by a drain or an update, also while a node or the manager is away.

use crate::harness::story::{play, tell};
use crate::harness::with_cluster;

#[test]
fn root_a_drain_keeps_a_start_first_site_up_and_stops_global_services_last() {
    with_cluster(1, 1, async |test| tell(test, "releases/replacements drain", &[]).await);
}

mod ci {
    use super::*;

    #[test]
    fn root_the_timeout_of_a_drain_spares_only_a_job_that_cannot_be_restarted() {
        with_cluster(1, 1, async |test| {
            tell(test, "releases/replacements timeout_of_drain", &[]).await
        });
    }

    #[test]
    fn root_a_drain_does_not_wait_for_tasks_that_were_failing_before_it() {
        with_cluster(1, 1, async |test| {
            tell(test, "releases/replacements failing_tasks", &[]).await
        });
    }

    #[test]
    fn root_a_version_that_crashes_while_the_manager_is_away_is_rolled_back() {
        with_cluster(1, 1, async |test| tell(test, "releases/replacements late_crash", &[]).await);
    }

    #[test]
    fn root_a_job_that_cannot_be_restarted_runs_once_when_its_node_is_cut_off() {
        with_cluster(1, 1, async |test| play(test, "releases/replacements migration", &[]).await);
    }
}
