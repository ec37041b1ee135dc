//! The desired kernel state of one node: a pure function of the network state, the containers
//! attached here, and the node's local knowledge.
//!
//! Planning uses no clock, no randomness and no kernel. The same input gives the same plan, in
//! whatever order it arrived. The applier compares a plan with the current state, and changes what
//! differs.

mod balance;
mod entrances;
mod filter;
mod flow_targets;
mod input;
mod links;
mod marks;
mod member_index;
mod peers;

pub use flow_targets::{FlowTargets, StaleFlows};
pub use input::{Attached, AttachedInterface, PlanInput};
pub use links::{
    CONTAINER_ROUTER_MAC, FdbEntry, LinkNames, MarkRule, Neighbour, Route, RouteTarget, Sender,
};
pub use member_index::{MEMBERS_MAX, MemberIndex, link_group};
pub use peers::PeerPlan;

pub(crate) use balance::UDP_FLOWS;
pub(crate) use filter::{MESH_PACKETS, endpoint_elements};
pub(crate) use links::{
    OUTGOING_MARKS, PROTOCOL, container_mac, endpoint_links, everywhere, tunnel_mac,
};
pub(crate) use marks::{DEAD, TUNNEL_VNI};
pub(crate) use member_index::{GROUP_BITS, GROUP_MASK, MARK_PRIORITY, TUNNEL_PORT, is_link_group};
pub(crate) use peers::peers;

#[cfg(test)]
mod tests;

use crate::nft;
use shoal_model::NodeId;
use shoal_model::messages::netstate::NetState;
use shoal_model::network::MeshAddress;
use std::collections::{BTreeMap, BTreeSet};

/// The MTU of the mesh device in bytes, for a path MTU of 1500. WireGuard's overhead is 80 bytes
/// with an IPv6 header.
pub const MESH_MTU: u32 = 1_420;

/// Bytes of the mesh's MTU used by the tunnel for published ports: outer IPv4, UDP and VXLAN
/// headers, and the inner Ethernet header.
pub const TUNNEL_OVERHEAD: u32 = 50;

/// The desired kernel state.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// Names of our devices.
    pub names: LinkNames,
    /// The node's addresses in the mesh. `None` until it has some, and then there is no mesh and no
    /// tunnel either.
    pub mesh: Option<MeshAddress>,
    /// MTU of the mesh's device in bytes.
    pub mesh_mtu: u32,
    /// Whether a network or a task uses IPv6, so that the host must forward it.
    pub ipv6: bool,
    /// The names of the host's ends of containers' veth pairs.
    pub host_links: BTreeSet<String>,
    /// The routes that carry our protocol number.
    pub routes: BTreeSet<Route>,
    /// The routing rules that select one of our routing tables by packet mark.
    pub rules: BTreeSet<MarkRule>,
    /// The senders whose packets use this member's routing table.
    pub senders: BTreeSet<Sender>,
    /// Permanent neighbours on our devices.
    pub neighbours: BTreeSet<Neighbour>,
    /// The tunnel's forwarding entries, which lead to its other ends.
    pub fdb: BTreeSet<FdbEntry>,
    pub peers: BTreeMap<NodeId, PeerPlan>,
    /// The backends that accept connections, and the addresses and ports that clients connect to.
    pub flow_targets: FlowTargets,
    /// The packet filter.
    pub(crate) filter: nft::Model,
}

/// Whether IPv6 is in use. Tasks' addresses are checked as well as networks, because a published
/// port may lead to tasks whose networks this node does not know.
fn has_ipv6(state: &NetState) -> bool {
    let mut networks = state.networks.values();
    let mut ends = state.endpoints.values().flat_map(|one| &one.endpoints);
    networks.any(|network| network.subnets.ipv6.is_some()) || ends.any(|end| end.ipv6.is_some())
}

/// Computes the desired kernel state of a node.
pub fn plan(input: &PlanInput<'_>) -> Plan {
    let names = LinkNames::of(input.tag);
    let peers = peers::peers(input);
    let links::Routing { routes, rules, senders, neighbours, fdb } =
        links::routing(input, &names, &peers);
    Plan {
        mesh: input.own_node().map(|node| node.mesh),
        mesh_mtu: input.mesh_mtu,
        ipv6: has_ipv6(input.state),
        host_links: input.interfaces().map(|interface| interface.host_link.clone()).collect(),
        routes,
        rules,
        senders,
        neighbours,
        fdb,
        peers,
        flow_targets: FlowTargets::of(input),
        filter: filter::filter(input, &names),
        names,
    }
}

/// The part of a [`Plan`] that depends on services and their tasks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServicePlan {
    pub(crate) ipv6: bool,
    pub(crate) flow_targets: FlowTargets,
    pub(crate) filter: nft::Model,
}

/// Plans only the services of a state. The difference between the plans for the old and new
/// [parts that have changed](NetState::changed_parts) equals the difference between the plans for
/// the whole states.
pub(crate) fn plan_services(input: &PlanInput<'_>) -> ServicePlan {
    ServicePlan {
        ipv6: has_ipv6(input.state),
        flow_targets: FlowTargets::of(input),
        filter: filter::of_services(input),
    }
}
