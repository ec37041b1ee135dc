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
    /// The part of the skipped time that the leader's loops know to have passed.
    leapt_s: Arc<AtomicU64>,
}

impl SimulatedClock {
    /// Moves the wall clock by `ns` nanoseconds, forward or back.
    pub fn jump(&self, ns: i64) {
        self.offset_ns.fetch_add(ns, Ordering::SeqCst);
    }

    /// Moves the right time forward.
    pub fn skip(&self, time: Duration) {
        self.skipped_s.fetch_add(time.as_secs(), Ordering::SeqCst);
    }

    /// As [`Self::skip`], but the leader's loops take it for time that has passed, and not for a
    /// jump of the clock.
    pub(crate) fn leap(&self, time: Duration) {
        self.skip(time);
        self.leapt_s.fetch_add(time.as_secs(), Ordering::SeqCst);
    }

    /// Makes the wall clock right again.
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

/// Ids that follow from a seed.
#[derive(Debug)]
pub struct SeededIds {
    seed: u64,
    drawn: AtomicU64,
}

impl SeededIds {
    /// A source of its own for every manager and every start of it.
    pub const fn new(seed: u64) -> Self {
        Self { seed, drawn: AtomicU64::new(0) }
    }
}

impl IdSource for SeededIds {
    fn bits(&self) -> u128 {
        let drawn = self.drawn.fetch_add(1, Ordering::SeqCst);
        // The upper half names the source, the lower half counts: unique by construction.
        u128::from(self.seed) << 64 | u128::from(drawn)
    }
}
