//! Images built from Dockerfiles.

mod attestations;
mod cache;
mod client;
mod faults;
mod platforms;
mod semantics;

use crate::harness::on_host::{play, play_with_restart};
use crate::harness::{script, with_hosts};

const PRELUDE: &str = include_str!("prelude.sh");

fn scene(script: &str) {
    play(&format!("{PRELUDE}{script}"));
}

#[test]
fn root_a_step_of_the_classic_builder_joins_the_network_of_a_container() {
    with_hosts(1, 0, &[], async |test| {
        let script = r#"
            docker run -d --name donor --hostname donor busybox sleep 600 >&2
            steps 'RUN hostname >/name'
            DOCKER_BUILDKIT=0 docker build -t built --network container:donor . >&2
            docker run --rm built cat /name"#;
        assert_eq!(test.docker_script(&format!("{PRELUDE}{script}")).await, "donor\n");
    });
}

#[test]
fn root_docker_builds_an_image_and_its_child() {
    with_hosts(1, 0, &[], async |test| {
        let script = script!("builds.sh", "image_and_child");
        assert_eq!(
            test.docker_script(&format!("{PRELUDE}{script}")).await,
            "default\nother\nindex.html\nhello you\n0\n7\n8\n"
        );
    });
}

#[test]
fn root_copy_and_add_follow_their_options() {
    scene(script!("builds.sh", "copy_and_add"));
}

#[test]
fn root_only_changed_content_is_built_again() {
    scene(script!("builds.sh", "changed_content"));
}

#[test]
fn root_needed_stages_run_side_by_side() {
    scene(script!("builds.sh", "stages_side_by_side"));
}

#[test]
fn root_mounts_leave_no_trace_in_the_image() {
    scene(script!("builds.sh", "traceless_mounts"));
}

#[test]
fn root_a_hostile_build_reaches_nothing_of_the_host() {
    scene(script!("builds.sh", "hostile_build"));
}

#[test]
fn root_contexts_and_sources_come_from_servers() {
    scene(script!("builds.sh", "sources_from_servers"));
}

#[test]
fn root_secrets_log_in_to_git_and_web_servers() {
    scene(script!("builds.sh", "logins_by_secrets"));
}

/// The server has a mount namespace of its own, in which root's home is in the test's directory.
#[test]
fn root_add_clones_over_ssh_with_the_clients_agent() {
    scene(script!("builds.sh", "clone_over_ssh"));
}

#[test]
fn root_an_interrupted_build_leaves_nothing_and_is_taken_up_again() {
    let before = r#"
        steps 'RUN touch /done' 'RUN echo waiting; sleep 1000'
        begin() { rm -f ../said; "$0" build . >../said 2>&1 & soon eval 'grep -q ^waiting ../said'; }
        begin; kill $!; soon nothing_left
        steps 'RUN touch /other' 'RUN echo waiting; sleep 1000'; begin"#;
    let after = "soon nothing_left; steps 'RUN touch /other'; is 0 ran";
    play_with_restart(&format!("{PRELUDE}{before}"), "", &format!("{PRELUDE}{after}"));
}
