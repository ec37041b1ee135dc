//! The progress deadline, which detects an update that has made no progress for too long. See
//! docs/reference/updates.md.

use super::inputs::{Inputs, is_live, is_serving, is_wanted};
use super::ports;
use super::progress::{Obstacle, Progress, Stage, Step, obstacle};
use super::version::is_current;
use crate::task::broken_path;
use crate::task::slow_start::{DEADLINE_DEFAULT, start_period};
use shoal_model::primitives::time::human_duration;
use shoal_model::service::UpdateStatus;
use shoal_model::{Service, Task, TaskState};
use shoal_store::State;
use std::time::Duration;

/// Returns the time until the deadline, assuming no further progress. `None` if the update has no
/// deadline.
pub(super) fn left(
    inputs: &Inputs<'_>,
    progress: &Progress<'_>,
    status: &UpdateStatus,
) -> Option<Duration> {
    let service = inputs.service;
    let mut allowed = limit(inputs, progress)?;
    let has_result =
        |step: &Step<'_>| step.new.is_some_and(is_serving) || !step.failures.is_empty();
    if progress.steps.iter().any(has_result) {
        allowed += Duration::from_nanos(service.window_ns() + service.rollout().delay_ns);
    }
    if progress.steps.iter().flat_map(|step| progress.placed(step)).any(may_drain)
        && service.defaults.is_routed(&service.spec)
    {
        allowed += service.drain_timeout(true);
    }
    // Three events count as progress: an old task ends, a slot fails for the first time, or a new
    // task advances a step. None of them can repeat for ever, because a slot that keeps failing is
    // ignored.
    let tasks = inputs.state.tasks_by_service(service.id).map(|task| &**task);
    let retired = tasks.filter(|task| !is_wanted(task) && task.spec_version < service.spec_version);
    let failed = progress.steps.iter().filter_map(|step| step.failures.first().copied());
    let hopeful = progress.steps.iter().filter(|step| step.stage != Stage::Failed);
    let advanced =
        hopeful.filter_map(|step| Some(step.new?.advanced_at.unwrap_or(step.new?.meta.created_at)));
    let ended = retired.chain(failed).map(|task| task.meta.updated_at);
    let ages = ended.chain(advanced).map(|at| inputs.now.age(at));
    let idle = ages.fold(inputs.now.age(status.started_at), Ord::min);
    // Time without a leader and jumps of the clock do not count towards the deadline.
    let steady_for = inputs.steady_for?;
    let left = allowed.saturating_sub(idle.min(steady_for));
    let new = progress.steps.iter().filter_map(|step| step.new);
    let waited = new.filter_map(|task| ports::waited(inputs.state, task, inputs.now)).max();
    // A rollback may keep a task that was already waiting when the rollback began, so count only
    // from the rollback's start.
    let waited = waited.map(|waited| waited.min(inputs.now.age(status.started_at)));
    let for_port = ports::deadline(&service.spec).zip(waited);
    Some(
        for_port
            .map_or(left, |(limit, waited)| left.min(limit.saturating_sub(waited.min(steady_for)))),
    )
}

/// Whether the task has been told to stop, and may be draining its connections.
fn may_drain(task: &Task) -> bool {
    !is_wanted(task) && task.status.state == TaskState::Running
}

/// Returns the user's deadline, or else the default plus the time that the specs allow for stopping
/// and starting a task.
fn limit(inputs: &Inputs<'_>, progress: &Progress<'_>) -> Option<Duration> {
    let spec = &inputs.service.spec;
    if let Some(ms) = spec.update_deadline_ms {
        return (ms > 0).then(|| Duration::from_millis(ms));
    }
    let placed = progress.steps.iter().flat_map(|step| progress.placed(step));
    let stopping = placed.filter(|task| !is_wanted(task));
    let stop_ns = stopping.filter_map(|task| task.spec.container.stop_grace_period_ns).max();
    let granted = Duration::from_nanos(stop_ns.unwrap_or(0)) + start_period(spec);
    Some(DEADLINE_DEFAULT + granted)
}

/// Returns a new task that the default deadline must not stop. It may be a database that replays
/// its log or migrates its files, which looks the same from outside as a version that never becomes
/// ready.
pub(super) fn spared<'a>(inputs: &Inputs<'_>, progress: &Progress<'a>) -> Option<&'a Task> {
    let is_starting = |task: &Task| {
        let status = &task.status;
        is_live(task)
            && status.state >= TaskState::Starting
            && !status.ready
            && status.has_had_no_fault()
    };
    // Include `Absent` slots: their node is unreachable, but their task may still be recovering its
    // data.
    let unfailed =
        progress.at(&[Stage::Moving, Stage::Absent]).filter(|step| step.failures.is_empty());
    let tasks = unfailed.flat_map(|step| step.tasks.live());
    let mut new = tasks.filter(|task| is_current(inputs.state, inputs.service, task));
    new.find(|task| is_starting(task) && task.spec.writes_data())
        .filter(|_| inputs.service.spec.update_deadline_ms.is_none())
}

/// Returns the status message for an update that has missed its deadline.
pub(super) fn why_late(inputs: &Inputs<'_>, progress: &Progress<'_>) -> String {
    let mut new = progress.steps.iter().filter_map(|step| step.new);
    let missed_port = |task| ports::missed_port(inputs.state, inputs.service, task, inputs.now);
    if let Some(why) = new.find_map(missed_port) {
        return why;
    }
    let deadline = limit(inputs, progress).unwrap_or_default();
    let with_error = |task: &Task, what: &str| {
        let refusal = task.status.refusals.first().map(|refusal| &refusal.reason);
        match refusal.unwrap_or(&task.status.err).as_str() {
            "" => format!(": `{}` {what}", task.name()),
            err => format!(": `{}` {what}: {err}", task.name()),
        }
    };
    let cause = match obstacle(inputs.state, inputs.service, inputs.now) {
        Some(Obstacle::Stuck(task)) => with_error(task, "is stuck"),
        Some(Obstacle::Starting(task)) => with_error(task, "is not serving"),
        Some(Obstacle::Unproven(task)) => {
            broken_path(inputs.state, task).map(|why| format!(": {why}")).unwrap_or_default()
        }
        None => String::new(),
    };
    format!("no progress within the deadline of {deadline:?}{cause}")
}

/// Describes what will happen to an update whose new task doesn't start serving, and how to end the
/// update sooner.
pub fn outlook(state: &State, service: &Service) -> String {
    let spec = &service.spec;
    let usual = DEADLINE_DEFAULT + start_period(spec);
    let limit = spec.update_deadline_ms.map_or(usual, Duration::from_millis);
    let mut text = if limit.is_zero() {
        "the update has no deadline".to_owned()
    } else {
        let limit = human_duration(limit).to_lowercase();
        format!(
            "without progress, the update waits for up to {limit} (--update-deadline, x-update-deadline)"
        )
    };
    let stack = service.stack().and_then(|name| state.stack_by_name(name));
    if let Some(stack) = stack.filter(|stack| stack.current.state.is_running()) {
        text += &format!("; to end it now, run `shoal stack abort {}`", stack.name);
    }
    text
}
