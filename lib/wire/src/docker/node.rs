//! The machines of a cluster.

use super::task_spec::{Platform, Reservations};
use super::value::{Base64, Labels, Time, Version};
use crate::define::{objects, words};

words! {
    /// Whether a node is a member of Raft.
    pub enum NodeRole { Worker = "worker", Manager = "manager" }
    /// Whether a node gets new tasks, and whether it keeps those that it has.
    pub enum Availability { Active = "active", Pause = "pause", Drain = "drain" }
    /// Whether the leader reaches a manager.
    pub enum Reachability { Unknown = "unknown", Unreachable = "unreachable", Reachable = "reachable" }
    /// What the file system of a node's data root is nearly out of.
    pub enum DiskShortage { Space = "Space", Inodes = "Inodes" }

    /// Whether a node has a session with the managers.
    pub enum NodeState {
        Unknown = "unknown",
        Down = "down",
        Ready = "ready",
        Disconnected = "disconnected",
        /// Only Docker's own client gets this in a list, because it has no other place to show a
        /// `DiskShortage`.
        ReadyLowDisk = "ready (low disk)",
    }
}

objects! {
    /// What the user sets on a node.
    pub struct NodeSpec {
        labels: Labels,
        /// Required.
        role: Option<NodeRole>,
        /// Required.
        availability: Option<Availability>,
    } omitempty { name: String }

    /// A node, in a list or inspected.
    pub struct Node {
        #[serde(rename = "ID")]
        id: String,
        version: Version,
        created_at: Time,
        updated_at: Time,
        spec: NodeSpec,
        /// Empty until the node has reported.
        description: NodeDescription,
        status: NodeStatus,
    } omitempty {
        manager_status: Option<ManagerStatus>,
        /// Shoal's own. The node takes no new tasks while it is set.
        disk_shortage: Option<DiskShortage>,
        /// Shoal's own. Those of `restic`, `ssh` and `btrfs` that the node is known to lack. Only
        /// backups and standby copies need them.
        missing_programs: Vec<String>,
    }

    /// What a node reports about its machine.
    pub struct NodeDescription {} omitempty {
        hostname: String,
        platform: Platform,
        resources: Reservations,
        engine: EngineDescription,
        #[serde(rename = "TLSInfo")]
        tls_info: Option<TlsInfo>,
    }

    /// What a node reports about its daemon.
    pub struct EngineDescription { engine_version: String, plugins: Vec<Plugin> } omitempty {
        labels: Labels,
    }

    /// A driver that a node has.
    pub struct Plugin { #[serde(rename = "Type")] kind: String, name: String }

    /// What the managers observe of a node.
    pub struct NodeStatus { state: NodeState, addr: String } omitempty { message: String }

    /// A manager's place in Raft.
    pub struct ManagerStatus { reachability: Reachability, addr: String } omitempty { leader: bool }

    /// The roots that a node or the cluster trusts, and the one that signs its certificates.
    pub struct TlsInfo {} omitempty {
        /// Certificates in PEM.
        trust_root: String,
        cert_issuer_subject: Base64,
        cert_issuer_public_key: Base64,
    }
}
