//! The owner of a container. Labels are never used to determine it, because images and clients can
//! set labels.

use serde::{Deserialize, Serialize};
use shoal_model::TaskId;

/// Who created a container. The owner is stored in the container's record, and API requests can't
/// set it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Owner {
    /// The container was created by an API client or by a build.
    #[default]
    User,
    /// The container was created by the agent, for this task.
    Task(TaskId),
    /// The container was created by the daemon, for a restore test.
    #[serde(rename = "Rehearsal")]
    RestoreTest,
    /// The container was created by the builder, for a step of a build that is confined to a stack.
    StackBuild,
}

impl Owner {
    /// The task that the container belongs to.
    pub const fn task(self) -> Option<TaskId> {
        match self {
            Self::Task(id) => Some(id),
            Self::User | Self::RestoreTest | Self::StackBuild => None,
        }
    }
}
