//! Counts and logs slow syncs of the Raft log.
//!
//! The writer only records timestamps. A separate thread at normal priority does the logging,
//! because warnings must appear while the writer is stalled, and because the daemon's log may be on
//! the same disk.

use super::error::StartError;
use parking_lot::{Mutex, MutexGuard};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// A write and its sync count as slow if they take at least this long. Healthy disks need a few
/// milliseconds.
const SLOW: Duration = Duration::from_millis(500);
const WATCH_PERIOD: Duration = Duration::from_secs(1);
/// Least time between two warnings of one kind.
const WARNING_PERIOD: Duration = Duration::from_secs(10);

/// Sync statistics for the Raft log's disk since the manager started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SyncStats {
    /// Syncs that took 500 ms or more, including one in progress.
    pub slow: u64,
    /// How long the sync in progress has taken, if it is slow.
    pub stalled_for: Option<Duration>,
}

/// Tracks slow syncs of the disk. Clones share the same numbers.
#[derive(Debug, Clone, Default)]
pub(crate) struct SlowSyncs(Arc<Mutex<Times>>);

#[derive(Debug, Default)]
struct Times {
    /// When the sync in progress began.
    began: Option<Instant>,
    /// Slow syncs that have ended.
    slow: u64,
    /// The longest slow sync that no warning has mentioned yet.
    unreported: Option<Duration>,
}

impl SlowSyncs {
    /// Starts the logging thread, which exits when the last clone is dropped.
    pub(crate) fn start_logging(&self) -> Result<(), StartError> {
        let times = Arc::downgrade(&self.0);
        let name = "shoal-raft-disk";
        let thread = std::thread::Builder::new().name(name.to_owned());
        let started = thread.spawn(move || log_slow_syncs(&times));
        started.map(drop).map_err(|err| StartError::Thread { name, err })
    }

    /// Runs `sync`, and records how long it takes.
    pub(crate) fn measure<T>(&self, sync: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        self.lock().began = Some(began);
        let result = sync();
        let mut times = self.lock();
        times.began = None;
        let took = began.elapsed();
        if took >= SLOW {
            times.slow += 1;
            times.unreported = times.unreported.max(Some(took));
        }
        result
    }

    pub(crate) fn stats(&self) -> SyncStats {
        let times = self.lock();
        let stalled_for = times.began.map(|began| began.elapsed()).filter(|took| *took >= SLOW);
        SyncStats { slow: times.slow + u64::from(stalled_for.is_some()), stalled_for }
    }

    fn lock(&self) -> MutexGuard<'_, Times> {
        self.0.lock()
    }
}

fn log_slow_syncs(times: &Weak<Mutex<Times>>) {
    let mut told_of_stall = None;
    let mut told_of_end = None;
    let is_due = |told: Option<Instant>| told.is_none_or(|at| at.elapsed() >= WARNING_PERIOD);
    while let Some(syncs) = times.upgrade().map(SlowSyncs) {
        let SyncStats { slow, stalled_for } = syncs.stats();
        let ended = syncs.lock().unreported.take_if(|_| is_due(told_of_end));
        if let Some(longest) = ended {
            told_of_end = Some(Instant::now());
            tracing::warn!(
                longest_ms = longest.as_millis(),
                slow_syncs = slow,
                "slow fsync of the Raft log: changes to the cluster waited for this manager's disk"
            );
        }
        if let Some(waited) = stalled_for.filter(|_| is_due(told_of_stall)) {
            told_of_stall = Some(Instant::now());
            tracing::warn!(
                waited_ms = waited.as_millis(),
                "slow fsync of the Raft log: this manager's disk is stalled, and it can't confirm changes"
            );
        }
        std::thread::sleep(WATCH_PERIOD);
    }
}
