//! Tracks how stale a follower's copy of the store may be.
//!
//! Receiving heartbeats does not prove that the copy is current, because they also reach a follower
//! that is still waiting for entries or a snapshot. However, each heartbeat carries the leader's
//! commit index.

use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// At most one commit index from the leader is recorded per interval of this length.
const NOTE_EVERY: Duration = Duration::from_millis(100);
/// Maximum number of recorded commit indexes. The oldest is dropped first.
const NOTES_MAX: usize = 256;

/// Compares what the leader has committed with what this member has applied.
#[derive(Default)]
pub(crate) struct Freshness {
    /// The commit indexes that the leader has reported, each with the time of its report, oldest
    /// first.
    notes: VecDeque<(Instant, u64)>,
}

impl Freshness {
    pub(crate) fn note(&mut self, now: Instant, committed: u64) {
        if self.notes.back().is_some_and(|(at, _)| now < *at + NOTE_EVERY) {
            return;
        }
        if self.notes.len() == NOTES_MAX {
            self.notes.pop_front();
        }
        self.notes.push_back((now, committed));
    }

    /// Returns the last known time at which a store that has applied index `applied` was up to date
    /// with the leader's commit index.
    pub(crate) fn current_at(&self, applied: u64) -> Option<Instant> {
        self.notes.iter().rfind(|(_, committed)| *committed <= applied).map(|(at, _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_is_as_fresh_as_what_it_has_applied_however_often_it_hears_the_leader() {
        let start = Instant::now();
        let second = |number| start + Duration::from_secs(number);
        let mut freshness = Freshness::default();
        for number in 0..1_000 {
            freshness.note(second(number), number * 10);
        }
        assert_eq!(freshness.current_at(9_990), Some(second(999)));
        assert_eq!(freshness.current_at(9_989), Some(second(998)));
        assert_eq!(freshness.current_at(9_000), Some(second(900)));
        assert_eq!(freshness.current_at(10), None);
    }
}
