//! The input for computing a plan.

use super::member_index::MemberIndex;
use crate::InstanceTag;
use crate::ports::HostPort;
use crate::probe::Outlook;
use shoal_model::messages::netstate::{NetNode, NetState};
use shoal_model::network::Endpoint;
use shoal_model::{ContainerId, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// A container's interface in a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AttachedInterface {
    /// The name of the host's end of the veth pair.
    pub host_link: String,
    pub endpoint: Endpoint,
}

impl AttachedInterface {
    /// Whether both describe the same link with the same addresses. Aliases do not matter.
    pub(crate) fn is_link_of(&self, other: &Self) -> bool {
        let addresses = |one: &Self| {
            let endpoint = &one.endpoint;
            (endpoint.network_id, endpoint.ipv4, endpoint.ipv6)
        };
        self.host_link == other.host_link && addresses(self) == addresses(other)
    }
}

/// The containers that are attached here, with their interfaces.
pub type Attached = BTreeMap<ContainerId, Vec<AttachedInterface>>;

/// All inputs from which a plan is computed.
#[derive(Debug, Clone, Copy)]
pub struct PlanInput<'a> {
    /// The tag that identifies this instance's kernel objects.
    pub tag: &'a InstanceTag,
    pub member_index: MemberIndex,
    /// The link group that all overlay links of the cluster are in.
    pub group: u32,
    /// The other nodes that run in this network namespace. Their containers are reached without the
    /// mesh.
    pub siblings: &'a BTreeSet<NodeId>,
    /// The state received from the managers.
    pub state: &'a NetState,
    /// The node's local knowledge.
    pub outlook: Outlook<'a>,
    pub attached: &'a Attached,
    /// Published ports that another process on the host already uses. They are left to that
    /// process.
    pub taken_ports: &'a BTreeSet<HostPort>,
    /// UDP ports of daemons, which no container may reach at any node's address.
    pub daemon_ports: &'a BTreeSet<u16>,
    /// MTU of the mesh's device in bytes.
    pub mesh_mtu: u32,
    /// Maximum packet sizes for nodes whose path has a smaller MTU.
    pub narrow: &'a BTreeMap<NodeId, u32>,
}

impl<'a> PlanInput<'a> {
    pub(super) fn own_node(&self) -> Option<&'a NetNode> {
        self.state.nodes.get(&self.outlook.node_id)
    }

    /// Whether the node's containers are in this network namespace.
    pub(super) fn is_here(&self, node_id: NodeId) -> bool {
        node_id == self.outlook.node_id || self.siblings.contains(&node_id)
    }

    /// The nodes outside this network namespace.
    pub(super) fn others(&self) -> impl Iterator<Item = &'a NetNode> {
        self.state.nodes.values().filter(|node| !self.is_here(node.id))
    }

    pub(super) fn interfaces(&self) -> impl Iterator<Item = &'a AttachedInterface> {
        self.attached.values().flatten()
    }
}
