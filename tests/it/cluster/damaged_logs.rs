//! A manager whose Raft files are damaged gets a new log automatically. The script is
//! `damaged_logs.sh`.

use crate::harness::story::{play, tell};
use crate::harness::{with_cluster, with_hosts};

fn story(managers: u8, part: &str) {
    with_cluster(managers, 0, async |test| {
        tell(test, &format!("cluster/damaged_logs {part}"), &[]).await
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_each_manager_in_turn_heals_and_no_write_or_task_is_lost() {
        story(3, "in_turn");
    }

    #[test]
    fn root_without_a_quorum_a_damaged_log_is_left_alone() {
        story(3, "no_quorum");
    }

    #[test]
    fn root_the_only_manager_names_its_damage_and_a_fix() {
        story(1, "alone");
    }

    #[test]
    fn root_a_first_manager_that_is_reverted_to_its_time_alone_leads_no_second_cluster() {
        let line = "cluster/damaged_logs from_before_the_others";
        with_hosts(3, 0, &[], async |test| play(test, line, &[]).await);
    }
}

mod long {
    use super::*;

    #[test]
    fn root_every_kind_of_damage_heals_until_a_disk_has_had_too_many() {
        story(3, "every_kind");
    }

    #[test]
    fn root_a_locked_key_or_a_newer_format_is_no_damage() {
        story(3, "no_damage");
    }

    #[test]
    fn root_two_of_five_managers_heal_one_after_the_other() {
        story(5, "two_at_once");
    }
}
