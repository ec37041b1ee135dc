//! The rule for a release that waits for a new task, although nothing has failed.

use super::inputs::{About, Finding, GRACE, Inputs, Why};
use super::replicas::{STEP_MAX, start_period};
use shoal_model::monitoring::condition::{ConditionKind as Kind, Severity};
use shoal_model::sentence;
use shoal_model::{Service, Task, TaskState};
use shoal_store::{State, holds_node};
use std::time::Duration;

/// Most tasks are serving within this time, in addition to the start period in their spec.
const USUAL_START: Duration = Duration::from_secs(20);

/// Reports a release that has waited too long for a new task. A task that is assigned to a node may
/// just be slow, so in that case the condition starts as a notice.
pub(super) fn of(inputs: &Inputs<'_>, about: &About, service: &Service) -> Option<Finding> {
    let state = inputs.state;
    if !is_being_released(state, service) {
        return None;
    }
    let delay = |task: &Task| {
        let granted = task.node_id.map(|_| start_period(task)).unwrap_or_default();
        inputs.now.since(task.advanced_at.unwrap_or(task.meta.created_at)).saturating_sub(granted)
    };
    let mut tasks = state.tasks_by_service(service.id).map(|task| &**task);
    let task = tasks.find(|task| delay(task) >= USUAL_START && is_awaited(state, service, task))?;
    let refusal = task.status.refusals.iter().max_by_key(|refusal| refusal.nodes);
    let aim = if task.node_id.is_some() { "to serve" } else { "to get a node" };
    let reason =
        sentence!("the release of service `{about}` waits for `{task}` {aim}", about, task, aim);
    let why = refusal.map_or_else(|| Why::Quoted(task.status.err.clone()), Why::from);
    let command = sentence!("shoal svc explain {argument}", argument = about.argument());
    let finding = about.explained(Kind::UpdateStuck, &reason, Some(why), &command);
    // An update may still free up capacity by stopping an old task, but a canary never does.
    let is_hopeless = refusal.is_some() && service.is_canary(task);
    Some(finding.graded(Severity::Notice, !is_hopeless && delay(task) < STEP_MAX).after(GRACE))
}

fn is_being_released(state: &State, service: &Service) -> bool {
    let stack = service.stack().and_then(|name| state.stack_by_name(name));
    service.canary().is_some()
        || service.update_status.as_ref().is_some_and(|status| status.state.is_moving())
        || stack.is_some_and(|stack| stack.current.state.is_running())
}

/// Whether the task is new, has never served, and is not merely waiting for its turn in the update.
fn is_awaited(state: &State, service: &Service, task: &Task) -> bool {
    let status = &task.status;
    let is_in_the_way = |other: &Task| {
        other.slot == task.slot && other.desired > TaskState::Running && holds_node(other)
    };
    task.spec_version == service.spec_version
        && task.desired <= TaskState::Running
        && status.state != TaskState::Ready
        && !status.state.is_terminal()
        && !status.ready
        && !status.has_flapped()
        && status.exits.is_empty()
        && !state.tasks_by_service(service.id).any(|other| is_in_the_way(other))
}
