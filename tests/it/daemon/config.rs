//! The daemon as a drop-in replacement for dockerd: its name, configuration file, sockets, signals,
//! and behaviour at boot.

use crate::harness::host_script::{play, play_on};
use crate::harness::registry::{REGISTRY, Registry, Users};
use crate::harness::{script, with_hosts};

#[test]
fn root_dockerd_keeps_out_of_dockers_data_and_another_daemons_way() {
    play(script!("config.sh", "data_of_others"));
}

#[test]
fn root_containers_use_their_volumes_in_a_data_root_that_was_copied() {
    play(script!("config.sh", "copied_data_root"));
}

#[test]
fn root_dockerd_adopts_docker0_only_while_nobody_uses_it() {
    play(script!("config.sh", "adopted_bridge"));
}

#[test]
fn root_containers_stop_with_dockerd_unless_a_reload_turns_live_restore_on() {
    play(script!("config.sh", "live_restore"));
}

#[test]
fn root_tcp_serves_only_clients_with_a_certificate() {
    play(script!("config.sh", "tcp_with_certificates"));
}

#[test]
fn root_dockers_unit_passes_a_socket_and_is_notified() {
    with_hosts(1, 0, &[], async |test| {
        let notices = std::os::unix::net::UnixDatagram::bind(test.dir().join("notify")).unwrap();
        notices.set_nonblocking(true).unwrap();
        let script = script!("config.sh", "socket_activation");
        play_on(test, script).await;
        for expected in ["READY=1", "STOPPING=1"] {
            let mut notice = [0; 64];
            let length = notices.recv(&mut notice).unwrap();
            assert_eq!(&notice[..length], expected.as_bytes());
        }
    });
}

#[test]
fn root_reloaded_mirrors_are_tried_in_order_and_a_subnet_is_insecure() {
    with_hosts(1, 0, &[], async |test| {
        let registry = Registry::start(test, Users::Open).await;
        registry.push("library/web", "1", &[]);
        let script = script!("config.sh", "reloaded_mirrors");
        play_on(test, &format!("registry={REGISTRY}{script}")).await;
        registry.stop(test).await;
    });
}

/// A copy of a mounted disk simulates the disk after a power loss. It contains only synced data,
/// and the mount options keep ext4 from syncing more.
#[test]
fn root_boot_after_a_power_loss_follows_the_restart_policies() {
    play(script!("config.sh", "boot_after_power_loss"));
}
