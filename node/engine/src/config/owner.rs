//! Whose a container is. Images and clients set labels, so no decision rests on those.

use serde::{Deserialize, Serialize};
use shoal_model::TaskId;

/// Who made a container. It is part of the container's record, and no request of the API can set
/// it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Owner {
    /// A client of the API, or a build.
    #[default]
    User,
    /// The agent, for this task.
    Task(TaskId),
    /// The daemon, for a restore test.
    #[serde(rename = "Rehearsal")]
    RestoreTest,
    /// The builder, for a step of a build that is confined to a stack.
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
