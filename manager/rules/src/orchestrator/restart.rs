//! Whether a task that has ended gets a successor, and when.
//!
//! A crashed container is restarted by its own node. A task reports an end only when that has
//! failed: its node has used up the allowed restarts, or could never start it. This module decides
//! whether another task, perhaps on another node, is worth trying.

use super::inputs::{Inputs, is_wanted};
use shoal_model::spec::RestartCondition;
use shoal_model::{Task, TaskState, Timestamp};
use std::time::Duration;

/// First wait before a place that keeps failing is tried again; it doubles each time.
const BACK_OFF_FIRST: Duration = Duration::from_secs(1);

/// The longest wait before a place that keeps failing is tried again.
const BACK_OFF_MAX: Duration = Duration::from_secs(60);

/// The decision about an ended task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RestartDecision {
    /// The task is not replaced.
    Stay,
    /// The task gets a replacement, which must not start before the given time.
    Replace(Option<Timestamp>),
}

/// Decides about `task`, which ended without being asked to. `place` holds the tasks of its place,
/// oldest first.
pub(crate) fn judge(inputs: &Inputs<'_>, place: &[&Task], task: &Task) -> RestartDecision {
    let policy = &task.spec.restart;
    let again = match (task.status.state, policy.condition) {
        _ if task.runs_at_most_once() => false,
        // The task is not at fault, because its node is gone.
        (TaskState::Orphaned, _) => return RestartDecision::Replace(None),
        (_, RestartCondition::None) => false,
        // Its service has become a job only after the task had got its policy.
        (TaskState::Complete, RestartCondition::Any) if task.of_job => false,
        (TaskState::Complete | TaskState::Shutdown, RestartCondition::OnFailure) => false,
        (_, RestartCondition::OnFailure | RestartCondition::Any) => true,
    };
    if !again || is_spent(inputs, place, task) {
        return RestartDecision::Stay;
    }
    RestartDecision::Replace(retry_at(inputs, place, task))
}

/// The time before which no successor of the ended `task` may start.
pub(crate) fn retry_at(inputs: &Inputs<'_>, place: &[&Task], task: &Task) -> Option<Timestamp> {
    let delay = task.spec.restart.delay_ns.map_or(Duration::ZERO, Duration::from_nanos);
    let wait = delay.max(back_off(place, task));
    (!wait.is_zero()).then(|| inputs.now.wall.plus(wait))
}

/// The explicit number of attempts within the window is used up, counting local repairs and
/// replacements.
fn is_spent(inputs: &Inputs<'_>, place: &[&Task], task: &Task) -> bool {
    let policy = &task.spec.restart;
    let Some(max_attempts) = policy.attempts_max() else {
        return false;
    };
    let window = policy.window_ns.filter(|&ns| ns != 0).map(Duration::from_nanos);
    let counts = |at: Timestamp| window.is_none_or(|window| inputs.now.wall.since(at) < window);
    let attempts: u64 = ended_alike(place, task)
        .filter(|other| counts(other.status.at))
        .map(|other| u64::from(other.status.restarts) + u64::from(other.id != task.id))
        .sum();
    attempts >= max_attempts
}

/// Doubles with each task of the place and version that ended badly in a row; a first failure is
/// retried at once, a first rejection after a moment, since nothing will have changed.
fn back_off(place: &[&Task], task: &Task) -> Duration {
    if !ended_badly(task) {
        return Duration::ZERO;
    }
    let in_a_row = place
        .iter()
        .rev()
        .filter(|other| other.spec_version == task.spec_version && has_ended(other))
        .take_while(|other| ended_badly(other))
        .count();
    let rejected = task.status.state == TaskState::Rejected;
    let step = in_a_row.saturating_sub(if rejected { 1 } else { 2 });
    if in_a_row < 2 && !rejected {
        return Duration::ZERO;
    }
    let factor = 1u32.checked_shl(u32::try_from(step).unwrap_or(u32::MAX));
    BACK_OFF_FIRST.saturating_mul(factor.unwrap_or(u32::MAX)).min(BACK_OFF_MAX)
}

/// The tasks of the place and version that ended by themselves.
fn ended_alike<'p>(place: &'p [&'p Task], task: &'p Task) -> impl Iterator<Item = &'p Task> + 'p {
    place.iter().copied().filter(|other| other.spec_version == task.spec_version).filter(|other| {
        ended_badly(other) || other.status.state == TaskState::Complete || other.id == task.id
    })
}

fn has_ended(task: &Task) -> bool {
    task.status.state.is_terminal() && (ended_badly(task) || is_wanted(task))
}

/// Whether the task has failed, or could not be started.
pub const fn ended_badly(task: &Task) -> bool {
    matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
}
