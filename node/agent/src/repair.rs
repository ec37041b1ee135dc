//! Decides what happens after a container exits: either a new container starts on this node, or the
//! task ends.

use shoal_model::spec::{RestartCondition, RestartPolicy};
use shoal_model::{TaskState, Timestamp};
use std::collections::VecDeque;
use std::time::Duration;

/// The initial back-off. The first restart after a successful run (see `GOOD_RUN`) has no back-off.
pub const BACK_OFF_FIRST: Duration = Duration::from_millis(100);

/// Longest back-off.
pub const BACK_OFF_MAX: Duration = Duration::from_secs(30);

/// A run of this length counts as good and resets the back-off.
pub const GOOD_RUN: Duration = Duration::from_secs(10);

/// Returns the minimum restart delay for a task that filled the disk right after starting, and has
/// filled it `times` times before. The delay applies regardless of the restart policy, because each
/// attempt endangers the data on that disk.
pub fn wait_after_filling(times: usize) -> Duration {
    BACK_OFF_MAX * (1_u32 << times.min(5))
}

/// The action to take after a container exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExitResponse {
    /// Start a fresh container after this wait.
    Restart(Duration),
    /// End the task with the given state.
    End(TaskState),
}

/// Restarts of one task so far.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    /// The times of the restarts, newest last.
    restarts: VecDeque<Timestamp>,
    /// The number of restarts since the last run of at least `GOOD_RUN`. It sets the back-off.
    bad_runs: u32,
}

/// The facts about one exit of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct End {
    /// Whether the exit code was zero, and the container was not stopped for being unhealthy.
    pub success: bool,
    /// How long the container ran.
    pub ran_for: Duration,
    pub at: Timestamp,
    /// Whether the monitor window of an update is open.
    pub monitored: bool,
    /// Whether fencing or a reboot ended the container. It then restarts, and that does not count
    /// as an attempt.
    pub excused: bool,
}

impl History {
    /// Decides how to respond to an exit, without recording it.
    pub fn evaluate(&self, policy: &RestartPolicy, end: &End) -> ExitResponse {
        if end.excused {
            return ExitResponse::Restart(Duration::ZERO);
        }
        let ended =
            ExitResponse::End(if end.success { TaskState::Complete } else { TaskState::Failed });
        let again = match policy.condition {
            RestartCondition::None => false,
            RestartCondition::OnFailure => !end.success,
            RestartCondition::Any => true,
        };
        if !again {
            return ended;
        }
        if end.monitored {
            // A task that should keep running has exited while it was monitored, so the update has
            // failed.
            return ExitResponse::End(TaskState::Failed);
        }
        if self.is_spent(policy, end.at) {
            return ended;
        }
        let wait = match policy.delay_ns {
            Some(ns) => Duration::from_nanos(ns),
            None => self.back_off(end.ran_for),
        };
        ExitResponse::Restart(wait)
    }

    fn is_spent(&self, policy: &RestartPolicy, now: Timestamp) -> bool {
        let Some(attempts_max) = policy.attempts_max() else {
            return false;
        };
        let window = policy.window_ns.filter(|&ns| ns > 0);
        let counted = self
            .restarts
            .iter()
            .filter(|&&at| window.is_none_or(|ns| now.since(at) < Duration::from_nanos(ns)))
            .count();
        u64::try_from(counted).unwrap_or(u64::MAX) >= attempts_max
    }

    fn back_off(&self, ran_for: Duration) -> Duration {
        if ran_for >= GOOD_RUN || self.bad_runs == 0 {
            return Duration::ZERO;
        }
        let factor = 1u32.checked_shl(self.bad_runs - 1).unwrap_or(u32::MAX);
        BACK_OFF_FIRST.saturating_mul(factor).min(BACK_OFF_MAX)
    }

    /// Records that the container was restarted after the exit `end`.
    pub fn restarted(&mut self, end: &End) {
        if end.excused {
            return;
        }
        self.bad_runs = if end.ran_for >= GOOD_RUN { 1 } else { self.bad_runs.saturating_add(1) };
        if self.restarts.len() >= RestartPolicy::ATTEMPTS_COUNTED_MAX {
            self.restarts.pop_front();
        }
        self.restarts.push_back(end.at);
    }

