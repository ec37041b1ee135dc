//! Backups of volumes and of the cluster. The scripts are `backups.sh`, `backup_catalog.sh` and
//! `pauses.sh`.

use crate::harness::story::tell;
use crate::harness::{with_cluster, with_disks};

#[test]
fn root_a_database_that_is_being_written_comes_back_from_a_directory() {
    story(1, 0, "folder");
}

fn pauses(workers: u8, part: &str) {
    with_cluster(1, workers, async |test| tell(test, &format!("volumes/pauses {part}"), &[]).await);
}

fn story(managers: u8, workers: u8, part: &str) {
    with_cluster(managers, workers, async |test| {
        tell(test, &format!("volumes/backups {part}"), &[]).await
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_a_damaged_or_hostile_repository_changes_nothing() {
        story(1, 1, "damage");
    }

    #[test]
    fn root_backups_work_with_a_repository_that_forbids_deleting() {
        story(1, 0, "append_only");
    }

    #[test]
    fn root_backups_and_restores_outlive_crashes_power_cuts_leaders_and_full_disks() {
        with_disks(3, 2, async |test| tell(test, "volumes/backups faults", &[]).await);
    }

    #[test]
    fn root_state_images_and_volumes_come_back_on_empty_machines() {
        story(1, 2, "disaster");
    }

    #[test]
    fn root_backups_survive_a_server_that_is_reverted_and_a_drill_and_their_loss_is_noticed() {
        with_cluster(1, 0, async |test| tell(test, "volumes/backup_catalog", &[]).await);
    }

    #[test]
    fn root_a_worker_that_is_reverted_neither_thins_nor_hides_its_newer_backups() {
        story(1, 1, "stale_holder");
    }

    #[test]
    fn root_a_backup_without_snapshots_is_of_one_moment_and_its_pause_is_bounded() {
        pauses(0, "moment");
    }

    #[test]
    fn root_a_backup_never_fills_the_disk_of_its_volume() {
        pauses(1, "room");
    }
}

mod long {
    use super::*;

    #[test]
    fn root_two_versions_of_restic_share_a_repository_on_s3() {
        story(1, 2, "s3");
    }

    #[test]
    fn root_two_versions_of_restic_share_a_repository_on_sftp() {
        story(1, 2, "sftp");
    }

    #[test]
    fn root_a_long_freeze_fails_no_probe_and_ends_with_its_daemon() {
        pauses(0, "long");
    }

    #[test]
    fn root_postgresql_is_backed_up_under_pgbench_and_comes_back_sound() {
        pauses(0, "postgres");
    }
}
