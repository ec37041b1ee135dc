//! How backups are made, and when they don't count as good. The script is `backup_making.sh`.

use crate::harness::story::tell;
use crate::harness::with_cluster;

#[test]
fn root_the_backup_of_the_cluster_is_checked_and_verified() {
    story("cluster");
}

fn story(parts: &str) {
    with_cluster(1, 0, async |test| {
        tell(test, &format!("volumes/backup_making {parts}"), &[]).await
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_the_volumes_of_a_task_get_crash_consistent_backups_or_say_that_they_do_not() {
        story("group");
    }

    #[test]
    fn root_snapshots_for_backups_are_crash_consistent_and_free_their_space_for_the_task() {
        story("snapshots");
    }

    #[test]
    fn root_a_check_finds_a_missing_pack_and_holds_no_backup_up() {
        story("checks");
    }

    #[test]
    fn root_a_declared_backup_begins_automatically_and_a_failed_dump_or_a_collapse_is_not_good() {
        story("first dash");
    }
}

mod long {
    use super::*;

    #[test]
    fn root_todays_restic_checks_a_repository_too() {
        let variables = [("TODAYS", "yes".to_owned())];
        with_cluster(1, 0, async |test| {
            tell(test, "volumes/backup_making checks", &variables).await
        });
    }
}
