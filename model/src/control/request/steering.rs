//! The actions with which a user controls a service's update.

use serde::{Deserialize, Serialize};

/// The action of a [`super::SteerService`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Steering {
    /// No more tasks are replaced.
    Pause,
    Resume,
    /// Returns to the last version that reached every task.
    Abort,
    /// Returns to the version with this number.
    RollBackTo(u64),
    /// Runs a scheduled job now.
    Run {
        /// A random request id, so that a repeated request starts only one run.
        request: u64,
    },
    /// Rolls the version of a canary out to all tasks.
    Promote,
}
