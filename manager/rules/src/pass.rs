//! The time that a control loop receives as input, and the decisions that it returns from one pass.

use shoal_model::Timestamp;
use shoal_model::primitives::time::ClockWatch;
use shoal_model::store::command::StoreAction;
use std::time::Duration;

/// A wall clock adjustment larger than this counts as a jump.
pub const CLOCK_STEP_MAX: Duration = Duration::from_secs(1);

/// If the clock is more than this far behind the last time that a schedule has handled, the clock
/// must have been corrected, and the schedule is set back too. Otherwise a leader that once had a
/// future date would stop jobs and backups until that date.
pub const CLOCK_SETBACK_MAX: Duration = Duration::from_secs(3_600);

/// The time of a pass.
///
/// A wait that ends in a stop or a deletion is measured with `age`, never by subtracting from
/// [`Self::wall`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moment {
    /// The wall clock: compared with stored times.
    pub wall: Timestamp,
    /// Monotonic time since the loop started. Used for waits that protect data.
    pub elapsed: Duration,
    /// Time since the loop last saw the wall clock jump, in either direction.
    pub since_jump: Option<Duration>,
}

impl Moment {
    /// The moment at which the two clocks show these times. `watch` remembers the earlier readings.
    pub fn read(watch: &mut ClockWatch, wall: Timestamp, elapsed: Duration) -> Self {
        watch.look(wall, elapsed);
        Self { wall, elapsed, since_jump: watch.since_jump(elapsed) }
    }

    /// How much time has certainly passed since the stored time `at`. After a jump of the clock,
    /// the count begins anew.
    pub fn age(self, at: Timestamp) -> Duration {
        if self.is_ahead(at) {
            // A time in the future was written before the clock jumped, or by an earlier leader, so
            // its age counts from the jump or else from the loop's start.
            return self.since_jump.unwrap_or(self.elapsed);
        }
        self.wall.since(at).min(self.since_jump.unwrap_or(Duration::MAX))
    }

    /// Whether `at` is in the future, which means that a clock is or was wrong.
    pub(crate) fn is_ahead(self, at: Timestamp) -> bool {
        at.since(self.wall) > CLOCK_STEP_MAX
    }

    /// Returns the same moment, except that ages are counted from this leader's start at the
    /// earliest. Its clock may differ from the previous leader's.
    pub fn in_this_term(self) -> Self {
        Self { since_jump: self.since_jump.or(Some(self.elapsed)), ..self }
    }
}

/// For a caller that has not monitored the clock for jumps, and so has to trust it.
impl From<Timestamp> for Moment {
    fn from(wall: Timestamp) -> Self {
        Self { wall, elapsed: Duration::ZERO, since_jump: None }
    }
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
    /// Schedules another pass after `wait`, unless an earlier one is already scheduled.
    pub fn wake_after(&mut self, wait: Duration) {
        self.wake_after = Some(self.wake_after.map_or(wait, |earlier| earlier.min(wait)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_counts_no_jump_and_never_stands_still() {
        let at = Timestamp::from_seconds;
        let now = Moment { elapsed: Duration::from_secs(60), ..at(1_000).into() };
        let jumped = Moment { since_jump: Some(Duration::from_secs(20)), ..now };
        let ages = |now: Moment| [100, 990, 1_001, 5_000].map(|it| now.age(at(it)).as_secs());
        assert_eq!(ages(now), [900, 10, 0, 60]);
        assert_eq!(ages(now.in_this_term()), [60, 10, 0, 60]);
        assert_eq!(ages(jumped), [20, 10, 0, 20]);
        assert_eq!(ages(jumped.in_this_term()), [20, 10, 0, 20]);
    }
}
