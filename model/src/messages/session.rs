//! The dispatcher protocol: one bidirectional stream between an agent and the leader.
//!
//! The agent opens the stream with [`NodeMessage::Hello`]; the leader answers
//! [`ManagerMessage::Welcome`], then a complete set of assignments, then changes. Either side may
//! end the stream at any time; the agent then finds the leader again and starts over. Acknowledged
//! data is never lost: statuses are repeated until acknowledged.

use crate::cluster::node::{KeyDigest, NodeDescription};
use crate::primitives::redacted::Redacted;
use crate::{NodeId, NodeRole, SessionId, Task, TaskId, TaskStatus, Version};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// Maximum number of task statuses in one message.
pub const STATUSES_PER_MESSAGE_MAX: usize = 1_000;

/// Maximum number of assignment changes in one message; a larger set comes in several.
pub const CHANGES_PER_MESSAGE_MAX: usize = 500;

/// The lease that [`ManagerMessage::Held`] grants. All versions must agree on it.
pub const HELD_LEASE: std::time::Duration = std::time::Duration::from_secs(55);

/// A message of the session from the agent to the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeMessage {
    /// Opens the session.
    Hello {
        description: Box<NodeDescription>,
        /// Names of the volumes that the node has.
        volumes: NodeVolumes,
    },
    /// Sent every heartbeat period to show that the node is alive. Answered by
    /// [`ManagerMessage::HeartbeatAck`], which renews the lease.
    Heartbeat {
        /// An increasing number that the acknowledgement echoes, so that the node can time the
        /// lease from when it sent the heartbeat.
        sequence: u64,
    },
    /// States of tasks, at most [`STATUSES_PER_MESSAGE_MAX`].
    Statuses {
        /// The batch number, which the acknowledgement echoes.
        batch: u64,
        /// The status of each task.
        statuses: Vec<(TaskId, TaskStatus)>,
    },
    /// The description or the set of volumes has changed.
    Describe {
        description: Box<NodeDescription>,
        /// Names of the volumes that the node has.
        volumes: NodeVolumes,
    },
    /// Announces a planned restart: the leader must not declare this node down during `duration_ms`
    /// (at most 60 s), even if the node is unreachable.
    Hold {
        /// The duration of the hold, in milliseconds. Zero ends the hold.
        duration_ms: u64,
    },
    /// The last message could not be applied: send everything again.
    Resync,
    /// The node leaves the cluster, or its daemon stops with its containers; its tasks may be
    /// replaced at once.
    Goodbye,
    /// Asks for [`ManagerMessage::Drained`]. The node has reported that none of its tasks is ready
    /// any more.
    AwaitDrained,
    /// Answers [`ManagerMessage::RollCall`] with its number.
    Present(u64),
}

/// The request of [`crate::rpc::Method::ProlongLease`]: a heartbeat on a separate stream, for a
/// node whose session is blocked by a long message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProlongLease {
    pub session_id: SessionId,
}

/// The response to [`ProlongLease`]. It may arrive before a session message saying that a task was
/// replaced, so it only extends a lease that is still valid. An expired lease can be renewed only
/// through the session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseProlonged {
    /// The time from the request until [fenced](crate::primitives::fencing) tasks are killed, in
    /// milliseconds.
    pub fence_timeout_ms: u64,
}

/// The named volumes of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeVolumes {
    /// The volumes that exist on the node, sorted.
    pub present: Vec<String>,
    /// The volumes that the user has removed since the daemon started. Volumes missing for any
    /// other reason are not listed: an unmounted disk must not cause data loss.
    pub removed: Vec<String>,
}

