//! Variables, mounts and downloads have the same semantics as in BuildKit.
//! `clients/scenes/same_builds.sh` compares with BuildKit itself.

use super::{PRELUDE, scene};
use crate::harness::{script, with_hosts};

#[test]
fn root_the_later_of_arg_and_env_counts() {
    scene(script!("semantics.sh", "arg_and_env"));
}

#[test]
fn root_a_cache_mount_follows_its_seed_and_is_emptied_by_no_cache() {
    scene(script!("semantics.sh", "cache_mount"));
}

#[test]
fn root_mount_options_are_read_as_buildkit_reads_them() {
    scene(script!("semantics.sh", "mount_options"));
}

#[test]
fn root_a_download_logs_in_and_has_the_time_and_the_name_that_its_server_gives_it() {
    scene(script!("semantics.sh", "download_with_login"));
}

#[test]
fn root_commit_and_diff_leave_out_mount_points() {
    scene(
        r#"
        echo hush >secret; steps 'RUN mkdir /run; busybox ln -s /run /var/run'; build
        shoal run --name box -v $PWD/secret:/var/run/secrets/key -v data:/srv/data --tmpfs /t built touch /srv/own /empty
        is 'A /empty A /srv A /srv/own' shoal diff box
        shoal commit box built; is own within 'ls /run /srv | grep -v :; test ! -e /t'
    "#,
    );
}

#[test]
fn root_dockers_client_sends_a_dockerfile_from_its_input() {
    with_hosts(1, 0, &[], async |test| {
        let script = r#"
            printf 'FROM busybox\nCMD echo built\n' | DOCKER_BUILDKIT=0 docker build -t built -f - . >&2
            docker run --rm built"#;
        assert_eq!(test.docker_script(&format!("{PRELUDE}{script}")).await, "built\n");
    });
}
