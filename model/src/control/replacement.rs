//! The plan for a node's data when another machine replaces the node.

use crate::{NodeId, Timestamp, VolumeId};
use serde::{Deserialize, Serialize};

/// The data on a node, and what replacing the node would do with it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Replacement {
    /// The node is unreachable, so no data can be copied from it.
    pub is_lost: bool,
    /// The volumes whose data is on the node, sorted by name.
    pub volumes: Vec<HeldVolume>,
    /// The placement constraints that match only this specific machine.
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
    /// The data comes from the standby copy on another node.
    Failover { node_id: NodeId, node: String, as_of: Timestamp },
    /// The data is restored from the last backup.
    Restore { at: Timestamp },
    /// The volume is set to `apart` (independent) and has no standby copy, so it is left empty when
    /// its task's other volumes fail over.
    Emptied,
    /// The volume belongs to a global service, which makes an empty one on each new node.
    PerNode,
    /// The data can't be recovered from anywhere, so the volume's tasks wait.
    Stranded,
}

/// A service constraint that a replacement machine satisfies only if it has the same name, address
/// or daemon settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pin {
    pub service: String,
    pub constraint: String,
}
