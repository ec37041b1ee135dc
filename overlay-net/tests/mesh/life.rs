//! Tests in which the daemon and netd stop and restart.

use super::Test;
use super::flows::between_two;
use super::hosts::{Fixture, WAIT_MAX, eventually, in_namespace, ip_says};
use ipnet::IpNet;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use shoal_overlay_net::WireGuardChoice;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::process::Command;
use std::sync::mpsc::{self, TryRecvError};
use std::time::Duration;

pub(crate) const TESTS: &[Test] = &[
    ("a_daemon_that_starts_again_finds_its_netd", daemon_restart),
    ("a_peer_keeps_its_addresses_through_restarts_and_changes", addresses_stay),
    ("a_killed_netd_is_back_within_a_second", netd_killed),
    ("netd_ends_with_its_run_root", run_root_gone),
    ("a_node_that_leaves_has_no_device", leave),
    ("a_start_outlasts_a_netd_that_is_exiting", exiting),
    ("a_port_that_is_taken_is_replaced_by_another", port_taken),
    ("the_kernels_device_is_taken_where_there_is_one", choice),
];

fn daemon_restart() {
    let (mut fixture, flow) = between_two();
    flow.forget_gaps();
    let before = (fixture.hosts[0].netd_pid(), fixture.hosts[0].outside());
    fixture.hosts[0].restart_daemon();
    flow.advance(1 << 20);
    // The new daemon resends the same configuration, with no visible effect.
    fixture.introduce();
    flow.advance(8 << 20);
    let after = (fixture.hosts[0].netd_pid(), fixture.hosts[0].outside());
    assert_eq!(after, before);
    let gap = flow.longest_gap();
    assert!(gap < Duration::from_millis(500), "the flow paused for {gap:?}");
    flow.finish();
}

fn addresses_stay() {
    let mut fixture = Fixture::new(2);
    fixture.introduce();
    fixture.reach(0, 1);
    // The peer gets so many allowed addresses that they are written and read in several parts, with
    // the IPv6 address in the last part.
    let more = (0..4_000).map(|number| IpAddr::V4(Ipv4Addr::from_bits(0x0ac8_0000 + number)));
    let mut plan = fixture.plan(0);
    plan.peers.values_mut().next().unwrap().allowed.extend(more.map(IpNet::from));
    fixture.send_plan(0, plan.clone());
    let (restarting, done) = mpsc::channel::<()>();
    let target = fixture.hosts[1].mesh_ipv6();
    let sink = in_namespace(&fixture.hosts[1].namespace, move || UdpSocket::bind((target, 0)));
    let sink = sink.join().unwrap().unwrap();
    let to = sink.local_addr().unwrap();
    let sender = in_namespace(&fixture.hosts[0].namespace, move || {
        let socket = UdpSocket::bind("[::]:0").unwrap();
        sink.set_read_timeout(Some(WAIT_MAX)).unwrap();
        while done.try_recv() == Err(TryRecvError::Empty) {
            socket.send_to(b"?", to).unwrap();
            sink.recv(&mut [0; 1]).expect("a datagram was lost");
        }
    });
    for _ in 0..3 {
        fixture.hosts[0].restart_daemon();
        fixture.send_plan(0, plan.clone());
        fixture.send_plan(0, fixture.plan(0));
        fixture.send_plan(0, plan.clone());
    }
    drop(restarting);
    sender.join().unwrap();
}

fn netd_killed() {
    let (fixture, flow) = between_two();
    let before = (fixture.hosts[0].netd_pid(), fixture.hosts[0].outside());
    flow.forget_gaps();
    kill(Pid::from_raw(before.0), Signal::SIGKILL).unwrap();
    flow.advance(8 << 20);
    let gap = flow.longest_gap();
    assert!(gap < Duration::from_secs(1), "back after {gap:?}");
    flow.finish();
    assert_ne!(fixture.hosts[0].netd_pid(), before.0);
    assert_eq!(fixture.hosts[0].outside(), before.1);
}

