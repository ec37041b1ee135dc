//! Time and ids from the simulation.

use crate::hosts;
use shoal_agent::AgentClock;
use shoal_model::Timestamp;
use shoal_rules::IdSource;
use shoal_store::consensus::WallClock;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

/// Wall-clock time when the simulation begins, since the epoch: far enough from zero to jump back.
const BEGIN: Duration = Duration::from_secs(1_800_000_000);

/// The clocks of one machine: a wall clock that jumps on demand, and one that never does.
#[derive(Debug, Clone, Default)]
pub struct SimulatedClock {
    offset_ns: Arc<AtomicI64>,
    skipped_s: Arc<AtomicU64>,
    /// The skipped seconds that the leader's control loops treat as elapsed time, and not as a
    /// clock jump.
    leapt_s: Arc<AtomicU64>,
}

impl SimulatedClock {
    /// Moves the wall clock by `ns` nanoseconds, forward or back.
    pub fn jump(&self, ns: i64) {
        self.offset_ns.fetch_add(ns, Ordering::SeqCst);
    }

    /// Advances the correct time, which is what the wall clock shows when it has no error.
    pub fn skip(&self, time: Duration) {
        self.skipped_s.fetch_add(time.as_secs(), Ordering::SeqCst);
    }

    /// Like [`Self::skip`], but the leader's control loops treat the skip as elapsed time, and not
    /// as a clock jump.
    pub(crate) fn leap(&self, time: Duration) {
        self.skip(time);
        self.leapt_s.fetch_add(time.as_secs(), Ordering::SeqCst);
    }

    /// Resets the wall clock to the correct time.
    pub fn set_right(&self) {
        self.offset_ns.store(0, Ordering::SeqCst);
    }

    fn wall(&self) -> Timestamp {
        let skipped = Duration::from_secs(self.skipped_s.load(Ordering::SeqCst));
        let right = Timestamp::from_unix(BEGIN + skipped + elapsed());
        Timestamp(right.0.saturating_add(self.offset_ns.load(Ordering::SeqCst)))
    }
}

/// The simulated time on the host that is running.
pub(crate) fn elapsed() -> Duration {
    turmoil::sim_elapsed().or_else(hosts::elapsed).unwrap_or_default()
}

impl WallClock for SimulatedClock {
    fn now(&self) -> Timestamp {
        self.wall()
    }

    fn skipped(&self) -> Duration {
        Duration::from_secs(self.leapt_s.load(Ordering::SeqCst))
    }
}

impl AgentClock for SimulatedClock {
    fn now(&self) -> Timestamp {
        self.wall()
    }

    fn boottime_ns(&self) -> u64 {
        u64::try_from(elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

/// Generates ids deterministically from a seed.
#[derive(Debug)]
pub struct SeededIds {
    seed: u64,
    drawn: AtomicU64,
}

impl SeededIds {
    /// Creates an id source. Each start of each manager needs its own.
    pub const fn new(seed: u64) -> Self {
        Self { seed, drawn: AtomicU64::new(0) }
    }
}

impl IdSource for SeededIds {
    fn bits(&self) -> u128 {
        let drawn = self.drawn.fetch_add(1, Ordering::SeqCst);
        // The upper 64 bits identify the source and the lower 64 bits are a counter, so ids are
        // unique.
        u128::from(self.seed) << 64 | u128::from(drawn)
    }
}
