//! A node's disk usage, and pruning to free space. The node name `self` also works on a worker and
//! outside of a cluster.
//!
//! Nodes also send these types to each other, so a field that is added needs a default.

use super::endpoint::{Endpoint, Method};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET /shoal/v1/nodes/{name}/disk`
pub const NODE_DISK: Endpoint<NodeDisk> = Endpoint::new(
    Method::Get,
    "/nodes/{name}/disk",
    "Measures the disk usage of a node. It visits every file of the volumes, so it may take \
     minutes.",
);

/// `POST /shoal/v1/nodes/{name}/prune`
pub const PRUNE_NODE: Endpoint<NodePruned, (), PruneNode> = Endpoint::new(
    Method::Post,
    "/nodes/{name}/prune",
    "Removes a node's unused untagged images, its build cache, and anything else that the request \
     body selects.",
);

/// A kind of data that uses disk space.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum DiskKind {
    Images,
    /// The files that containers have written outside of volumes.
    Containers,
    /// The logs of containers.
    Logs,
    Volumes,
    /// Standby copies, local copies for backups, and data that is staged for a move or a restore.
    VolumeCopies,
    BuildCache,
    /// The cluster's state, and the history of events and usage.
    State,
}

/// The space on a node's disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct NodeDisk {
    /// The space in use on the file system of the data root, by Shoal and by everything else.
    pub used_bytes: u64,
    pub free_bytes: u64,
    /// One entry for each kind.
    pub kinds: Vec<DiskShare>,
    /// The 50 largest images, containers, logs and volumes, the largest first.
    pub largest: Vec<DiskItem>,
}

/// The disk space that one kind of data uses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct DiskShare {
    pub kind: DiskKind,
    pub bytes: u64,
    /// The bytes of this kind that no container or service needs.
    pub unused_bytes: u64,
}

/// One image, container, log or volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct DiskItem {
    pub kind: DiskKind,
    pub name: String,
    /// The size. For an image, it includes layers that are shared with other images.
    pub bytes: u64,
    /// Whether a container or a service needs it.
    pub in_use: bool,
}

/// Selects what a prune removes in addition to the build cache and unused untagged images. Anything
/// that a service needs is always kept.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct PruneNode {
    /// Unused images that have a name.
    pub all_images: bool,
    /// Stopped containers that belong to no task, with their files and logs.
    pub containers: bool,
    /// These volumes, with their data: at most 100. If one of them is missing or in use, nothing is
    /// removed.
    pub volumes: Vec<String>,
}

/// The result of a prune.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct NodePruned {
    /// One entry for each kind that was pruned.
    pub kinds: Vec<PrunedShare>,
}

/// The result of a prune for one kind of data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct PrunedShare {
    pub kind: DiskKind,
    pub count: u64,
    pub freed_bytes: u64,
}
