//! Tests with peers that are not reachable at their first address.

use super::Test;
use super::hosts::{Fixture, WAIT_MAX, eventually, ip};
use shoal_overlay_net::PeerPath;
use shoal_overlay_net::mesh::MeshPeerStatus;
use std::net::SocketAddr;
use std::time::Duration;

pub(crate) const TESTS: &[Test] = &[
    ("a_peer_is_found_at_its_second_address", second_address),
    ("a_peer_that_moves_is_followed", moves),
    ("nodes_that_do_not_reach_each_other_go_over_a_relay", relay),
];

/// An address at which nothing answers.
const NOBODY: &str = "192.0.2.250:4500";

fn second_address() {
    let mut fixture = Fixture::new(2);
    fixture.version += 1;
    let plans = [0, 1].map(|host| {
        let mut plan = fixture.plan(host);
        for peer in plan.peers.values_mut() {
            let nobody: SocketAddr = NOBODY.parse().unwrap();
            peer.endpoints.insert(0, nobody);
        }
        fixture.send_plan(host, plan.clone());
        plan
    });
    let found = fixture.reach(0, 1);
    assert!(found < Duration::from_secs(9), "found after {found:?}");
    // A restarted daemon keeps using the peer's second address. Either host may be the one that
    // switched to that address, so both are restarted.
    for (host, plan) in plans.into_iter().enumerate() {
        // Query the status, which waits until the old daemon has finished its current step.
        status(&fixture, host, 1 - host);
        fixture.hosts[host].restart_daemon();
        fixture.send_plan(host, plan);
        assert_eq!(
            status(&fixture, host, 1 - host).endpoint,
            Some(fixture.hosts[1 - host].outside())
        );
    }
}

fn moves() {
    let mut fixture = Fixture::new(2);
    fixture.introduce();
    fixture.reach(0, 1);
    let namespace = fixture.hosts[0].namespace.clone();
    ip(&format!("-n {namespace} addr del 192.0.2.1/24 dev eth0"));
    ip(&format!("-n {namespace} addr add 192.0.2.77/24 dev eth0"));
    // The peer learns the first host's new address from that host's packets.
    fixture.reach(0, 1);
    fixture.reach(1, 0);
    let mesh = fixture.hosts[1].mesh.clone();
    let peers = fixture.hosts[1].run(async move { mesh.peers().await }).unwrap();
    let endpoint = peers[0].endpoint.unwrap();
    assert_eq!(endpoint.ip().to_string(), "192.0.2.77");
}

fn relay() {
    let mut fixture = Fixture::new(3);
    // Block the direct path between the first and the third host.
    for (here, there) in [(0, 3), (2, 1)] {
        let namespace = fixture.hosts[here].namespace.clone();
        ip(&format!("-n {namespace} route add blackhole 192.0.2.{there}/32"));
    }
    let middle = fixture.hosts[1].namespace.clone();
    ip(&format!("netns exec {middle} sysctl -qw net.ipv4.ip_forward=1"));
    fixture.version += 1;
    let relay = fixture.hosts[1].node;
    let plans = [0, 1, 2].map(|host| {
        let mut plan = fixture.plan(host);
        for (node, peer) in &mut plan.peers {
            peer.relay = *node == relay;
        }
        fixture.send_plan(host, plan.clone());
        plan
    });
    let target = fixture.hosts[2].mesh_ipv4();
    eventually("the way over the relay", 2 * WAIT_MAX, || fixture.pings(0, target.into()));
    assert_eq!(status(&fixture, 0, 2).path, PeerPath::Relay(relay));
    // A restarted daemon keeps using the relay.
    fixture.hosts[0].restart_daemon();
    fixture.send_plan(0, plans[0].clone());
    assert_eq!(status(&fixture, 0, 2).path, PeerPath::Relay(relay));
    assert!(fixture.pings(0, target.into()));
    // Unblock the direct path. The hosts must switch back to it.
    for (here, there) in [(0, 3), (2, 1)] {
        let namespace = fixture.hosts[here].namespace.clone();
        ip(&format!("-n {namespace} route del blackhole 192.0.2.{there}/32"));
    }
    eventually("the direct way", WAIT_MAX, || status(&fixture, 0, 2).path == PeerPath::Direct);
    fixture.reach(0, 2);
}

/// How one host sees another.
fn status(fixture: &Fixture, host: usize, of: usize) -> MeshPeerStatus {
    let mesh = fixture.hosts[host].mesh.clone();
    let peers = fixture.hosts[host].run(async move { mesh.peers().await }).unwrap();
    peers.into_iter().find(|peer| peer.node_id == fixture.hosts[of].node).unwrap()
}
