//! The nodes of a cluster.

use crate::cluster::Trust;
use crate::cluster::clones::{Choice, OtherMachine};
use crate::network::{MeshAddress, WireGuardDescription};
use crate::primitives::id::BootId;
use crate::primitives::resources::{GenericResource, GenericResources};
use crate::spec::Protocol;
use crate::{Labels, Meta, NodeId, NodeRole, RaftNodeId, Resources, ServiceId, Timestamp};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// A node with this label, whatever its value, keeps a WireGuard session with every other node.
/// Other nodes have sessions only where their networks need them, so without the label a check of
/// an empty cluster would not detect a blocked port.
pub const FULL_MESH_LABEL: &str = "shoal.full-mesh";

/// SHA-256 of a node's public key (its SubjectPublicKeyInfo).
pub type KeyDigest = [u8; 32];

/// Maximum number of [`NodeDescription::local_networks`].
pub const MACHINE_NETWORKS_MAX: usize = 256;

/// Maximum number of [`NodeDescription::local_addresses`].
pub const MACHINE_ADDRESSES_MAX: usize = 256;

/// Whether a node accepts tasks.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub enum Availability {
    /// The node accepts new tasks.
    #[default]
    Active,
    /// The node keeps its tasks, but accepts no new ones.
    Pause,
    /// The node's tasks are moved away, and it takes no new ones.
    Drain,
}

impl Availability {
    /// The name of this value in Docker's API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Pause => "pause",
            Self::Drain => "drain",
        }
    }
}

/// The user's settings for a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeSpec {
    /// Optional name; the host name is shown where it is empty.
    pub name: String,
    /// Set by the user, seen by constraints as `node.labels.*`.
    pub labels: Labels,
    /// The desired role; [`Node::role`] is the actual role.
    pub role: NodeRole,
    /// Whether the node accepts tasks.
    pub availability: Availability,
    /// How long a drain waits for replacements and jobs before it stops what is left, in
    /// milliseconds. `None` means [`DRAIN_TIMEOUT_DEFAULT`], and 0 stops everything at once.
    #[serde(default, with = "crate::codec::Setting::<11, 5>")]
    pub drain_timeout_ms: Option<u64>,
}

/// The default of [`NodeSpec::drain_timeout_ms`].
pub const DRAIN_TIMEOUT_DEFAULT: Duration = Duration::from_secs(600);

/// The timing of a node's drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Drain {
    /// When the drain began, by the managers' clock.
    pub began_at: Timestamp,
    pub timeout: Duration,
}

/// A node's description of itself, sent when its session starts and on every change.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeDescription {
    pub hostname: String,
    /// `linux`.
    pub os: String,
    /// The CPU architecture in OCI notation, such as `amd64` or `arm64`.
    pub architecture: String,
    /// The machine's capacity.
    pub resources: Resources,
    /// Version of the engine, for `node ls`.
    pub engine_version: String,
    /// Set on the daemon's command line, seen by constraints as `engine.labels.*`.
    pub engine_labels: Labels,
    /// The newest feature level that its binary supports.
    pub feature_level_max: u32,
    /// The address at which other nodes reach this node's control port.
    pub control_addr: Option<SocketAddr>,
    /// The address at which other nodes reach this node's bulk port.
    pub bulk_addr: Option<SocketAddr>,
    /// The node's WireGuard settings, or `None` while it takes no part in the mesh.
    pub wireguard: Option<WireGuardDescription>,
    /// Networks that the machine reaches through its own routes. The cluster's subnets must not
    /// overlap them.
    pub local_networks: Vec<IpNet>,
    /// Every address that the machine may send traffic from or receive traffic on.
    pub local_addresses: Vec<IpAddr>,
    pub generic_resources: GenericResources,
    /// The root certificates that the node has on its disk.
    pub trust: Option<Trust>,
    /// The address at which other nodes reach its WireGuard port, if different from its control
    /// address.
    pub data_path_addr: Option<IpAddr>,
    /// Set while the node's disk is nearly full. The node then accepts a task only if it has the
    /// task's data, or ran the task's predecessor.
    pub disk_shortage: Option<DiskShortage>,
    /// Set while the machine has very little memory available. This is only informational.
    pub is_short_of_memory: bool,
    /// Set from the start of the machine's shutdown until it reconnects. The node accepts no tasks
    /// during that time.
    pub is_shutting_down: bool,
    /// User-facing notes on what the leader has changed or dropped in the node's report. Entries
    /// that the node itself sends are discarded.
    pub corrections: Vec<String>,
    pub volumes: crate::storage::support::VolumeSupport,
    /// Distinguishes the machine from its clones. `None` below feature level 10.
    #[serde(default, with = "crate::codec::Added::<10, 260>")]
    pub boot: Option<BootId>,
    /// When this node, as the only manager, last switched to a new address without confirmation.
    /// Such a node may be a clone that can't reach its original.
    #[serde(default, with = "crate::codec::Added::<10, 740>")]
    pub moved_at: Option<Timestamp>,
    /// The machine has outbound access only over IPv6, so its tasks need an IPv6 address.
    #[serde(default, with = "crate::codec::Added::<10, 480>")]
    pub is_ipv6_only: bool,
    /// The projects that a migration has stopped in the machine's Docker, but has not deployed yet.
    /// This is only informational.
    #[serde(default, with = "crate::codec::Added::<10, 221>")]
    pub unfinished_moves: Vec<String>,
    /// The services and standalone containers that have filled the node's disk lately. This is only
    /// informational.
    #[serde(default, with = "crate::codec::Added::<10, 455>")]
    pub disk_fillers: Vec<DiskFiller>,
    /// The published ports that the node does not serve, because another program of the machine
    /// uses them. This is only informational.
    #[serde(default, with = "crate::codec::Added::<10, 456>")]
    pub taken_ports: Vec<(Protocol, u16)>,
}

