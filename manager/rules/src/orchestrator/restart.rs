//! Whether a task that has ended gets a successor, and when.
//!
//! A crashed container is restarted by its own node. A task is reported as ended only when that
//! fails: the node has used up the allowed restarts, or could never start the container. This
//! module decides whether another task, perhaps on another node, is worth trying. It also decides
//! when a task in a crash loop is moved to another node.

use super::inputs::{Inputs, is_wanted};
use crate::data::colocation::tie_of;
use crate::data::task_data::may_have_data;
use shoal_model::spec::RestartCondition;
use shoal_model::{Task, TaskState, Timestamp};
use shoal_store::{State, check_fit};
use std::time::Duration;

/// The initial delay before a failing slot is retried. It doubles with each failure.
const BACK_OFF_FIRST: Duration = Duration::from_secs(1);

/// The maximum delay before a failing slot is retried.
const BACK_OFF_MAX: Duration = Duration::from_secs(60);

/// The minimum age at which a task that keeps crashing is rescheduled. It is multiplied by four for
/// each earlier task in the slot that was rescheduled, because the node may not be the cause.
const RESCHEDULE_FIRST: Duration = Duration::from_secs(15);
const RESCHEDULE_MAX: Duration = Duration::from_secs(3_600);

/// Crashes that are spread over a longer time are no crash loop.
const CRASH_LOOP_SPAN_MAX: Duration = Duration::from_secs(3_600);

/// The decision about an ended task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RestartDecision {
    /// The task is not replaced.
    Stay,
    /// The task gets a replacement, which must not start before the given time.
    Replace(Option<Timestamp>),
}

/// Decides whether to replace `task`, which ended without being told to stop. `place` contains the
/// tasks of its slot, oldest first.
pub(crate) fn evaluate(inputs: &Inputs<'_>, place: &[&Task], task: &Task) -> RestartDecision {
    let policy = &task.spec.restart;
    let again = match (task.status.state, policy.condition) {
        _ if task.runs_at_most_once() => false,
        // Always replace an orphaned task: its node is gone, and the task itself has not failed.
        (TaskState::Orphaned, _) => return RestartDecision::Replace(None),
        (_, RestartCondition::None) => false,
        // Never restart a completed job. It can have this restart policy if it was created before
        // its service became a job.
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

/// The time until a task in a crash loop is replaced by one on another node. `None` if it stays.
///
/// A task stays on its node during an update or a deployment, when the likely cause is the new
/// version or a missing dependency. A task with a restart limit stays too, and ends when it reaches
/// the limit.
pub(super) fn rescheduled_after(inputs: &Inputs<'_>, task: &Task) -> Option<Duration> {
    let Inputs { state, service, now, .. } = *inputs;
    let exits = task.status.only_crashes().then_some(&task.status.exits)?;
    let stack = service.stack().and_then(|name| state.stack_by_name(name));
    if exits.last()?.at.since(exits.first()?.at) > CRASH_LOOP_SPAN_MAX
        || (task.slot == 0 || task.of_job || task.spec.restart.attempts_max().is_some())
        || service.unfinished_update().is_some()
        || stack.is_some_and(|stack| stack.current.state.is_running())
        || may_have_data(state, task)
        || !has_other_node(state, task)
    {
        return None;
    }
    let was_rescheduled =
        |old: &&Task| old.spec_version == task.spec_version && old.status.only_crashes();
    let earlier = u32::try_from(state.tasks_beside(task).filter(was_rescheduled).count()).ok()?;
    let wait = RESCHEDULE_FIRST.saturating_mul(4_u32.saturating_pow(earlier)).min(RESCHEDULE_MAX);
    Some(wait.saturating_sub(now.age(task.meta.created_at)))
}

fn has_other_node(state: &State, task: &Task) -> bool {
    let successor = Task { node_id: None, ..task.clone() };
    let tie = tie_of(state, task);
    state.nodes().any(|node| {
        Some(node.id) != task.node_id
            && !(node.is_unreachable && task.needs_network())
            && tie.as_ref().is_none_or(|tie| tie.nodes.contains(&node.id))
            && check_fit(state, &successor, node.id, None).is_ok()
    })
}

/// Whether the configured number of attempts within the window is used up. Both restarts by the
/// node and replacements count.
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

/// Returns the retry delay, which doubles with each consecutive failed task of the same slot and
/// version. A first failure is retried immediately. A first rejection is retried after a short
/// delay, because an immediate retry would meet the same conditions.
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

/// The tasks of the slot and version that exited on their own.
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
