//! The times of fencing: how a task with `--on-partition stop` ends when its node loses the
//! managers.
//!
//! Each answered heartbeat gives the node a deadline. Shortly before it the task gets its stop
//! signal, and at the deadline it is killed. Its replacement starts [`MARGIN`] later. See
//! docs/explanations/failure-semantics.md.

use std::time::Duration;

/// From the last answered heartbeat to the kill, unless the cluster has another setting.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(15);

/// A fenced task may overrun its deadline by this much before its replacement starts.
pub const MARGIN: Duration = Duration::from_secs(1);

/// The longest time from the stop signal to the kill.
const GRACE_MAX: Duration = Duration::from_secs(5);

/// The time that a task needs to survive the election of a new leader. If its deadline is this
/// close, none of the time is spent on a grace period.
const ELECTION_ALLOWANCE: Duration = Duration::from_secs(2);

/// How long before a deadline that is `left` away the stop signal is sent.
pub fn grace(left: Duration) -> Duration {
    (left.saturating_sub(ELECTION_ALLOWANCE) / 2).min(GRACE_MAX)
}

/// From the last answered heartbeat to the stop signal, if the kill comes after `timeout`.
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