/// A service or a standalone container that was filling up a disk on which data is stored.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DiskFiller {
    pub name: String,
    /// `None` for a standalone container.
    pub service_id: Option<ServiceId>,
    pub remedy: DiskRemedy,
}

impl DiskFiller {
    /// The most disk fillers that one node reports.
    pub const NAMED_MAX: usize = 4;
}

/// The action that a node has taken against a [`DiskFiller`]. The mildest action is listed first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DiskRemedy {
    /// The filler was only reported and not stopped, because it has data or is a standalone
    /// container.
    OnlyNamed,
    /// The task had ended already, and its files were removed.
    FilesRemoved,
    LogEmptied,
    /// An exec process in the task was killed. The task has data, so it keeps running.
    ExecKilled,
    Stopped,
}

impl std::fmt::Display for DiskRemedy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::OnlyNamed => "left running",
            Self::FilesRemoved => "the files of an ended task were removed",
            Self::ExecKilled => "a command in it was killed, and has left unfinished files",
            Self::LogEmptied => "its log was emptied",
            Self::Stopped => "its task was stopped",
        })
    }
}

/// The resource that is nearly exhausted on the file system of a node's data root.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskShortage {
    Space,
    Inodes,
}

impl std::fmt::Display for DiskShortage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Space => "nearly out of disk space",
            Self::Inodes => "nearly out of disk inodes",
        })
    }
}

/// Whether the managers are receiving a node's heartbeats.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub enum NodeState {
    /// The current leader has not heard from the node yet, and the node timeout has not passed.
    #[default]
    Unknown,
    /// The node has been unreachable for longer than the node timeout. Its tasks are replaced.
    Down,
    /// Has a live session.
    Ready,
    Disconnected,
}

impl NodeState {
    /// The name of this value in Docker's API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Down => "down",
            Self::Ready => "ready",
            Self::Disconnected => "disconnected",
        }
    }
}

/// The observed state of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeStatus {
    pub state: NodeState,
    /// The reason for the node's state.
    pub message: String,
    /// The IP address from which the node is connected, as seen by the leader, without the port.
    pub addr: String,
}

impl NodeStatus {
    /// The status message of a node that has left for good. Managers read this text, so it must
    /// never change.
    pub const LEFT: &str = "left the cluster";
}

/// The Raft membership of a node that is a manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagerStatus {
    /// The manager's id within Raft.
    pub raft_id: RaftNodeId,
    /// The address at which the other managers reach this manager.
    pub addr: SocketAddr,
}

/// The nodes among `nodes` that a name refers to. A machine that has left and rejoined has two
/// records with the same name, and the name then refers to the one that is not down.
pub fn named<'a>(nodes: impl Iterator<Item = &'a Node>, name: &str) -> Vec<&'a Node> {
    let mut named = Vec::from_iter(nodes.filter(|node| node.display_name() == name));
    if named.iter().filter(|node| !node.is_down()).count() == 1 {
        named.retain(|node| !node.is_down());
    }
    named
}

