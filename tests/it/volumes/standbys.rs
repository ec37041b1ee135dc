//! Standby copies of volumes, and failover. The script is `standbys.sh`.

use crate::harness::story::play;
use crate::harness::{TestCluster, with_cluster, with_disks, within};
use std::time::Duration;

#[test]
fn root_a_volume_fails_over_on_request_and_its_old_data_is_retained() {
    story(1, 2, "by_hand");
}

fn story(managers: u8, workers: u8, parts: &str) {
    with_disks(managers, workers, async |test| play_and_switch_off(test, parts).await);
}

fn story_without_disks(managers: u8, workers: u8, parts: &str) {
    with_cluster(managers, workers, async |test| play_and_switch_off(test, parts).await);
}

async fn play_and_switch_off(test: &mut TestCluster, parts: &str) {
    test.fence_quickly().await;
    play(test, &format!("volumes/standbys {parts}"), &[]).await;
    for host in &mut test.cluster_mut().state.hosts {
        host.kill().await.unwrap();
    }
    let own = test.dir().file_name().unwrap().to_string_lossy().into_owned();
    within(Duration::from_secs(60), "a power cut leaves no loop device", async || {
        let devices = std::fs::read_dir("/sys/block").unwrap().flatten();
        let mut files = devices.filter_map(|device| {
            std::fs::read_to_string(device.path().join("loop/backing_file")).ok()
        });
        files.find(|file| file.contains(&own)).map_or(Ok(()), Err)
    })
    .await;
}

mod ci {
    use super::*;

    #[test]
    fn root_a_volume_fails_over_automatically_and_never_has_two_writers() {
        story(1, 3, "cut_cable");
    }

    #[test]
    fn root_a_last_copy_is_never_cleaned_up_and_copies_that_are_off_hold_up_no_reboot() {
        story(1, 2, "unasked_copy machine_rm copies_off");
    }

    #[test]
    fn root_copies_and_failovers_outlast_crashes_power_cuts_and_leaders() {
        story(3, 3, "faults");
    }

    #[test]
    fn root_a_node_without_space_or_with_a_damaged_image_never_has_an_empty_volume() {
        story(1, 2, "full_disk damaged_image");
    }

    #[test]
    fn root_armed_means_a_readable_copy_and_a_task_that_can_start() {
        story_without_disks(1, 2, "rotten_copy missing_bind lost_data rotten_volume");
    }

    #[test]
    fn root_a_primary_node_that_is_reverted_never_overwrites_its_newer_standby() {
        with_cluster(1, 1, async |test| play(test, "volumes/reverted_disks", &[]).await);
    }

    #[test]
    fn root_hostile_snapshots_reach_nothing_and_never_count() {
        story_without_disks(1, 2, "on_btrfs hostile");
    }
}

mod long {
    use super::*;

    #[test]
    fn root_copies_are_quiet_when_idle_keep_their_bandwidth_and_leave_the_task_its_space() {
        story(1, 3, "idle dead_standby bandwidth room");
    }

    #[test]
    fn root_volumes_on_a_btrfs_data_root_are_subvolumes_and_fail_over_without_an_image() {
        story_without_disks(1, 3, "on_btrfs native");
    }

    /// The variable `FAILOVERS` sets the number of failovers.
    #[test]
    fn root_postgresql_and_sqlite_keep_every_row_of_the_copy_in_random_failovers() {
        story(1, 3, "databases");
    }
}
