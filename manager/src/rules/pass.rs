//! What a control loop is given as the time, and what it decides in one pass.

use shoal_model::Timestamp;
use shoal_model::command::StoreAction;
use std::time::Duration;

/// The time of a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moment {
    /// The wall clock: compared with stored times.
    pub wall: Timestamp,
    /// Since the loop started, by a clock that never jumps: for waits that protect data.
    pub elapsed: Duration,
}

/// The decisions of one pass.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pass {
    /// Changes to propose, in order.
    pub actions: Vec<StoreAction>,
    /// Plan again after this long even if nothing changes.
    pub wake_after: Option<Duration>,
}

impl Pass {
    /// Plans again after `wait`, or earlier if that was asked for already.
    pub(crate) fn wake_after(&mut self, wait: Duration) {
        self.wake_after = Some(self.wake_after.map_or(wait, |earlier| earlier.min(wait)));
    }
}
