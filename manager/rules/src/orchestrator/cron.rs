//! Scheduled jobs: decides when a run begins and ends. In between it is a job like any other.
//!
//! A single write to the service marks a scheduled time as handled and starts its run. The store
//! rejects that write if the service has changed, so two leaders can't both start the same run.

use super::desired::{stop, stop_unless_changed};
use super::inputs::{Inputs, NodePresence, is_live, is_wanted};
use super::new_task::TaskFactory;
use crate::orchestrator::rollback;
use crate::{CLOCK_SETBACK_MAX, Pass};
use shoal_model::primitives::schedule::{Overlap, RunState, Schedule};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{NodeState, Service, ServiceMode, Task, TaskState};
use shoal_store::holds_node;

/// Plans a scheduled job. The callback `fill` plans the tasks of the current run.
pub(super) fn plan(inputs: &Inputs<'_>, schedule: &Schedule, fill: impl FnOnce() -> Pass) -> Pass {
    let now = inputs.now.wall;
    let mut pass = Pass::default();
    let mut runs = inputs.service.runs.clone();
    let is_running = runs.find(RunState::Running).is_some();
    let factory = TaskFactory::new(inputs);
    // An unassigned task may be waiting for a node that only the old spec requires, in which case
    // the run would never end.
    let waits_outdated = |task: &Task| {
        is_live(task) && task.status.state < TaskState::Assigned && factory.would_differ(task)
    };
    // The task's node would retry the old spec, perhaps for ever. An attempt that was running when
    // the spec changed is allowed to finish first.
    let retries_outdated = |task: &Task| {
        let crash = task.status.exits.last().filter(|exit| exit.is_crash());
        let has_failed_since = crash.map(|exit| exit.at) > inputs.service.history.changed_at;
        is_live(task)
            && crash.is_some()
            && (has_failed_since || !task.status.ready)
            && factory.would_differ(task)
    };
    // The tasks of earlier runs stay as history, for their logs.
    let end = |task: &Task| match is_running {
        true if task.spec_version < inputs.service.spec_version => {
            is_wanted(task).then(|| stop(inputs, task))
        }
        // If the task is assigned or completes before the stop is stored, its replacement would do
        // the run's work a second time.
        true => (waits_outdated(task) || retries_outdated(task)).then(|| stop_unless_changed(task)),
        false => is_live(task).then(|| stop(inputs, task)),
    };
    pass.actions.extend(tasks(inputs).filter_map(end));
    if is_running && pass.actions.is_empty() && !awaits_earlier_run(inputs, &mut pass) {
        pass = fill();
        if let Some(outcome) = outcome(inputs, &mut pass) {
            runs.advance(RunState::Running, outcome, now);
        }
    }
    if runs.handled_until.since(now) > CLOCK_SETBACK_MAX {
        runs.handled_until = now;
    }
    match runs.next_due(schedule) {
        // All missed scheduled times are combined into a single run.
        Some(due) if due <= now => {
            runs.handled_until = now;
            runs.add(due, None, schedule.overlap);
        }
        Some(due) => pass.wake_after(due.since(now)),
        None => {}
    }
    let is_free = runs.find(RunState::Running).is_none() || schedule.overlap == Overlap::Replace;
    let begins = is_free && runs.find(RunState::Waiting).is_some();
    if begins || runs != inputs.service.runs {
        let mut service = Service { runs, ..inputs.service.clone() };
        if begins {
            begin(inputs, &mut service);
            pass.actions.clear();
        }
        pass.actions.push(StoreAction::Update(Object::Service(Box::new(service))));
    }
    pass
}

fn begin(inputs: &Inputs<'_>, service: &mut Service) {
    let now = inputs.now.wall;
    service.runs.advance(RunState::Running, RunState::Replaced, now);
    service.runs.advance(RunState::Waiting, RunState::Running, now);
    service.spec_version += 1;
    service.rerun_at = Some(now);
    for used in &mut service.spec.task.container.secrets {
        used.revision = rollback::revision_for_run(inputs.state, used);
    }
}

fn tasks<'a>(inputs: &Inputs<'a>) -> impl Iterator<Item = &'a Task> + use<'a> {
    inputs.state.tasks_by_service(inputs.service.id).map(|task| &**task)
}

/// Whether a task of an earlier run may still be running. Runs never overlap, even in different
/// slots.
fn awaits_earlier_run(inputs: &Inputs<'_>, pass: &mut Pass) -> bool {
    let mut earlier = tasks(inputs).filter(|task| task.spec_version < inputs.service.spec_version);
    earlier.any(|task| holds_node(task) && is_not_given_up(inputs, task, pass))
}

fn is_not_given_up(inputs: &Inputs<'_>, task: &Task, pass: &mut Pass) -> bool {
    let presence = inputs.down_nodes.of(task);
    if let NodePresence::Awaited(wait) = presence {
        pass.wake_after(wait);
    }
    if is_wanted(task) {
        presence != NodePresence::Lost
    } else {
        !inputs.down_nodes.is_given_up(task)
    }
}

/// Returns the result of the current run, or `None` if it has not ended. A lost node fails the run
/// of a global job, and does not delay the next run.
fn outcome(inputs: &Inputs<'_>, pass: &mut Pass) -> Option<RunState> {
    let own = || tasks(inputs).filter(|task| task.spec_version == inputs.service.spec_version);
    let is_open = |task: &Task| is_live(task) || holds_node(task);
    if !pass.actions.is_empty()
        || own().any(|task| is_open(task) && is_not_given_up(inputs, task, pass))
    {
        return None;
    }
    let wanted = || own().filter(|task| is_wanted(task));
    let places = match inputs.service.spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        // The run is not over while a node's state is unknown: after a leader change, a node gets
        // its task only once it has reported to the new leader.
        ServiceMode::Global
            if inputs.state.nodes().any(|node| node.status.state == NodeState::Unknown) =>
        {
            return None;
        }
        ServiceMode::Global => wanted().count().max(1) as u64,
    };
    let completed = wanted().filter(|task| task.status.state == TaskState::Complete).count();
    Some(if completed as u64 >= places { RunState::Completed } else { RunState::Failed })
}
