//! The actions by which the planner changes the desired state of a task.

use super::budget::is_broken;
use super::inputs::{Inputs, NodePresence, is_wanted};
use crate::Pass;
use shoal_model::cluster::level;
use shoal_model::primitives::fencing;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{Task, TaskState};
use shoal_store::holds_node;
use std::time::Duration;

/// Lets a prepared task start.
pub(super) const fn start(task: &Task) -> StoreAction {
    StoreAction::SetDesired { task_id: task.id, desired: TaskState::Running }
}

/// Stops a task and keeps its record. If its node is lost, the same action also marks the task as
/// given up, so the store rejects the action if the node has returned meanwhile.
///
/// A [broken](is_broken) member of a replica group stops without waiting for the disruption budget.
/// The store rejects that action too if the member has recovered meanwhile.
pub(super) fn stop(inputs: &Inputs<'_>, task: &Task) -> StoreAction {
    // A task that was only prepared has never run, so it can be given up without waiting for it to
    // be fenced.
    let is_over =
        task.desired == TaskState::Ready || inputs.down_nodes.of(task) == NodePresence::Lost;
    if is_over && can_be_given_up(inputs, task) {
        StoreAction::GiveUp { task_id: task.id }
    } else if task.desired == TaskState::Running
        && task.status.state == TaskState::Running
        && is_broken(inputs, task)
    {
        stop_unless_changed(task)
    } else {
        StoreAction::SetDesired { task_id: task.id, desired: TaskState::Shutdown }
    }
}

/// Stops a task that is not serving. The store rejects the action if the task has changed in the
/// meantime.
pub(super) fn stop_unless_changed(task: &Task) -> StoreAction {
    let task = Task { desired: TaskState::Shutdown, ..task.clone() };
    StoreAction::Update(Object::Task(Box::new(task)))
}

/// Stops a task and marks its record for deletion. `None` if it is already marked.
pub fn remove(task: &Task) -> Option<StoreAction> {
    let desired = TaskState::Remove;
    (task.desired < desired).then_some(StoreAction::SetDesired { task_id: task.id, desired })
}

/// Gives up the tasks that were asked to stop, and whose nodes were lost before they confirmed it.
pub(super) fn give_up_unwanted(inputs: &Inputs<'_>, pass: &mut Pass) {
    let tasks = inputs.state.tasks_by_service(inputs.service.id);
    for task in tasks.filter(|task| !is_wanted(task) && can_be_given_up(inputs, task)) {
        let left = match inputs.down_nodes.of(task) {
            NodePresence::Awaited(wait) => wait,
            NodePresence::Lost | NodePresence::Present => draining_left(inputs, task),
        };
        if left.is_zero() {
            pass.actions.push(StoreAction::GiveUp { task_id: task.id });
        } else {
            pass.wake_after(left);
        }
    }
}

fn can_be_given_up(inputs: &Inputs<'_>, task: &Task) -> bool {
    let node = task.node_id.and_then(|id| inputs.state.node(id));
    inputs.state.feature_level() >= level::V0_4
        && holds_node(task)
        && !task.is_given_up
        && node.is_some_and(|node| node.is_down())
}

/// Returns how much longer a partitioned node may send connections to a task that should stop. The
/// wait is needed because a task that is given up receives its stop signal as soon as its own node
/// reconnects.
fn draining_left(inputs: &Inputs<'_>, task: &Task) -> Duration {
    if task.skips_draining || !task.needs_network() || task.status.state != TaskState::Running {
        return Duration::ZERO;
    }
    // The margin covers the leases that the previous leader has renewed.
    let leases = inputs.state.heartbeats().lease + fencing::MARGIN;
    leases.saturating_sub(inputs.now.in_this_term().age(task.meta.updated_at))
}