    /// Rebuilds the history after a daemon restart, from a `count` of restarts that happened at or
    /// before `at`.
    pub fn resumed(count: u32, at: Timestamp) -> Self {
        let kept = usize::try_from(count)
            .unwrap_or(RestartPolicy::ATTEMPTS_COUNTED_MAX)
            .min(RestartPolicy::ATTEMPTS_COUNTED_MAX);
        Self { restarts: std::iter::repeat_n(at, kept).collect(), bad_runs: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;

    fn end(success: bool, at_s: i64) -> End {
        End {
            success,
            ran_for: Duration::from_secs(1),
            at: Timestamp(at_s * SECOND),
            monitored: false,
            excused: false,
        }
    }

    fn policy(condition: RestartCondition) -> RestartPolicy {
        RestartPolicy { condition, ..RestartPolicy::default() }
    }

    fn check(condition: RestartCondition, success: bool, expected: ExitResponse) {
        let outcome = History::default().evaluate(&policy(condition), &end(success, 1));
        assert_eq!(outcome, expected, "{condition:?} success={success}");
    }

    #[test]
    fn conditions_decide_about_the_first_exit() {
        let restart = ExitResponse::Restart(Duration::ZERO);
        check(RestartCondition::None, true, ExitResponse::End(TaskState::Complete));
        check(RestartCondition::None, false, ExitResponse::End(TaskState::Failed));
        check(RestartCondition::OnFailure, true, ExitResponse::End(TaskState::Complete));
        check(RestartCondition::OnFailure, false, restart);
        check(RestartCondition::Any, true, restart);
        check(RestartCondition::Any, false, restart);
    }

    #[test]
    fn back_off_doubles_to_its_bound_and_a_good_run_ends_it() {
        let mut history = History::default();
        let any = policy(RestartCondition::Any);
        let mut waits = Vec::new();
        for at in 0..12 {
            let end = end(false, at);
            match history.evaluate(&any, &end) {
                ExitResponse::Restart(wait) => waits.push(wait.as_millis()),
                ExitResponse::End(state) => panic!("{state}"),
            }
            history.restarted(&end);
        }
        assert_eq!(waits[..5], [0, 100, 200, 400, 800]);
        assert_eq!(waits[11], BACK_OFF_MAX.as_millis());
        let good = End { ran_for: GOOD_RUN, ..end(false, 100) };
        assert_eq!(history.evaluate(&any, &good), ExitResponse::Restart(Duration::ZERO));
    }

    #[test]
    fn explicit_settings_are_honoured() {
        let mut history = History::default();
        let policy = RestartPolicy {
            condition: RestartCondition::OnFailure,
            delay_ns: Some(3_000_000_000),
            max_attempts: Some(2),
            window_ns: Some(60_000_000_000),
        };
        for at in [0, 10] {
            let end = end(false, at);
            assert_eq!(
                history.evaluate(&policy, &end),
                ExitResponse::Restart(Duration::from_secs(3))
            );
            history.restarted(&end);
        }
        let spent = history.evaluate(&policy, &end(false, 20));
        assert_eq!(spent, ExitResponse::End(TaskState::Failed));
        let later = history.evaluate(&policy, &end(false, 65));
        assert_eq!(later, ExitResponse::Restart(Duration::from_secs(3)));
    }

    #[test]
    fn in_the_monitor_window_the_first_exit_is_the_end() {
        let monitored = End { monitored: true, ..end(true, 1) };
        let failed = ExitResponse::End(TaskState::Failed);
        let history = History::default();
        assert_eq!(history.evaluate(&policy(RestartCondition::Any), &monitored), failed);
        let complete = history.evaluate(&policy(RestartCondition::None), &monitored);
        assert_eq!(complete, ExitResponse::End(TaskState::Complete));
    }

    #[test]
    fn a_fenced_container_costs_no_attempt() {
        let policy = RestartPolicy { max_attempts: Some(0), ..RestartPolicy::default() };
        let fenced = End { excused: true, ..end(false, 1) };
        let mut history = History::default();
        history.restarted(&fenced);
        assert_eq!(history, History::default());
        assert_eq!(history.evaluate(&policy, &fenced), ExitResponse::Restart(Duration::ZERO));
    }
}
