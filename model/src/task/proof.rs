//! Minimum healthy time: a node monitors each new task, and reports how long the task has been
//! serving. See docs/explanations/task-model.md.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long a task has been serving without interruption, as observed by its node.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub enum Proof {
    /// The task has not yet served for the minimum healthy time. A task returns to this state if it
    /// leaves rotation before its monitor window is over.
    #[default]
    None,
    /// The task has served for the minimum healthy time, so it may take over its slot.
    MinHealthy,
    /// The task has served for the whole monitor window, so its version is considered working. This
    /// state is final.
    Window,
}

/// The times for which a task must serve, in nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProofTimes {
    /// The minimum healthy time, which is at most `window_ns`.
    pub min_healthy_ns: u64,
    /// The monitor window.
    pub window_ns: u64,
}

impl ProofTimes {
    /// Returns the level that a task reaches by serving for this long.
    pub fn proof_after(self, served: Duration) -> Proof {
        match served.as_nanos() {
            ns if ns >= self.window_ns.into() => Proof::Window,
            ns if ns >= self.min_healthy_ns.into() => Proof::MinHealthy,
            _ => Proof::None,
        }
    }

    /// Returns how long a task must have served to reach the level after `proof`. `None` if `proof`
    /// is the final level.
    pub fn next_after(self, proof: Proof) -> Option<Duration> {
        match proof {
            Proof::None => Some(Duration::from_nanos(self.min_healthy_ns.min(self.window_ns))),
            Proof::MinHealthy => Some(Duration::from_nanos(self.window_ns)),
            Proof::Window => None,
        }
    }
}
