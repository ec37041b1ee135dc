//! Volumes with snapshots, and the free space in their images. The script is `storage.sh`.

use crate::harness::story::tell;
use crate::harness::{with_cluster, with_disks};

mod ci {
    use super::*;

    #[test]
    fn root_a_size_holds_a_database_of_that_size_which_is_only_updated() {
        with_cluster(1, 0, async |test| tell(test, "volumes/storage random_writes", &[]).await);
    }

    #[test]
    fn root_an_image_grows_under_its_task_where_the_disk_has_space_and_is_a_condition_elsewhere() {
        with_disks(1, 1, async |test| tell(test, "volumes/storage growth", &[]).await);
    }

    #[test]
    fn root_snapshots_are_declared_move_together_outlast_copies_and_end_when_turned_off() {
        with_cluster(1, 1, async |test| tell(test, "volumes/storage settings", &[]).await);
    }
}
