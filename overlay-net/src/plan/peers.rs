//! The peers of WireGuard.

use super::input::PlanInput;
use ipnet::IpNet;
use shoal_model::NodeId;
use shoal_model::messages::netstate::NetNode;
use shoal_model::network::MeshAddress;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// A peer of WireGuard.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct PeerPlan {
    pub node_id: NodeId,
    pub name: String,
    pub public_key: [u8; 32],
    /// The key that the peer will use after a rotation.
    pub next_key: Option<[u8; 32]>,
    /// The addresses at which the peer may be reached, the likeliest first.
    pub endpoints: Vec<SocketAddr>,
    /// The peer's own addresses in the mesh.
    pub mesh: MeshAddress,
    /// The peer's addresses in the mesh, and the address blocks that it leases.
    pub allowed_ips: BTreeSet<IpNet>,
    /// Whether the peer relays packets between other nodes.
    pub relay: bool,
}

/// The peers of a node.
pub(crate) fn peers(input: &PlanInput<'_>) -> BTreeMap<NodeId, PeerPlan> {
    with_leases(input, input.others().map(|node| (node.id, without_leases(node))).collect())
}

/// The source addresses that peers accept from this node.
pub(super) fn own_addresses(input: &PlanInput<'_>) -> BTreeSet<IpNet> {
    let own = input.own_node().map(|node| (node.id, without_leases(node)));
    let own = with_leases(input, own.into_iter().collect());
    own.into_values().flat_map(|own| own.allowed_ips).collect()
}

fn with_leases(
    input: &PlanInput<'_>,
    mut peers: BTreeMap<NodeId, PeerPlan>,
) -> BTreeMap<NodeId, PeerPlan> {
    for lease in input.state.leases.values() {
        // If a lease's network is not sent to this node, the lease matters only for published
        // ports. That traffic reaches the lease's node at its mesh address.
        let network = input.state.networks.get(&lease.network_id);
        let (Some(peer), Some(network)) = (peers.get_mut(&lease.node_id), network) else {
            continue;
        };
        for block in &lease.blocks {
            peer.allowed_ips.insert(IpNet::V4(block.trunc()));
            let ipv6 = network.subnets.ipv6_block(*block);
            peer.allowed_ips.extend(ipv6.map(|block| IpNet::V6(block.trunc())));
        }
    }
    peers
}

fn without_leases(node: &NetNode) -> PeerPlan {
    PeerPlan {
        node_id: node.id,
        name: node.name.clone(),
        public_key: node.public_key,
        next_key: node.next_key,
        endpoints: node.addrs.clone(),
        mesh: node.mesh,
        allowed_ips: BTreeSet::from([
            IpNet::from(std::net::IpAddr::V4(node.mesh.ipv4)),
            IpNet::from(std::net::IpAddr::V6(node.mesh.ipv6)),
        ]),
        relay: node.relay,
    }
}
