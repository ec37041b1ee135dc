//! The machines of a cluster.

use super::task_spec::{Platform, Reservations};
use super::value::{Base64, Labels, Time, Version};
use crate::define::{objects, words};

words! {
    /// The role of a node. Only managers are members of Raft.
    pub enum NodeRole { Worker = "worker", Manager = "manager" }
    /// Whether a node accepts new tasks, and whether it keeps its existing tasks.
    pub enum Availability { Active = "active", Pause = "pause", Drain = "drain" }
    /// Whether the leader can reach a manager.
    pub enum Reachability { Unknown = "unknown", Unreachable = "unreachable", Reachable = "reachable" }
    /// The resource that is nearly exhausted on the file system of a node's data root.
    pub enum DiskShortage { Space = "Space", Inodes = "Inodes" }

    /// Whether a node has a session with the managers.
    pub enum NodeState {
        Unknown = "unknown",
        Down = "down",
        Ready = "ready",
        Disconnected = "disconnected",
        /// Sent only to Docker's own client, in node lists, because that client has no other way to
        /// show a `DiskShortage`.
        ReadyLowDisk = "ready (low disk)",
    }
}

objects! {
    /// The user-defined settings of a node.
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
        /// Empty until the node has sent its first report.
        description: NodeDescription,
        status: NodeStatus,
    } omitempty {
        manager_status: Option<ManagerStatus>,
        /// A Shoal extension. While this is set, the node accepts no new tasks.
        disk_shortage: Option<DiskShortage>,
        /// A Shoal extension: which of the programs `restic`, `ssh` and `btrfs` are known to be
        /// missing on the node. Only backups and standby copies need them.
        missing_programs: Vec<String>,
    }

    /// The description of a node's machine, as reported by the node.
    pub struct NodeDescription {} omitempty {
        hostname: String,
        platform: Platform,
        resources: Reservations,
        engine: EngineDescription,
        #[serde(rename = "TLSInfo")]
        tls_info: Option<TlsInfo>,
    }

    /// The description of a node's daemon, as reported by the node.
    pub struct EngineDescription { engine_version: String, plugins: Vec<Plugin> } omitempty {
        labels: Labels,
    }

    /// A driver that a node has.
    pub struct Plugin { #[serde(rename = "Type")] kind: String, name: String }

    /// The status of a node, as observed by the managers.
    pub struct NodeStatus { state: NodeState, addr: String } omitempty { message: String }

    /// A manager's status in Raft.
    pub struct ManagerStatus { reachability: Reachability, addr: String } omitempty { leader: bool }

    /// The root certificates that a node or the cluster trusts, and the issuer of its certificates.
    pub struct TlsInfo {} omitempty {
        /// Certificates in PEM.
        trust_root: String,
        cert_issuer_subject: Base64,
        cert_issuer_public_key: Base64,
    }
}
