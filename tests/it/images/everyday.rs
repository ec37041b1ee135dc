//! Images that are committed from containers, saved to and loaded from archives, and removed.

use crate::harness::on_host::{on_host, play, play_with_restart};
use crate::harness::registry::{REGISTRY, Registry, Users, noise_layer};
use crate::harness::{script, with_hosts};

#[test]
fn root_commit_and_export_keep_every_kind_of_change() {
    play(script!("everyday.sh", "commit_and_export"));
}

#[test]
fn root_archives_may_be_xz_or_bzip2() {
    play(script!("everyday.sh", "xz_and_bzip2"));
}

#[test]
fn root_saved_images_pass_through_skopeo() {
    play(script!("everyday.sh", "through_skopeo"));
}

#[test]
fn root_a_removed_image_stays_for_its_stopped_containers() {
    let before = script!("everyday.sh", "removed_image");
    let after = r#"
        layers() { ls $(shoal info -f '{{.DockerRootDir}}')/images/snapshots | wc -l; }
        shoal rm one; shoal image prune -af
        is /mark shoal start -a two
        is 2 layers; shoal rm two; is 0 layers"#;
    play_with_restart(before, "", after);
}

#[test]
fn root_a_private_registry_is_searched_and_built_from() {
    with_hosts(1, 0, &["--insecure-registry", REGISTRY], async |test| {
        let registry = Registry::start(test, Users::Basic).await;
        for (path, tag) in [("team/web", "1"), ("team/web", "2"), ("team/db", "1")] {
            registry.push(path, tag, &[noise_layer("noise", 10).0]);
        }
        let script = script!("everyday.sh", "private_registry");
        on_host(test, &format!("R={REGISTRY}{script}")).await;
    });
}

#[test]
fn root_long_paths_in_a_container_take_bounded_memory() {
    crate::harness::on_host::play(
        r#"
        shoal run --name box busybox sh -ec 'long=$(printf %0255d 0); deep=$long/$long/$long/$long/$long
            mkdir d; (cd d; touch $(seq 4500)); cp -al d twins
            for level in $(seq 49); do mkdir -p top/$deep; mv d/* top/$deep; rmdir d; mv top d; done'
        refused 'paths of the files exceed' shoal diff box
        refused '' curl -so /dev/null --unix-socket $socket http://x/containers/box/export
        "#,
    );
}

#[test]
fn root_a_push_passes_a_proxy_that_wants_a_certificate_and_small_requests() {
    crate::harness::host_script::play(script!("everyday_own_daemon.sh", "push_through_a_proxy"));
}

mod ci {
    use super::*;

    #[test]
    fn root_registries_are_reached_through_the_proxies_of_the_environment() {
        crate::harness::host_script::play(script!(
            "everyday_own_daemon.sh",
            "proxies_of_the_environment"
        ));
    }
}
