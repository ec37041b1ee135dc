//! What becomes of a node's data when another machine takes its place.

use crate::{NodeId, Timestamp, VolumeId};
use serde::{Deserialize, Serialize};

/// What a node holds, and what its replacement would do with that.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Replacement {
    /// The node does not answer, so none of the data can come from it.
    pub is_lost: bool,
    /// The volumes whose data is on the node, sorted by name.
    pub volumes: Vec<HeldVolume>,
    /// The constraints that name this very machine.
    pub pins: Vec<Pin>,
    /// Other data on the node, and the DNS records that lead to it, in words for the user.
    pub notes: Vec<String>,
    /// Why the replacement needs `force`, with the alternatives.
    pub refusal: Option<String>,
}

/// A volume in a [`Replacement`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldVolume {
    pub id: VolumeId,
    pub name: String,
    /// As in [`crate::Volume::users`].
    pub used_by: Vec<String>,
    pub size_bytes: Option<u64>,
    pub rescue: Rescue,
    /// Set if the node is lost, and other members of the volume's replica group serve.
    #[serde(default, with = "crate::codec::Added::<11, 154>")]
    pub member: Option<super::MemberLoss>,
}

/// Where a volume's data comes from once its node is replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rescue {
    /// The data is moved off the node that is replaced, so nothing is lost.
    Move,
    /// From the standby copy on another node.
    Failover { node_id: NodeId, node: String, as_of: Timestamp },
    /// From the last backup.
    Restore { at: Timestamp },
    /// The volume is set to `apart` and has no standby copy, so the failover of its task's other
    /// volumes leaves it empty.
    Emptied,
    /// The volume belongs to a global service, which makes an empty one on each new node.
    PerNode,
    /// The data can't be recovered from anywhere, so the volume's tasks wait.
    Stranded,
}

/// A service's constraint that another machine meets only if it has the same name, address or
/// settings of the daemon.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pin {
    pub service: String,
    pub constraint: String,
}