fn run_root_gone() {
    let mut fixture = Fixture::new(1);
    fixture.hosts[0].abandoned = true;
    let host = &fixture.hosts[0];
    let device = host.mesh.device().to_owned();
    let namespace = host.namespace.clone();
    let pid = host.netd_pid();
    // Remove netd's directory, so that nothing can connect to netd any more. That includes the
    // daemon, which would otherwise start another netd.
    std::fs::remove_dir_all(host.dir.path()).unwrap();
    eventually("netd ends", WAIT_MAX, || {
        !std::fs::read_to_string(format!("/proc/{pid}/comm"))
            .is_ok_and(|comm| comm.contains("mesh"))
    });
    eventually("its device goes", WAIT_MAX, || {
        !ip_says(&format!("-n {namespace} link show")).contains(&device)
    });
}

fn leave() {
    let fixture = Fixture::new(1);
    let host = &fixture.hosts[0];
    let shown = || ip_says(&format!("-n {} link show", host.namespace));
    assert!(shown().contains(host.mesh.device()));
    let mesh = host.mesh.clone();
    host.run(async move { mesh.leave().await }).unwrap();
    assert!(!shown().contains(host.mesh.device()));
}

fn exiting() {
    let mut fixture = Fixture::new(1);
    let host = &mut fixture.hosts[0];
    let netd = host.netd.clone();
    let before = host.netd_pid();
    // Keep a connection open, which delays netd's exit for a short time.
    let _open = std::os::unix::net::UnixStream::connect(netd.socket()).unwrap();
    host.run(async move { netd.stop().await }).unwrap();
    host.restart_daemon();
    assert_ne!(host.netd_pid(), before);
}

fn port_taken() {
    let mut fixture = Fixture::new(2);
    fixture.introduce();
    fixture.reach(0, 1);
    let host = &mut fixture.hosts[0];
    let before = host.outside().port();
    let mesh = host.mesh.clone();
    host.run(async move { mesh.leave().await }).unwrap();
    let taken = in_namespace(&host.namespace, move || UdpSocket::bind(("0.0.0.0", before)));
    let taken = taken.join().unwrap().unwrap();
    host.restart_daemon();
    host.give_addresses();
    let after = host.outside().port();
    assert!(after != before && after != 0, "{before}, then {after}");
    fixture.introduce();
    fixture.reach(0, 1);
    drop(taken);
}

/// The WireGuard implementation is chosen only while there is no device. An existing device is
/// kept.
fn choice() {
    let mut fixture = Fixture::new(1);
    let host = &mut fixture.hosts[0];
    let leave = |host: &super::hosts::Host| {
        let mesh = host.mesh.clone();
        host.run(async move { mesh.leave().await }).unwrap();
    };
    let made = Command::new("ip")
        .args(["-n", &host.namespace, "link", "add", "probe", "type"])
        .arg("wireguard")
        .output();
    let in_kernel = made.unwrap().status.success();
    leave(host);
    host.restart_daemon_with(WireGuardChoice::Auto).unwrap();
    assert_eq!(host.is_kernels(), in_kernel);
    leave(host);
    host.restart_daemon_with(WireGuardChoice::Userspace).unwrap();
    assert!(!host.is_kernels());
    // With `Auto`, the existing userspace device is kept, because it may be carrying traffic.
    host.restart_daemon_with(WireGuardChoice::Auto).unwrap();
    assert!(!host.is_kernels());
    leave(host);
    match host.restart_daemon_with(WireGuardChoice::Kernel) {
        Ok(()) => assert!(host.is_kernels() && in_kernel),
        Err(err) => {
            assert!(!in_kernel, "{err}");
            let expected =
                "this kernel has no WireGuard support; use `--wireguard auto` or `userspace`";
            assert!(err.starts_with(expected), "{err}");
            // The failed start has left the host without a daemon, and the test must end with one.
            host.restart_daemon_with(WireGuardChoice::Userspace).unwrap();
        }
    }
}
