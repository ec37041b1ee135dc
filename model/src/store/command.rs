//! Raft entries: facts, computed by the leader, with the time and the ids inside.

use crate::cluster::node::{ManagerStatus, NodeDescription, NodeStatus};
use crate::network::{Endpoint, MeshAddress};
use crate::{
    Author, NodeId, NodeRole, TaskId, TaskState, TaskStatus, Timestamp, Version, VolumeId,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub use crate::store::object::{Object, ObjectKey};

/// Maximum number of actions in one entry; a loop with more proposes several entries.
pub const ACTIONS_PER_COMMAND_MAX: usize = 2_000;

/// One Raft entry: applied as a whole or not at all.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// The leader's wall clock when it proposed.
    pub time: Timestamp,
    /// The user who asked for it. `None` if the cluster acts automatically.
    pub author: Option<Arc<Author>>,
    /// The changes, in order.
    pub actions: Vec<StoreAction>,
}

/// A change of the store. New kinds are appended; their feature level is
/// [`StoreAction::feature_level`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreAction {
    /// Makes an object; refused if its key or name is taken.
    Create(Object),
    /// Replaces an object; `meta.version` inside is the version that it was computed from, and any
    /// other in the store refuses the entry as stale.
    Update(Object),
    /// Deletes an object; with a version, only that one.
    Remove {
        key: ObjectKey,
        /// The version that the decision was made on.
        version: Option<Version>,
    },
    /// Binds a task to a node. Refused when the task has changed, or the node no longer takes
    /// tasks.
    Assign {
        /// The task, which must be `PENDING`.
        task_id: TaskId,
        /// Version of the task that the plan was computed from.
        version: Version,
        node_id: NodeId,
        /// Ids for volumes that do not exist yet on that node, by name.
        new_volumes: Vec<(VolumeId, String)>,
        /// The task's addresses, each within a lease of the node. The action is refused if one is
        /// in use.
        endpoints: Vec<Endpoint>,
    },
    /// Moves the desired state of a task forward; a move back is ignored.
    SetDesired { task_id: TaskId, desired: TaskState },
    /// A status reported by an agent. An older state than the stored one, and an unknown task, are
    /// ignored.
    SetTaskStatus { task_id: TaskId, status: Box<TaskStatus> },
    /// Liveness of a node; an unknown node is ignored.
    SetNodeStatus {
        node_id: NodeId,
        status: NodeStatus,
        /// The node's description, if it has changed.
        description: Option<Box<NodeDescription>>,
    },
    /// A node's certificate was issued with this role, or it entered or left Raft.
    SetNodeRole {
        node_id: NodeId,
        /// The role that it now has.
        role: NodeRole,
        /// The node's membership in Raft.
        manager: Option<ManagerStatus>,
    },
    /// The node announced a restart.
    SetNodeHold {
        node_id: NodeId,
        /// The node is not declared down before this time. `None` ends the hold.
        until: Option<Timestamp>,
    },
    /// The node reports which volumes it has.
    SetVolumesMaterialized { node_id: NodeId, names: Vec<String> },
    /// Counts one use of a join token.
    UseJoinToken { role: NodeRole },
    /// The node's addresses in the mesh; ignored when it has some, or is unknown.
    SetNodeMesh {
        node_id: NodeId,
        /// The addresses. Refused when another node has one of them.
        mesh: MeshAddress,
    },
    /// Every node supports this level: leaders may now propose it.
    RaiseFeatureLevel(u32),
    /// Asks a task to stop, and records that [it is given up](crate::Task::is_given_up). Refused
    /// unless its node is down. An unknown task is ignored.
    GiveUp { task_id: TaskId },
}

impl StoreAction {
    /// The store feature level that a manager needs to apply it.
    pub fn feature_level(&self) -> u32 {
        // No wildcard: a new action or kind of object has to state its level.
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

/// The result of `apply`: the same on every manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Every action took effect.
    Applied {
        /// The version that changed objects now have.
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
        /// `service`, `node`, `volume`.
        kind: String,
        name: String,
        /// Id of the object that has the name.
        holder: String,
    },
    /// The placement no longer fits.
    #[error("task `{task_id}` no longer fits node `{node_id}`: {reason}")]
    DoesNotFit { task_id: TaskId, node_id: NodeId, reason: String },
    /// The join token expired or was used up in the meantime.
    #[error("the join token is used up")]
    TokenUsedUp,
    /// The change contradicts a rule of the store: a state that goes back, an object that is in
    /// use, a value over its bound.
    #[error("`{key:?}` can't be changed like this: {reason}")]
    Invalid { key: ObjectKey, reason: String },
}
