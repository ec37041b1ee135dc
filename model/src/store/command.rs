//! Raft entries. The leader computes each entry in full, including its timestamps and ids.

use crate::cluster::node::{ManagerStatus, NodeDescription, NodeStatus};
use crate::network::{Endpoint, MeshAddress};
use crate::{
    Author, NodeId, NodeRole, TaskId, TaskState, TaskStatus, Timestamp, Version, VolumeId,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub use crate::store::object::{Object, ObjectKey};

/// The maximum number of actions in one entry. A control loop with more actions proposes several
/// entries.
pub const ACTIONS_PER_COMMAND_MAX: usize = 2_000;

/// One Raft entry: applied as a whole or not at all.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// The leader's wall-clock time when it proposed the entry.
    pub time: Timestamp,
    /// The user who requested the change. `None` if the cluster acts automatically.
    pub author: Option<Arc<Author>>,
    /// The changes, in order.
    pub actions: Vec<StoreAction>,
}

/// A change of the store. New kinds are appended; their feature level is
/// [`StoreAction::feature_level`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreAction {
    /// Creates an object. Rejected if its key or name is already in use.
    Create(Object),
    /// Replaces an object. Its `meta.version` is the version that the update was computed from. If
    /// the store has a different version, the entry is rejected as stale.
    Update(Object),
    /// Deletes an object. If a version is given, the object is deleted only if it still has that
    /// version.
    Remove {
        key: ObjectKey,
        /// The object version on which the decision to delete was based.
        version: Option<Version>,
    },
    /// Assigns a task to a node. Rejected if the task has changed, or if the node has stopped
    /// accepting tasks.
    Assign {
        /// The task, which must be `PENDING`.
        task_id: TaskId,
        /// Version of the task that the plan was computed from.
        version: Version,
        node_id: NodeId,
        /// Ids for volumes that do not exist yet on that node, by name.
        new_volumes: Vec<(VolumeId, String)>,
        /// The task's addresses, each within an address range leased to the node. The action is
        /// rejected if any of them is in use.
        endpoints: Vec<Endpoint>,
    },
    /// Advances the desired state of a task. A change to an earlier state is ignored.
    SetDesired { task_id: TaskId, desired: TaskState },
    /// Records a task status reported by an agent. Ignored if the state is earlier than the stored
    /// state, or if the task is unknown.
    SetTaskStatus { task_id: TaskId, status: Box<TaskStatus> },
    /// Records a node's liveness status. Ignored if the node is unknown.
    SetNodeStatus {
        node_id: NodeId,
        status: NodeStatus,
        /// The node's description, if it has changed.
        description: Option<Box<NodeDescription>>,
    },
    /// Records that a node's certificate was issued with this role, or that the node joined or left
    /// Raft.
    SetNodeRole {
        node_id: NodeId,
        /// The node's new role.
        role: NodeRole,
        /// The node's membership in Raft.
        manager: Option<ManagerStatus>,
    },
    /// Records that the node has announced a restart, during which it must not be declared down.
    SetNodeHold {
        node_id: NodeId,
        /// The node is not declared down before this time. `None` ends the hold.
        until: Option<Timestamp>,
    },
    /// Records the volumes that the node reports as existing on its disk.
    SetVolumesMaterialized { node_id: NodeId, names: Vec<String> },
    /// Counts one use of a join token.
    UseJoinToken { role: NodeRole },
    /// Sets the node's mesh addresses. Ignored if the node already has mesh addresses, or is
    /// unknown.
    SetNodeMesh {
        node_id: NodeId,
        /// The addresses. Refused when another node has one of them.
        mesh: MeshAddress,
    },
    /// Records that every node supports this feature level, so leaders may propose entries that
    /// require it.
    RaiseFeatureLevel(u32),
    /// Tells a task to stop, and records that the leader has [stopped waiting for
    /// it](crate::Task::is_given_up). Rejected unless the task's node is down. Ignored if the task
    /// is unknown.
    GiveUp { task_id: TaskId },
}

impl StoreAction {
    /// Returns the store feature level that a manager needs to apply this action.
    pub fn feature_level(&self) -> u32 {
        // No wildcard arm, so that every new action or object kind has to specify its level.
        match self {
            Self::Create(object) | Self::Update(object) => object.key().feature_level(),
            Self::Remove { key, .. } => key.feature_level(),
            Self::Assign { .. }
            | Self::SetDesired { .. }
            | Self::SetTaskStatus { .. }
            | Self::SetNodeStatus { .. }
            | Self::SetNodeRole { .. }
            | Self::SetNodeHold { .. }
            | Self::SetVolumesMaterialized { .. }
            | Self::UseJoinToken { .. }
            | Self::SetNodeMesh { .. }
            | Self::RaiseFeatureLevel(_) => crate::cluster::level::BASELINE,
            Self::GiveUp { .. } => crate::cluster::level::V0_4,
        }
    }
}

/// The result of applying a Raft entry. It is the same on every manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Every action took effect.
    Applied {
        /// The new version of the changed objects.
        version: Version,
    },
    /// Nothing took effect.
    Rejected(Rejection),
}

/// Why an entry had no effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// The object is newer than the version that the change was computed from.
    #[error("`{key:?}` has changed: its version is {found}, but the update is based on {expected}")]
    Stale {
        key: ObjectKey,
        /// The version that the change was computed from.
        expected: Version,
        /// The version in the store.
        found: Version,
    },
    #[error("`{0:?}` does not exist")]
    NotFound(ObjectKey),
    /// The key is taken.
    #[error("`{0:?}` already exists")]
    Exists(ObjectKey),
    #[error("the name `{name}` is in use by {kind} `{holder}`")]
    NameTaken {
        /// The kind of object, such as `service`, `node` or `volume`.
        kind: String,
        name: String,
        /// Id of the object that has the name.
        holder: String,
    },
    /// The task can't be placed on the chosen node any more.
    #[error("task `{task_id}` no longer fits on node `{node_id}`: {reason}")]
    DoesNotFit { task_id: TaskId, node_id: NodeId, reason: String },
    /// The join token expired or was used up in the meantime.
    #[error("the join token is used up")]
    TokenUsedUp,
    /// The change violates a rule of the store. For example, it moves a state backwards, affects an
    /// object that is in use, or exceeds a limit.
    #[error("`{key:?}` can't be changed like this: {reason}")]
    Invalid { key: ObjectKey, reason: String },
}
