//! Affinity and anti-affinity between services, and the moves of tasks that rebalance a service.
//!
//! These settings are not part of a task's spec, so changing them replaces no task. See
//! docs/reference/placement.md.

use crate::{NodeId, TaskId, Timestamp};
use serde::{Deserialize, Serialize};

/// Maximum length of [`crate::ServiceSpec::affinities`].
pub const AFFINITIES_MAX: usize = 16;

/// A constraint on where a service's tasks run, relative to another service's tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Affinity {
    pub kind: AffinityKind,
    /// The other service's name. It need not exist. With [`AffinityKind::Apart`] it may be the
    /// service itself.
    pub service: String,
    /// The node label whose values define the affinity domains, like a topology key in Kubernetes.
    /// With `None`, each node is its own domain.
    pub label: Option<String>,
    /// Whether the affinity only ranks the nodes. Otherwise it is required, and a task stays
    /// pending rather than violate it.
    pub is_preference: bool,
}

/// The direction of an [`Affinity`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AffinityKind {
    /// Affinity: each task runs in a domain that has a task of the other service.
    Near,
    /// Anti-affinity: no domain has tasks of both services. This constrains the other service too.
    Apart,
}

/// Written as its flag, such as `--apart db,by=zone,prefer`.
impl std::fmt::Display for Affinity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let flag = if self.kind == AffinityKind::Near { "near" } else { "apart" };
        write!(f, "--{flag} {}", self.service)?;
        self.label.iter().try_for_each(|label| write!(f, ",by={label}"))?;
        f.write_str(if self.is_preference { ",prefer" } else { "" })
    }
}

/// Co-location: which other tasks of the same stack a service's tasks share a node with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Together {
    /// Each slot is placed independently, and may get a volume of its own.
    #[default]
    Off,
    /// The tasks share a node with all tasks that mount the same data, so that a volume name refers
    /// to a single volume.
    Data,
    /// Like [`Self::Data`], and the tasks also share a node with all other services of the stack
    /// that have this setting.
    Stack,
}

/// The progress of rebalancing a service's tasks.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Rebalance {
    /// When the user asked to rebalance the service. `None` once the rebalance has ended.
    pub requested_at: Option<Timestamp>,
    /// The move that is under way. It ends when the old task has stopped.
    pub current: Option<Move>,
    /// The number of tasks that were moved since the user last requested a rebalance.
    pub moved: u64,
    /// The last move, if it failed and was abandoned.
    pub failure: Option<FailedMove>,
}

/// The replacement of a task by one on another node. The old task keeps serving until the new one
/// has proved healthy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub old: TaskId,
    pub new: TaskId,
    /// The node for the new task.
    pub to: NodeId,
}

/// A move whose new task never started serving. The old task was left running.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedMove {
    pub at: Timestamp,
    /// Why the move failed. It may quote the error of a task.
    pub reason: String,
}
