//! Hostile input, and builds that are cut short.

use super::scene;
use crate::harness::{host_script, script};

const EVERY_STEP: &str = script!("faults_own_daemon.sh", "prepare_every_step");

/// Kills the daemon after each `stride`th line of a build's output.
fn killed(stride: u32) {
    let script = script!("faults_own_daemon.sh", "killed_in_each_step");
    host_script::play(&format!("{EVERY_STEP}stride={stride}{script}"));
}

/// Repeats a build with more and more of a disk resource, until it succeeds. `column` is the
/// resource's column in the output of `df`.
fn starved(option: &str, column: &str, unit: &str, stride: u32) {
    let script = script!("faults_own_daemon.sh", "starved_of_room");
    host_script::play(&format!(
        "{EVERY_STEP}option={option} column={column} unit={unit} stride={stride}{script}"
    ));
}

mod ci {
    use super::*;

    #[test]
    fn root_malformed_dockerfiles_and_bombs_get_an_error() {
        scene(script!("faults.sh", "malformed_dockerfiles"));
    }

    #[test]
    fn root_all_words_of_a_build_share_one_budget() {
        scene(script!("faults.sh", "shared_budget"));
    }

    #[test]
    fn root_builds_that_compute_leave_the_daemon_free_and_end_with_their_client_or_sigterm() {
        host_script::play(script!("faults_own_daemon.sh", "computing_builds"));
    }

    #[test]
    fn root_the_client_follows_no_link_out_of_a_repository() {
        scene(script!("faults.sh", "links_out_of_a_repository"));
    }

    #[test]
    fn root_a_sparse_file_of_292_gib_stays_sparse() {
        scene(script!("faults.sh", "sparse_file"));
    }

    #[test]
    fn root_links_swapped_while_the_context_is_read_lead_nowhere() {
        scene(script!("faults.sh", "swapped_links"));
    }

    #[test]
    fn root_git_urls_reach_neither_programs_nor_files_of_the_host() {
        scene(script!("faults.sh", "hostile_git_urls"));
    }

    #[test]
    fn root_ctrl_c_ends_every_process_of_a_build() {
        scene(script!("faults.sh", "interrupted_build"));
    }

    #[test]
    fn root_helpers_of_git_end_with_a_killed_daemon() {
        host_script::play(script!("faults_own_daemon.sh", "helpers_of_git"));
    }

    #[test]
    fn root_a_daemon_killed_during_a_build_leaves_nothing_half_made() {
        killed(11);
    }

    #[test]
    fn root_a_full_disk_fails_a_build_clearly_until_there_is_space() {
        starved("size", "used", "k", 700);
    }

    #[test]
    fn root_an_excluded_archive_stays_out_and_a_cache_mount_of_a_file_can_be_pruned() {
        scene(
            r#"
            touch private; tar czf a.tgz private; rm private
            steps 'ADD --exclude=*.tgz * /app/' 'RUN --mount=type=cache,from=busybox,source=/etc/passwd,target=/x true'
            build; is Dockerfile within 'ls /app'
            shoal builder prune -af
        "#,
        );
    }
}

mod long {
    use super::*;

    #[test]
    fn root_a_repository_that_names_a_billion_files_gets_an_error() {
        scene(script!("faults.sh", "billion_files"));
    }

    #[test]
    fn root_a_daemon_killed_in_every_step_leaves_nothing_half_made() {
        killed(1);
    }

    #[test]
    fn root_a_build_fails_clearly_at_each_file_that_the_disk_refuses() {
        starved("nr_inodes", "iused", "", 1);
    }
}
