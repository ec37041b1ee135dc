//! The volume data that nodes find on their disks, which may be newer than the leader's record.
//!
//! A node stores a generation marker, containing the volume's id and epoch, next to each volume's
//! data. The leader's record can fall behind the markers if the cluster's state was restored from a
//! backup, or if a machine left and rejoined as a new node. See docs/explanations/volumes.md.

use crate::{NodeId, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The maximum number of entries of one node's report about its disk.
pub const FOUND_MAX: usize = 20_000;

/// The epoch in the generation marker of a standby copy that a node retained because the leader's
/// instructions did not mention it. Real epochs begin at 1, so such a copy conflicts with no volume
/// record, and blocks no failover.
pub const UNKNOWN_COPY_EPOCH: u64 = 0;

/// A local volume that has a generation marker, or was retained. This is reported by its node, and
/// is not verified.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundData {
    /// The name of the local volume.
    pub name: String,
    /// The volume id and epoch from the data's generation marker.
    #[serde(rename = "stamp")]
    pub marker: Option<(VolumeId, u64)>,
    /// Whether the local volume was renamed, to free its name for other data.
    #[serde(rename = "is_aside")]
    pub is_retained: bool,
}

/// The leader's record of a node's reports about the volume data on its disk.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeData {
    /// Whether the node's report is outstanding: since the cluster was recovered, the node has
    /// neither reported its generation markers nor been declared powered off.
    pub owes_report: bool,
    /// The data that no volume's record accounts for.
    pub strays: Vec<FoundData>,
}

/// Why the leader does not trust its record of a volume. While this applies, the leader neither
/// starts nor stops the volume's tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Doubt {
    /// The record comes from a recovered cluster state. It is trusted again once all nodes have
    /// reported, provided that none has newer data.
    Recovered,
    /// The recovered state did not contain the volume, so the record was created from the
    /// generation marker that a node keeps next to the volume's data. Only the operator can confirm
    /// the record.
    Unknown,
    /// The primary node's disk was reverted to a snapshot, and this standby has newer data. The
    /// conflict lasts until the operator chooses which data to keep, or the newer disk returns.
    /// Requires feature level 10.
    #[serde(rename = "PutBack")]
    Reverted(NodeId),
}

/// Selects the tasks that a node leaves untouched. The node neither starts nor stops them on the
/// leader's behalf, whether or not its assignments list them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Standstill {
    /// The standstill covers the tasks that mount a volume with one of these names.
    pub volumes: BTreeSet<String>,
    /// Whether the standstill also covers every task that has a named volume and is not listed in
    /// the assignments. This is set while the node's report about its disk is outstanding.
    pub keeps_unlisted: bool,
}

/// Data on a node's disk that is to become a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LocalData {
    /// The local volume with this name. It is renamed, and nothing is copied.
    Volume(String),
    /// The directory with this absolute path. It is copied, and stays as it is.
    #[serde(rename = "Folder")]
    Directory(String),
}
