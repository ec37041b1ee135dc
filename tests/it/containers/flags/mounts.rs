//! Options of binds, volumes and image mounts.

use crate::harness::on_host::{play, play_with_restart};
use crate::harness::script;

#[test]
fn root_mounts_propagate_only_in_the_requested_direction() {
    play(script!("mounts.sh", "mount_propagation"));
}

#[test]
fn root_volume_with_a_device_is_mounted_while_in_use_and_keeps_its_files() {
    let before = script!("mounts.sh", "device_volume_before_restart");
    play_with_restart(before, "", script!("mounts.sh", "device_volume_after_restart"));
}

#[test]
fn root_parts_of_volumes_and_images_are_mounted() {
    play(script!("mounts.sh", "parts_of_volumes_and_images"));
}

#[test]
fn root_inherited_volumes_go_with_their_last_user_and_prune_follows_its_filters() {
    play(script!("mounts.sh", "inherited_volumes"));
}

#[test]
fn root_removals_spare_mounted_files_and_leftovers_stop_nothing() {
    let before = script!("mounts.sh", "removals_with_mounts");
    let after = "is kept cat precious/file; shoal volume rm other; is '' shoal volume ls -q";
    play_with_restart(before, "", after);
}

#[test]
fn root_a_directory_on_a_file_is_named() {
    play(
        r#"
        refused 'directory onto a file' inside true -v $PWD/mistyped:/bin/busybox
        touch file; refused 'directory onto a file' inside true -v $PWD/file:/bin
    "#,
    );
}
