//! Batches proposals: those that arrive while Raft's thread is busy are combined into one entry.
//!
//! The first proposal of a batch schedules a job, the carrier, on Raft's thread. Proposals that
//! arrive before the carrier runs join the batch. There is no fixed batching delay: on an idle
//! thread, every proposal becomes its own entry. Proposals that arrive while an entry is being
//! replicated to a majority are batched for the next entry, because even a small entry costs every
//! member a round of messages and a disk write. If replication takes longer than [`GATHERING_MAX`],
//! entries are pipelined.

use parking_lot::{Mutex, MutexGuard};
use shoal_model::Version;
use shoal_store::consensus::ProposeError;
use std::time::Duration;
use tokio::sync::oneshot;

/// Maximum number of commands in one entry.
pub(crate) const COMMANDS_PER_ENTRY_MAX: usize = 256;

/// Maximum time that an in-flight entry delays the next one. This bounds the latency that a slow
/// disk or a distant member adds to a write.
pub(crate) const GATHERING_MAX: Duration = Duration::from_millis(2);

/// The size of commands, in bytes, at which an entry counts as full. A single command may be
/// larger.
const ENTRY_BYTES_TARGET: usize = 256 << 10;

/// A proposal that waits for its outcome.
pub(crate) struct Waiting {
    /// The feature level that the proposal requires.
    pub(crate) level: u32,
    pub(crate) command: Vec<u8>,
    /// Sends the outcome to the waiting caller. If it is dropped, the outcome will never be known.
    pub(crate) answer: oneshot::Sender<Result<Version, ProposeError>>,
}

#[derive(Default)]
struct Queue {
    waiting: Vec<Waiting>,
    /// A carrier job is already scheduled, and will take the waiting proposals.
    carrier_due: bool,
    /// The number of in-flight entries that are delaying the next one.
    in_flight: u32,
}

impl Queue {
    /// Whether the caller must schedule a carrier job for the waiting proposals.
    fn needs_carrier(&mut self) -> bool {
        let needed = !self.carrier_due && !self.waiting.is_empty() && self.in_flight == 0;
        self.carrier_due |= needed;
        needed
    }
}

/// The queue of proposals waiting for Raft's thread.
#[derive(Default)]
pub(crate) struct Intake(Mutex<Queue>);

impl Intake {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.0.lock()
    }

    /// Adds a proposal. Returns `true` if the caller must schedule a carrier job.
    pub(crate) fn add(&self, waiting: Waiting) -> bool {
        let mut queue = self.lock();
        queue.waiting.push(waiting);
        queue.needs_carrier()
    }

    /// Records that an in-flight entry no longer delays the next one. Returns `true` if the caller
    /// must schedule another carrier job.
    pub(crate) fn make_way(&self) -> bool {
        let mut queue = self.lock();
        queue.in_flight -= 1;
        queue.needs_carrier()
    }

    /// Takes the proposals for one entry, in the order of arrival. [`Self::make_way`] must follow.
    pub(crate) fn take(&self) -> Vec<Waiting> {
        let mut queue = self.lock();
        let mut bytes = 0;
        let fits = queue.waiting.iter().take_while(|waiting| {
            let first = bytes == 0;
            bytes += waiting.command.len();
            first || bytes <= ENTRY_BYTES_TARGET
        });
        let count = fits.take(COMMANDS_PER_ENTRY_MAX).count();
        let rest = queue.waiting.split_off(count);
        let batch = std::mem::replace(&mut queue.waiting, rest);
        queue.carrier_due = false;
        queue.in_flight += 1;
        batch
    }

    /// Abandons all waiting proposals. Their callers learn that the outcome is unknown.
    pub(crate) fn abandon(&self) {
        let mut queue = self.lock();
        queue.waiting.clear();
        queue.carrier_due = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiting(bytes: usize) -> Waiting {
        Waiting { level: 1, command: vec![0; bytes], answer: oneshot::channel().0 }
    }

    #[test]
    fn one_carrier_takes_all_that_wait() {
        let intake = Intake::default();
        assert!(intake.add(waiting(10)));
        assert!(!intake.add(waiting(10)));
        assert_eq!(intake.take().len(), 2);
    }

    #[test]
    fn proposals_gather_while_an_entry_is_under_way() {
        let intake = Intake::default();
        assert!(intake.add(waiting(10)));
        assert_eq!(intake.take().len(), 1);
        assert!(!intake.add(waiting(10)) && !intake.add(waiting(10)));
        assert!(intake.make_way(), "somebody must carry what waits");
        assert_eq!(intake.take().len(), 2);
        assert!(!intake.make_way(), "nothing waits");
        assert!(intake.add(waiting(10)));
    }

    #[test]
    fn an_entry_has_bounds_and_takes_one_large_command() {
        let intake = Intake::default();
        intake.add(waiting(ENTRY_BYTES_TARGET * 2));
        intake.add(waiting(1));
        assert_eq!(intake.take().len(), 1);
        for _ in 0..COMMANDS_PER_ENTRY_MAX {
            assert!(!intake.add(waiting(1)));
        }
        assert!(intake.make_way());
        assert_eq!(intake.take().len(), COMMANDS_PER_ENTRY_MAX);
        assert!(intake.make_way());
        assert_eq!(intake.take().len(), 1);
    }
}
