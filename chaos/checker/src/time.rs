//! The checker's clock, which moves in whole seconds.

use shoal_agent::local_task::Now;
use shoal_model::{Timestamp, Version};
use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::Instant;

/// The wall clock when a run begins, since the epoch.
const WALL_BEGIN: Duration = Duration::from_secs(1_800_000_000);

/// The monotonic clock when a run begins. Only differences from it matter.
static BEGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// A moment of a run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Time {
    pub(crate) second: u64,
    /// Each entry adds a nanosecond to the wall clock, because the rules order objects by their
    /// times. A wait of whole seconds still ends in the second in which it is due.
    pub(crate) version: Version,
}

impl Time {
    pub(crate) const fn elapsed(self) -> Duration {
        Duration::from_secs(self.second)
    }

    pub(crate) fn instant(self) -> Instant {
        *BEGIN + self.elapsed()
    }

    pub(crate) fn wall(self) -> Timestamp {
        Timestamp::from_unix(
            WALL_BEGIN + Duration::new(self.second, 0) + Duration::from_nanos(self.version.0),
        )
    }

    pub(crate) const fn boottime_ns(self) -> u64 {
        self.second * 1_000_000_000
    }

    pub(crate) fn now(self) -> Now {
        Now { instant: self.instant(), wall: self.wall() }
    }

    /// The second of the run at which the monotonic clock shows `at`.
    pub(crate) fn second_of(at: Instant) -> u64 {
        whole_seconds(at.saturating_duration_since(*BEGIN))
    }

    /// Returns the whole seconds from this moment until `at`, or zero if `at` has passed.
    pub(crate) fn until(self, at: Instant) -> u64 {
        whole_seconds(at.saturating_duration_since(self.instant()))
    }
}

/// Returns `time` in seconds, rounded up. The nanoseconds that log entries add to the clock are
/// ignored.
pub(crate) fn whole_seconds(time: Duration) -> u64 {
    time.as_secs() + u64::from(time.subsec_millis() > 0)
}
