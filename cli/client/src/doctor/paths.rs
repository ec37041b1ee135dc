//! Turns the answer of `net check` into findings that name the blocked port. Pure.

use super::report::{Check, Finding, Status, quoted};
use crate::commands::net::{applied, is_lost};
use shoal_wire::docker::node::NodeState;
use shoal_wire::v1::mesh::{MeshCheck, NodeCheck, Peer, PeerPath};
use std::collections::{BTreeMap, BTreeSet};

/// Checks the network paths between the nodes that are ready. The others have a finding of their
/// own.
pub(super) fn paths(check: &MeshCheck) -> Vec<Finding> {
    let is_ready = |node: &&NodeCheck| node.state == NodeState::Ready.as_str();
    let ready: Vec<_> = check.nodes.iter().filter(is_ready).collect();
    let mut found: Vec<_> = ready.iter().copied().flat_map(of_node).collect();
    let is_cut = |peer: &Peer| peer.suspect || is_lost(peer);
    for (node, others) in culprits(&ready, is_cut) {
        let message = format!("no traffic passes between `{}` and {}", node.name, names(&others));
        found.push(Check::Paths.error(message, open_ports(node, &others)));
    }
    for (node, others) in culprits(&ready, |peer| peer.path == PeerPath::Relay && !is_cut(peer)) {
        let name = &node.name;
        let peers = names(&others);
        let message =
            format!("traffic between `{name}` and {peers} is relayed through another node");
        found.push(Check::Paths.warning(message, open_ports(node, &others)));
    }
    if found.iter().all(|finding| finding.check != Check::Paths) {
        found.push(match ready.iter().filter(|node| !node.peers.is_empty()).count() {
            0 if ready.len() > 1 => Check::Paths.skipped(
                "the nodes respond, but share no network yet, so no network paths can be \
                     tested",
            ),
            0 => Check::Paths.ok("there is no other node to reach"),
            count => Check::Paths
                .ok(format!("{count} nodes can reach all nodes that share a network with them")),
        });
    }
    found
}

fn of_node(node: &NodeCheck) -> Vec<Finding> {
    let name = &node.name;
    if let Some(error) = &node.error {
        return vec![Check::Paths.error(
            format!("`{name}` sent no report, so its logs and images are unavailable too: {error}"),
            format!("allow UDP 2378 (or its `bulk-port`) from the other nodes to `{name}`"),
        )];
    }
    let taken = node.taken_ports.iter().map(|port| {
        Check::Ports.error(
            format!(
                "the published port {port} does not work on `{name}`: another process there is \
                 using it"
            ),
            "stop that process, which `ss -ltunp` shows, or publish another port",
        )
    });
    let (_, is_late) = applied(node);
    let late = is_late.then(|| {
        Check::Paths.warning(
            format!("`{name}` has not applied the latest state of the networks"),
            "if this persists, check `journalctl -u shoal` on that node",
        )
    });
    let closed = node.firewall_warnings.iter();
    let closed =
        closed.map(|text| Check::Firewall.finding(Status::Warning, format!("on `{name}`, {text}")));
    taken.chain(closed).chain(late).collect()
}

/// Groups the failing node pairs by the node that appears in most of them, so that one closed port
/// produces one finding.
fn culprits<'a>(
    nodes: &[&'a NodeCheck],
    is_bad: impl Fn(&Peer) -> bool,
) -> Vec<(&'a NodeCheck, Vec<&'a NodeCheck>)> {
    let places: BTreeMap<&str, usize> =
        nodes.iter().enumerate().map(|(place, node)| (node.id.as_str(), place)).collect();
    let mut bad: BTreeMap<usize, BTreeSet<usize>> = BTreeMap::new();
    for (one, node) in nodes.iter().enumerate() {
        let peers = node.peers.iter().filter(|peer| is_bad(peer));
        for &other in peers.filter_map(|peer| places.get(peer.id.as_str())) {
            bad.entry(one).or_default().insert(other);
            bad.entry(other).or_default().insert(one);
        }
    }
    let mut groups = Vec::new();
    while let Some((&worst, others)) = bad.iter().max_by_key(|(_, others)| others.len()) {
        groups.push((nodes[worst], others.iter().map(|&other| nodes[other]).collect()));
        bad.remove(&worst);
        bad.retain(|_, others| {
            others.remove(&worst);
            !others.is_empty()
        });
    }
    groups
}

fn names(nodes: &[&NodeCheck]) -> String {
    quoted(nodes.iter().map(|node| &node.name))
}

fn open_ports(node: &NodeCheck, others: &[&NodeCheck]) -> String {
    let devices = others.iter().chain([&node]).filter_map(|it| it.wire_guard.as_ref());
    let ports: BTreeSet<_> = devices.map(|device| device.port.to_string()).collect();
    let ports = Vec::from_iter(ports).join(" and ");
    format!("allow UDP {ports} between them, in their firewalls and in your provider's")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::report::{Status, statuses};
    use shoal_wire::v1::mesh::WireGuard;

    /// Builds a check result for the nodes `a`, `b` and `c`, in which every path to and from `b` is
    /// `path_of_b`.
    fn mesh(path_of_b: PeerPath) -> MeshCheck {
        let all = ["a", "b", "c"];
        let node = |name: &str| NodeCheck {
            id: name.into(),
            name: name.into(),
            state: "ready".into(),
            wire_guard: Some(WireGuard { port: 4789, ..WireGuard::default() }),
            peers: (all.into_iter().filter(|peer| *peer != name))
                .map(|peer| Peer {
                    id: peer.into(),
                    path: if name == "b" || peer == "b" { path_of_b } else { PeerPath::Direct },
                    handshake_age_ms: Some(1),
                    ..Peer::default()
                })
                .collect(),
            ..NodeCheck::default()
        };
        MeshCheck { nodes: all.map(node).into() }
    }

    #[test]
    fn one_blocked_node_is_one_finding_with_its_port() {
        assert_eq!(statuses(&paths(&mesh(PeerPath::Direct))), [Status::Ok]);
        assert_eq!(statuses(&paths(&mesh(PeerPath::Relay))), [Status::Warning]);
        let expected = Check::Paths.error(
            "no traffic passes between `b` and `a`, `c`",
            "allow UDP 4789 between them, in their firewalls and in your provider's",
        );
        assert_eq!(paths(&mesh(PeerPath::None)), [expected]);
    }

    #[test]
    fn nodes_without_peers_have_proven_nothing() {
        let mut check = mesh(PeerPath::Direct);
        check.nodes.iter_mut().for_each(|node| node.peers.clear());
        assert_eq!(statuses(&paths(&check)), [Status::Skipped]);
    }

    #[test]
    fn a_node_that_is_down_is_not_taken_for_a_blocked_port() {
        let mut check = mesh(PeerPath::None);
        check.nodes[1].state = "down".into();
        check.nodes[1].error = Some("timed out".into());
        assert_eq!(statuses(&paths(&check)), [Status::Ok]);
    }
}
