//! Crashes and slow starts are reported in the places that users normally check.

use crate::harness::{script, with_cluster};

const PRELUDE: &str = script!("trouble.sh", "define_helpers");

fn check(script: &str) {
    with_cluster(1, 0, async |test| drop(test.shoal_script(&format!("{PRELUDE}{script}")).await));
}

#[test]
fn root_crashes_are_failed_tasks_for_docker_and_keep_their_last_words() {
    check(script!("trouble.sh", "crash_loop"));
}

#[test]
fn root_kill_for_memory_is_explained_with_a_fix() {
    check(script!("trouble.sh", "out_of_memory"));
}

#[test]
fn root_waiting_command_follows_a_slow_start_into_a_crash() {
    check(script!("trouble.sh", "slow_start"));
}

#[test]
fn root_failed_update_of_a_service_or_stack_shows_the_last_words() {
    check(script!("trouble.sh", "failed_update"));
}
