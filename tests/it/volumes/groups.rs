//! Consistency groups, and disks whose data is newer than the cluster's state. The scripts
//! are `groups.sh` and `generation_markers.sh`.

use crate::harness::story::{play, tell};
use crate::harness::{SPARES_ON_ANY_DISK, with_cluster, with_disks, with_hosts};

#[test]
fn root_data_is_adopted_from_a_directory_or_a_retained_volume_and_after_a_node_rejoins() {
    with_cluster(1, 1, async |test| tell(test, "volumes/generation_markers adopted", &[]).await);
}

mod ci {
    use super::*;

    #[test]
    fn root_postgresql_with_data_and_wal_on_two_volumes_fails_over_crash_consistent() {
        with_disks(1, 2, async |test| {
            test.fence_quickly().await;
            play(test, "volumes/groups", &[]).await;
        });
    }

    #[test]
    fn root_a_state_from_before_a_failover_starts_no_task_on_stale_data() {
        with_cluster(1, 2, async |test| {
            play(test, "volumes/generation_markers failed_over", &[]).await
        });
    }

    #[test]
    fn root_a_state_from_before_a_move_prunes_no_data_and_waits_for_an_unreachable_node() {
        with_cluster(1, 2, async |test| play(test, "volumes/generation_markers moved", &[]).await);
    }

    #[test]
    fn root_a_failover_finds_an_image_that_only_the_primary_had_and_that_has_no_digest() {
        with_hosts(1, 2, SPARES_ON_ANY_DISK, async |test| {
            test.cluster().join_all().await.unwrap();
            test.wait_ready(3).await;
            play(test, "volumes/generation_markers bare_name", &[]).await;
        });
    }
}
