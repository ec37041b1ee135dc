//! Global services: one task on every eligible node.

use super::desired::stop;
use super::inputs::{Inputs, ReplicaKey};
use super::new_task::TaskFactory;
use super::planner::{Occupancy, settle};
use super::reason::{Reason, eviction, may_finish};
use super::slot::{Vacancy, slots};
use crate::Pass;
use crate::task::placement_admits;
use shoal_model::{Node, Task, TaskState};
use shoal_store::holds_node;

/// Reconciles the task on every node, and creates one on each eligible node that has none. The
/// limit `nodes_max` applies only to a canary.
pub(super) fn plan(inputs: &Inputs<'_>, nodes_max: u64) -> Pass {
    let mut pass = Pass::default();
    let placement = &inputs.service.spec.task.placement;
    let slots = slots(inputs.service, inputs.tasks());
    let mut vacant = Vec::new();
    let mut capacity = usize::try_from(nodes_max).unwrap_or(usize::MAX);
    let node_of = |key| match key {
        ReplicaKey::Node(id) => inputs.state.node(id),
        ReplicaKey::Slot(_) => None,
    };
    for (&key, slot) in &slots {
        let node = node_of(key);
        let admits = |node: &Node| {
            placement_admits(node, placement)
                && slot.live().all(|task| placement_admits(node, &task.spec.placement))
        };
        if capacity == 0 || !node.is_some_and(|node| admits(node)) {
            for task in slot.wanted() {
                if !stays(inputs, task, &mut pass) {
                    pass.actions.push(stop(inputs, task));
                }
            }
            continue;
        }
        match settle(inputs, slot, &mut pass) {
            Occupancy::Vacant(vacancy) => vacant.push((key, vacancy)),
            Occupancy::Gone => vacant.push((key, Vacancy::default())),
            // A canary task on a down node gets no requests, so it doesn't count against the limit.
            Occupancy::Taken if node.is_some_and(|node| node.is_down()) => {}
            Occupancy::Taken | Occupancy::Leaving | Occupancy::Closing => capacity -= 1,
        }
    }
    let new = inputs.state.nodes().map(|node| ReplicaKey::Node(node.id));
    let new = new.filter(|key| !slots.contains_key(key)).map(|key| (key, Vacancy::default()));
    let takes = |node: &Node| node.takes_tasks() && placement_admits(node, placement);
    let open = vacant.into_iter().chain(new);
    let factory = TaskFactory::new(inputs);
    for (key, vacancy) in open.filter(|it| node_of(it.0).is_some_and(|it| takes(it))).take(capacity)
    {
        pass.actions.extend(factory.fill(key, vacancy));
    }
    pass
}

/// Whether a wanted task keeps running for now on a node that is no longer eligible for it. A job
/// is allowed to finish. On a drained node a global service stops last, because the other tasks may
/// need it.
fn stays(inputs: &Inputs<'_>, task: &Task, pass: &mut Pass) -> bool {
    let state = inputs.state;
    if !holds_node(task) {
        // A job that has finished on this node must not run again when the node becomes eligible
        // again.
        let is_done = task.status.state == TaskState::Complete || task.runs_at_most_once();
        return task.of_job && task.status.state.is_terminal() && is_done;
    }
    let node = task.node_id.and_then(|id| state.node(id)).filter(|node| !node.is_down());
    let is_needed = |node: &Node| {
        let mut others = state.tasks_by_node(node.id).filter(|other| holds_node(other));
        node.drain().is_some()
            && task.status.state == TaskState::Running
            && others.any(|other| other.slot != 0 || other.of_job)
    };
    match (node, eviction(state, task, inputs.now)) {
        (Some(node), Some(Reason::Evicted(left))) => {
            pass.wake_after(left);
            if task.of_job { may_finish(task) } else { is_needed(node) }
        }
        (Some(_), None) => task.runs_at_most_once(),
        _ => false,
    }
}
