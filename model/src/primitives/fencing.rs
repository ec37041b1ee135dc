//! Fencing timeouts: how a task with `--on-partition stop` is stopped when its node loses contact
//! with the managers.
//!
//! Each answered heartbeat gives the node a deadline. Shortly before it the task gets its stop
//! signal, and at the deadline it is killed. Its replacement starts [`MARGIN`] later. See
//! docs/explanations/failure-semantics.md.

use std::time::Duration;

/// The default time from the last acknowledged heartbeat until a fenced task is killed.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(15);

/// A fenced task may overrun its deadline by this much before its replacement starts.
pub const MARGIN: Duration = Duration::from_secs(1);

/// The longest time from the stop signal to the kill.
const GRACE_MAX: Duration = Duration::from_secs(5);

/// The time reserved for a task to survive a leader election. If the task's deadline is this close,
/// none of the remaining time is used as a grace period.
const ELECTION_ALLOWANCE: Duration = Duration::from_secs(2);

/// The grace period: how long before the deadline the stop signal is sent, given that the deadline
/// is `left` away.
pub fn grace(left: Duration) -> Duration {
    (left.saturating_sub(ELECTION_ALLOWANCE) / 2).min(GRACE_MAX)
}

/// The time from the last acknowledged heartbeat to the stop signal, if the kill comes after
/// `timeout`.
pub fn signal_after(timeout: Duration) -> Duration {
    timeout - grace(timeout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_signal_comes_five_seconds_before_the_kill_unless_time_is_short() {
        for (timeout_s, signal_s) in [(15, 10), (55, 50), (12, 7), (4, 3), (2, 2), (0, 0)] {
            assert_eq!(signal_after(Duration::from_secs(timeout_s)).as_secs(), signal_s);
        }
    }
}
