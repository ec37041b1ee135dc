//! What a user can do with the update of a service.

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
        /// Random, so that a repeated request makes one run.
        request: u64,
    },
    /// Rolls the version of a canary out to all tasks.
    Promote,
}
