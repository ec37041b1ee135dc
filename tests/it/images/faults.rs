//! A full disk and a killed daemon in the middle of `commit`, `push`, `save` and `load`.

use crate::harness::host_script::play;
use crate::harness::story::tell;
use crate::harness::{script, with_cluster};

const PREPARE: &str = script!("faults.sh", "prepare_registry");

mod ci {
    use super::*;

    #[test]
    fn root_a_full_disk_fails_commit_push_and_load_cleanly() {
        play(&[PREPARE, script!("faults.sh", "full_disk")].concat());
    }

    #[test]
    fn root_no_command_unpacks_an_archive_with_a_wrong_checksum_silently() {
        with_cluster(1, 0, async |test| tell(test, "images/damaged_archives", &[]).await);
    }
}

mod long {
    use super::*;

    #[test]
    fn root_a_daemon_killed_in_commit_push_save_or_load_leaves_nothing_half_made() {
        play(&[PREPARE, script!("faults.sh", "killed_daemon")].concat());
    }
}