/// A machine of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The node's id, which is the common name in its certificate.
    pub id: NodeId,
    pub meta: Meta,
    pub spec: NodeSpec,
    /// Reported by the node; `None` until its first session.
    pub description: Option<NodeDescription>,
    pub status: NodeStatus,
    /// The role that its newest certificate carries.
    pub role: NodeRole,
    /// Present while it is a member of Raft.
    pub manager: Option<ManagerStatus>,
    /// SHA-256 of the node's public key (SubjectPublicKeyInfo). This key is what identifies the
    /// node.
    pub public_key_digest: KeyDigest,
    /// The node's addresses in the mesh, assigned once it has reported its WireGuard key.
    pub mesh: Option<MeshAddress>,
    /// During a planned restart, the node is not declared down before this time.
    pub hold_until: Option<Timestamp>,
    /// The data on the node's disk that the records of volumes don't account for.
    #[serde(default, with = "crate::codec::Added::<9, 14>")]
    pub data: crate::storage::found::NodeData,
    /// The last few times at which this manager's damaged Raft log was replaced with a new one,
    /// oldest first.
    #[serde(default, with = "crate::codec::Added::<9, 900>")]
    pub logs_replaced_at: Vec<Timestamp>,
    /// The other machines that have this node's key, oldest first.
    #[serde(default, with = "crate::codec::Added::<10, 261>")]
    pub other_machines: Vec<OtherMachine>,
    /// When the node's drain began. Read it with [`Self::drain`].
    #[serde(default, with = "crate::codec::Added::<11, 6>")]
    pub drained_at: Option<Timestamp>,
    /// The node answers the managers, but other nodes can't reach its containers through the mesh.
    /// Set by the leader.
    #[serde(default, with = "crate::codec::Added::<11, 158>")]
    pub is_unreachable: bool,
}

impl Node {
    /// The node's drain, if its availability is `drain`. Below feature level 11, the drain is timed
    /// from the last change to the node object.
    pub fn drain(&self) -> Option<Drain> {
        (self.spec.availability == Availability::Drain).then(|| Drain {
            began_at: self.drained_at.unwrap_or(self.meta.updated_at),
            timeout: self
                .spec
                .drain_timeout_ms
                .map_or(DRAIN_TIMEOUT_DEFAULT, Duration::from_millis),
        })
    }

    /// Whether two machines were seen for this node, and it is not settled yet which one stays.
    pub fn is_cloned(&self) -> bool {
        self.other_machines.iter().any(|it| matches!(it.choice, Choice::Open | Choice::Chosen))
    }

    /// The operator's decision about the machine with this mark, if it is one of the node's
    /// `other_machines`.
    pub fn choice_about(&self, mark: BootId) -> Option<Choice> {
        self.other_machines.iter().find(|other| other.mark == mark).map(|other| other.choice)
    }

    /// The volume plugins that the node has reported.
    pub fn volume_plugins(&self) -> &[crate::storage::support::VolumePlugin] {
        self.description.as_ref().map_or(&[], |description| &description.volumes.plugins)
    }

    /// The platform that the node has reported.
    pub fn platform(&self) -> Option<crate::spec::Platform> {
        let NodeDescription { os, architecture, .. } = self.description.as_ref()?;
        Some(crate::spec::Platform { os: os.clone(), architecture: architecture.clone() })
    }

    /// The name that a user sees: the given one, else the host name, else the id.
    pub fn display_name(&self) -> String {
        if !self.spec.name.is_empty() {
            return self.spec.name.clone();
        }
        match &self.description {
            Some(description) if !description.hostname.is_empty() => description.hostname.clone(),
            _ => self.id.to_string(),
        }
    }

    /// The node's units of the generic resource `kind`.
    pub fn generic_resource(&self, kind: &str) -> Option<&GenericResource> {
        self.description.as_ref()?.generic_resources.get(kind)
    }

    /// Returns how many units of a generic resource the node has. `key` is a kind, or `KIND=NAME`
    /// for one named unit.
    pub fn generic_count(&self, key: &str) -> u64 {
        match key.split_once('=').map(|(kind, name)| (self.generic_resource(kind), name)) {
            None => self.generic_resource(key).map_or(0, GenericResource::count),
            Some((Some(GenericResource::Named(names)), name)) => names.contains(name).into(),
            Some(_) => 0,
        }
    }

    /// Returns what the node's disk is nearly out of, according to its last report.
    pub fn disk_shortage(&self) -> Option<DiskShortage> {
        self.description.as_ref()?.disk_shortage
    }

    /// The published ports that other programs of the machine use, according to its last report.
    pub fn taken_ports(&self) -> &[(Protocol, u16)] {
        self.description.as_ref().map_or(&[], |description| &description.taken_ports)
    }

    /// Returns the leader's corrections to the node's last report, joined into one string. `None`
    /// if there are none.
    pub fn corrections(&self) -> Option<String> {
        let all = &self.description.as_ref()?.corrections;
        (!all.is_empty()).then(|| all.join("; "))
    }

    /// Whether the node has been unreachable for the node timeout, or has signed off. Its tasks may
    /// still be running.
    pub const fn is_down(&self) -> bool {
        matches!(self.status.state, NodeState::Down | NodeState::Disconnected)
    }

    /// Whether the node's machine is shutting down, or has shut down and not reconnected yet.
    pub fn is_shutting_down(&self) -> bool {
        self.description.as_ref().is_some_and(|description| description.is_shutting_down)
    }

    /// Whether the node accepts new tasks: it is known to be up, is active, and is not shutting
    /// down.
    pub fn takes_tasks(&self) -> bool {
        self.status.state == NodeState::Ready
            && self.spec.availability == Availability::Active
            && !self.is_shutting_down()
    }
}
