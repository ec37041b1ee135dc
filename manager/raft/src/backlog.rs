//! Tracks whether large entries are being sent to other members.
//!
//! On a slow link, large entries delay every response, which must not be mistaken for a lost
//! quorum. So the leader uses longer timeouts while they are in transit. A transfer never counts as
//! a response, and never extends a lease.

use parking_lot::Mutex;
use shoal_transport::limits::travel_time;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The extra time allowed for a response while there is a backlog.
const DELAY_MAX: Duration = Duration::from_secs(3);

/// The time from the arrival of a large entry until heartbeats are on time again.
const RECOVERY: Duration = Duration::from_secs(1);

/// The large entries that this member is sending. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Backlog(Arc<Mutex<Transfers>>);

#[derive(Default)]
struct Transfers {
    under_way: usize,
    last_arrival: Option<Instant>,
}

/// A guard for one large request in transit. It is dropped with its stream, so a dead member does
/// not extend the leader's timeouts.
pub(crate) struct Transfer(Backlog);

impl Backlog {
    /// Records the start of a transfer of `bytes` to one member. Returns `None` if it is too small
    /// to matter.
    pub(crate) fn begin(&self, bytes: usize) -> Option<Transfer> {
        (!travel_time(bytes).is_zero()).then(|| {
            self.0.lock().under_way += 1;
            Transfer(self.clone())
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        let transfers = self.0.lock();
        transfers.under_way == 0 && transfers.last_arrival.is_none_or(|at| at.elapsed() >= RECOVERY)
    }

    /// Returns the time to add to each response timeout.
    pub(crate) fn delay(&self) -> Duration {
        if self.is_empty() { Duration::ZERO } else { DELAY_MAX }
    }
}

impl Transfer {
    pub(crate) fn arrived(&self) {
        self.0.0.lock().last_arrival = Some(Instant::now());
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.0.0.lock().under_way -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_entry_that_travels_or_has_just_arrived_excuses_late_answers() {
        let backlog = Backlog::default();
        assert!(backlog.begin(1_000).is_none());
        let failing = backlog.begin(450_000);
        assert_eq!(backlog.delay(), DELAY_MAX);
        drop(failing);
        assert_eq!(backlog.delay(), Duration::ZERO);
        backlog.begin(450_000).unwrap().arrived();
        assert_eq!(backlog.delay(), DELAY_MAX);
    }
}
