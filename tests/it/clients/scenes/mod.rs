//! Everyday commands against one engine. Each script in this directory runs on a host of its own.

use crate::harness::{docker_program, shoal_program, with_hosts};
use std::os::unix::fs::symlink;
use std::process::Stdio;

/// Timeout for a test script, in seconds.
const SCENE_SECONDS_MAX: &str = "900";

#[test]
fn root_a_web_server_is_published_edited_and_followed() {
    play("web");
}

#[test]
fn root_shared_volumes_outlive_their_first_container() {
    play("volumes");
}

#[test]
fn root_an_image_is_committed_carried_and_pruned() {
    play("carried");
}

#[test]
fn root_a_registry_in_a_container_is_pushed_to_and_pulled_from() {
    play("registry");
}

#[test]
fn root_a_container_manages_the_engine_through_its_socket() {
    play("management");
}

#[test]
#[ignore = "needs PyPI and npm: run by `cargo xtask clients`"]
fn root_libraries_drive_the_engine() {
    play("libraries");
}

#[test]
fn root_applications_are_built_from_dockerfiles() {
    play("dockerfiles");
}

#[test]
fn root_a_session_provides_agents_and_contexts_and_takes_outputs() {
    play("build_session");
}

#[test]
fn root_docker_20_builds_with_buildkit() {
    play("buildkit");
}

#[test]
#[ignore = "needs buildx: run by `cargo xtask ci` and `cargo xtask clients`"]
fn root_everyday_buildx() {
    play("everyday_buildx");
}

#[test]
#[ignore = "needs Compose: run by `cargo xtask ci` and `cargo xtask clients`"]
fn root_everyday_compose() {
    play("everyday_compose");
}

#[test]
#[ignore = "needs PyPI: run by `cargo xtask ci` and `cargo xtask clients`"]
fn root_everyday_sdk() {
    play("everyday_sdk");
}

#[test]
#[ignore = "needs buildx and Compose: run by `cargo xtask clients`"]
fn root_buildx_bake_and_compose_build() {
    play("buildx");
}

#[test]
#[ignore = "needs buildx and BuildKit: run by `cargo xtask clients`"]
fn root_buildx_runs_buildkit_in_a_container() {
    play("buildx_container");
}

#[test]
#[ignore = "needs BuildKit: run by `cargo xtask clients`"]
fn root_shoal_builds_what_buildkit_builds() {
    play("same_builds");
}

#[test]
fn root_shoal_prints_what_docker_prints() {
    play("same_output");
}

#[test]
fn root_shoal_copies_what_docker_copies() {
    play("same_copies");
}

#[test]
fn root_shoal_has_the_flags_of_docker() {
    play("same_flags");
}

#[test]
fn root_shoal_changes_and_shows_the_objects_of_a_cluster_as_docker_does() {
    play("same_swarm");
}

#[test]
fn root_attach_ends_with_the_container_or_the_detach_keys() {
    play("attach");
}

#[test]
fn root_the_daemon_is_reached_by_context_ssh_and_tls() {
    play("hosts");
}

fn play(scene: &str) {
    with_hosts(1, 0, &[], async |test| {
        let host = test.cluster().host("manager1").unwrap();
        let bin = test.dir().join("bin");
        std::fs::create_dir(&bin).unwrap();
        symlink(shoal_program(), bin.join("shoal")).unwrap();
        if docker_program().is_absolute() {
            symlink(docker_program(), bin.join("docker")).unwrap();
        }
        let socket = format!("unix://{}", host.socket().display());
        let script = r#". "$0/../../harness/scene.sh"; PATH=$2/bin:$PATH; mkdir "$2/scene"; cd "$2/scene"; . "$0/$1.sh""#;
        // The output goes to a file, because processes that a failed script leaves running would
        // keep a pipe open.
        let log = test.dir().join("scene.log");
        let mut command = host.command(["timeout", SCENE_SECONDS_MAX, "bash", "-c", script]);
        command
            .args([concat!(env!("CARGO_MANIFEST_DIR"), "/it/clients/scenes"), scene])
            .arg(test.dir());
        command.envs([
            ("DOCKER_HOST", socket.as_str()),
            ("SHOAL_HOST", &socket),
            ("no_proxy", "*"),
        ]);
        command.env("DOCKER_CONFIG", test.dir().join("docker-config"));
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(std::fs::File::create(&log).unwrap());
        let status = command.status().await.unwrap();
        let said = String::from_utf8_lossy(&std::fs::read(log).unwrap()).into_owned();
        assert!(status.success(), "{scene}.sh ended with {status}:\n{said}");
        print!("{said}");
    });
}

mod long {
    use super::*;

    #[test]
    fn root_a_database_outlives_its_container() {
        play("database");
    }

    #[test]
    fn root_compose_runs_the_examples_and_leaves_nothing() {
        play("compose");
    }

    #[test]
    fn root_commands_cope_with_300_containers() {
        play("crowd");
    }

    #[test]
    fn root_debian_packages_become_images_like_the_official_ones() {
        play("debian");
    }
}
