//! The minimum healthy time: a new task's node watches it serve, and reports for how long it has.
//! See docs/explanations/task-model.md.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// For how long a task has served without a break, as its node has seen it.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub enum Proof {
    /// Not for the minimum healthy time. A task falls back to this if it leaves rotation before its
    /// monitor window is over.
    #[default]
    None,
    /// For the minimum healthy time, so it may take over its slot.
    MinHealthy,
    /// For the whole monitor window, so its version works. This is final.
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
    /// The proof of a task that has served for this long.
    pub fn proof_after(self, served: Duration) -> Proof {
        match served.as_nanos() {
            ns if ns >= self.window_ns.into() => Proof::Window,
            ns if ns >= self.min_healthy_ns.into() => Proof::MinHealthy,
            _ => Proof::None,
        }
    }

    /// For how long a task must have served to get beyond `proof`. `None` if that is final.
    pub fn next_after(self, proof: Proof) -> Option<Duration> {
        match proof {
            Proof::None => Some(Duration::from_nanos(self.min_healthy_ns.min(self.window_ns))),
            Proof::MinHealthy => Some(Duration::from_nanos(self.window_ns)),
            Proof::Window => None,
        }
    }
}
