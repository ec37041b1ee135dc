//! The volume data that nodes find on their disks, which may be newer than the leader's record.
//!
//! A node stores a generation marker beside the data of each volume, with its id and its epoch. The
//! record can fall behind the generation markers: the cluster's state was restored from a backup,
//! or a machine has left and joined as a new node. See docs/explanations/volumes.md.

use crate::{NodeId, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The maximum number of entries of one node's report about its disk.
pub const FOUND_MAX: usize = 20_000;

/// The epoch in the generation marker of a standby copy that was retained because no order asked
/// for it. Real epochs begin at 1, so such a copy contradicts no record, and holds up no failover.
pub const UNKNOWN_COPY_EPOCH: u64 = 0;

/// A local volume that has a generation marker, or was retained. This is only its node's claim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundData {
    /// The name of the local volume.
    pub name: String,
    /// The volume and the epoch whose data it is.
    #[serde(rename = "stamp")]
    pub marker: Option<(VolumeId, u64)>,
    /// It was renamed to make way for other data.
    #[serde(rename = "is_aside")]
    pub is_retained: bool,
}

/// What the leader keeps of a node's reports about its disk.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeData {
    /// The cluster was recovered, and the node has not reported its generation markers since, nor
    /// was it declared off.
    pub owes_report: bool,
    /// The data that no volume's record accounts for.
    pub strays: Vec<FoundData>,
}

/// Why the leader does not trust its record of a volume. It then starts and stops none of the
/// volume's tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Doubt {
    /// The record is from a recovered state. It counts again once all nodes have reported, if none
    /// has newer data.
    Recovered,
    /// The recovered state did not have the volume. The record was made from the generation marker,
    /// which is the note that a node keeps beside a volume's data. Only the operator confirms it.
    Unknown,
    /// The primary node's disk was reverted to a snapshot, and this standby has newer data. That
    /// lasts until the operator chooses, or the newer disk returns. This needs feature level 10.
    #[serde(rename = "PutBack")]
    Reverted(NodeId),
}

/// The tasks that a node neither starts nor stops for the leader, whether its assignments list them
/// or not.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Standstill {
    /// The standstill covers the tasks that mount a volume with one of these names.
    pub volumes: BTreeSet<String>,
    /// The standstill also covers each task that has a named volume and is not listed in the
    /// assignments, because the node still owes the report about its disk.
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
