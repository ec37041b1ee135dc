//! Restoring data from backups. The script is `restores.sh`.

use crate::harness::story::tell;
use crate::harness::with_cluster;

fn story(workers: u8, parts: &str) {
    with_cluster(1, workers, async |test| {
        tell(test, &format!("volumes/restores {parts}"), &[]).await
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_a_restore_takes_only_a_backup_that_the_cluster_knows_and_one_file_can_be_fetched() {
        story(0, "choice files");
    }

    #[test]
    fn root_the_volumes_of_a_task_are_restored_crash_consistent_on_a_node_with_restic() {
        story(2, "groups");
    }

    #[test]
    fn root_a_stacks_volumes_come_back_with_an_older_state_and_without_any() {
        story(0, "disaster");
    }

    #[test]
    fn root_a_deployment_after_a_total_loss_stops_and_offers_the_backups() {
        story(0, "total_loss");
    }

    #[test]
    fn root_a_restore_test_proves_a_backup_on_spare_volumes_and_leaves_nothing() {
        story(2, "rehearsals");
    }
}
