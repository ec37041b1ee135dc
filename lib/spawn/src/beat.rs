//! Lets the periodic checks of a process wake up together.
//!
//! Waking a thread costs far more than most checks do. A loop that pauses here resumes at the next
//! multiple of its period, counted from a process-wide start time. Loops whose periods are
//! multiples of each other then share their wake-ups, so choose a multiple of 500 ms.

use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until};

static ORIGIN: OnceLock<Instant> = OnceLock::new();

/// Sets the process-wide start time for aligned wake-ups. Until this is called, each pause lasts
/// its whole period, so a test or a simulation does not depend on when its process started.
pub fn start() {
    ORIGIN.get_or_init(Instant::now);
}

/// Returns the next aligned wake-up time for this period. It is in the future, by at most `period`.
pub fn next(period: Duration) -> Instant {
    let now = Instant::now();
    now + ORIGIN.get().map_or(period, |origin| rest_of(period, now.duration_since(*origin)))
}

/// Waits until the [`next`] aligned wake-up time. Unlike a plain sleep, it may end almost
/// immediately.
pub fn pause(period: Duration) -> Sleep {
    sleep_until(next(period))
}

/// Returns the time from `elapsed` until the next multiple of `period`.
fn rest_of(period: Duration, elapsed: Duration) -> Duration {
    let used = elapsed.as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
    period.saturating_sub(Duration::from_nanos(u64::try_from(used).unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_ends_at_the_next_multiple_of_its_period() {
        let ms = Duration::from_millis;
        for (period, elapsed, rest) in
            [(500, 0, 500), (500, 1_501, 499), (500, 1_999, 1), (2_000, 1_999, 1), (0, 7, 0)]
        {
            assert_eq!(rest_of(ms(period), ms(elapsed)), ms(rest));
        }
    }
}
