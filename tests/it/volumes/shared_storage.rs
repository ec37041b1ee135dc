//! Volumes on shared storage, and the plugins that provide them.

use crate::harness::story::{play, tell};
use crate::harness::with_cluster;

#[test]
fn root_volumes_of_rclones_plugin_work_and_block_no_others() {
    with_cluster(1, 2, async |test| tell(test, "volumes/shared_storage plugins", &[]).await);
}

mod ci {
    use super::*;

    #[test]
    fn root_the_one_writer_of_a_shared_volume_is_fenced_before_it_moves() {
        with_cluster(1, 2, async |test| {
            test.fence_quickly().await;
            play(test, "volumes/shared_storage moves", &[]).await;
        });
    }

    #[test]
    fn root_containers_and_tasks_wait_for_a_plugin_that_starts_after_the_daemon() {
        with_cluster(1, 1, async |test| {
            tell(test, "volumes/shared_storage late_plugin", &[]).await
        });
    }
}