/// A message of the session from the leader to the agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ManagerMessage {
    /// The session is open. This message is sent again when one of its parameters changes.
    Welcome {
        session_id: SessionId,
        /// Milliseconds between heartbeats.
        heartbeat_period_ms: u64,
        /// The time from an acknowledged heartbeat until [fenced](crate::primitives::fencing) tasks
        /// are killed, in milliseconds.
        fence_timeout_ms: u64,
        /// The factor that is already included in `heartbeat_period_ms` and `fence_timeout_ms`: see
        /// [`crate::Cluster::slowdown`].
        slowdown: u32,
        /// Whether the cluster [closes the cloud's metadata service](crate::cluster::CloudMetadata)
        /// to tasks. It is part of this message so that a node knows it before starting its first
        /// task.
        #[serde(default, with = "crate::codec::Added::<9, 104>")]
        closes_cloud_metadata: bool,
    },
    /// The managers to connect to if this one becomes unreachable, and the store version that the
    /// list comes from.
    Managers(Vec<ManagerPeer>, Version),
    /// The role that the node should have now.
    Role(NodeRole),
    /// The tasks that the node must run.
    Assignments(AssignmentsMessage),
    /// Answers a heartbeat.
    HeartbeatAck {
        /// The number of the heartbeat that is answered.
        sequence: u64,
    },
    /// Acknowledges that a batch of statuses has been written to the store.
    StatusesAck {
        /// The number of the batch in [`NodeMessage::Statuses`].
        batch: u64,
    },
    /// The leader has closed the session for the given reason. The node should reconnect.
    Closed(String),
    /// The node was removed from the cluster: it must stop running the cluster's tasks.
    Removed,
    /// Confirms that the hold for a planned restart is stored. The node's lease then lasts for
    /// [`HELD_LEASE`] from when the node sent its request. The node ends the hold once no container
    /// has that extended deadline any more.
    Held,
    /// The root certificates in the node's description are outdated, and renewing its certificate
    /// will deliver the current ones. Sent only during and after a root rotation.
    Renew,
    /// Answers [`NodeMessage::AwaitDrained`]: every reachable node has updated its routes to
    /// reflect the stored statuses of this node's tasks.
    Drained,
    /// Another machine has connected with this node's key, so the leader wants proof that this
    /// machine is alive. Sent only to a node that has reported its [boot](NodeDescription::boot)
    /// id.
    RollCall(u64),
    /// Another machine is acting as this node, so this machine must stop all cluster work. Sent
    /// only to a node that has reported its boot id.
    Cloned,
}

/// A manager's identity and address.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ManagerPeer {
    pub node_id: NodeId,
    /// The address of the manager's control port.
    pub addr: SocketAddr,
    /// The key that the manager must present. `None` means that its certificate is sufficient.
    /// Manager lists sent to nodes include keys only while there are
    /// [former managers](crate::Cluster::former_managers), so that at other times nodes can connect
    /// to a backup restored on a new machine.
    pub key: Option<KeyDigest>,
}

/// Omits the key, which would clutter log lines.
impl std::fmt::Debug for ManagerPeer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} at {}", self.node_id, self.addr)
    }
}

/// A node's complete set of assignments, or an incremental change to that set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignmentsMessage {
    /// Whether the message is a complete set or an incremental change.
    pub kind: AssignmentsKind,
    /// Sequence number that the node must be at; ignored for a complete set.
    pub applies_to: u64,
    /// Sequence number that the node is at afterwards.
    pub results_in: u64,
    /// The changes, at most [`CHANGES_PER_MESSAGE_MAX`].
    pub changes: Vec<AssignmentChange>,
    /// More messages of the same set follow; unlisted tasks may only be removed after the last.
    pub more: bool,
    /// The tasks that the node must neither start nor stop on the leader's instruction. Every
    /// message of a complete set carries this value, and it applies until the next complete set.
    #[serde(default, with = "crate::codec::Added::<9, 16>")]
    pub standstill: crate::storage::found::Standstill,
}

/// Kind of an assignments message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AssignmentsKind {
    /// Everything that the node must run. All other tasks must be removed.
    Complete,
    Incremental,
}

/// One change of what is assigned to a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AssignmentChange {
    /// The task is assigned to the node, or its desired state has changed. See also
    /// [`Task::is_draining`].
    UpdateTask(Box<Task>),
    /// The task's record is gone. The node stops the task if it runs, and forgets it.
    RemoveTask(TaskId),
    /// Credentials for the registry of a task's image. They come before the task itself, and are
    /// never stored.
    RegistryAuth {
        task_id: TaskId,
        /// See [`crate::ServiceSpec::registry_auth`].
        auth: Redacted<String>,
    },
    /// The secrets and configs for these tasks. They are sent before the tasks themselves.
    Files { task_ids: Vec<TaskId>, files: crate::secret::TaskFiles },
}
