//! Takes tasks off nodes that no longer take them: drained ones, and those that no longer satisfy
//! the constraints.
//!
//! The enforcer only ends tasks; the orchestrator makes their replacements. It leaves the tasks of
//! unreachable nodes alone: a drain reaches them when they come back.

use crate::runner::Reconciler;
use shoal_model::command::StoreAction;
use shoal_model::{Node, NodeId, Task, TaskState};
use shoal_rules::task::placement_admits;
use shoal_rules::{IdSource, Moment, Pass};
use shoal_store::{Change, Entity, State};
use std::collections::BTreeSet;

/// The leader's loop that ends tasks on nodes that may no longer run them.
#[derive(Debug, Default)]
pub struct Enforcer {
    dirty: BTreeSet<NodeId>,
}

/// Whether `node` may go on running a task with this placement, whatever its load.
pub fn node_admits(node: &Node, task: &Task) -> bool {
    placement_admits(node, &task.spec.placement)
}

/// Ends the tasks that the node must not have any more.
pub fn plan(state: &State, node_id: NodeId) -> Vec<StoreAction> {
    let Some(node) = state.node(node_id) else {
        return Vec::new();
    };
    state
        .tasks_by_node(node_id)
        .filter(|task| {
            task.desired <= TaskState::Running && task.status.state >= TaskState::Assigned
        })
        .filter(|task| !task.status.state.is_terminal() && !node_admits(node, task))
        .map(|task| StoreAction::SetDesired { task_id: task.id, desired: TaskState::Shutdown })
        .collect()
}

impl Reconciler for Enforcer {
    const NAME: &'static str = "constraint enforcer";

    fn reset(&mut self, state: &State) {
        self.dirty = state.nodes().map(|node| node.id).collect();
    }

    fn note(&mut self, change: &Change, _: &State) {
        match &change.after {
            Some(Entity::Node(node)) => {
                self.dirty.insert(node.id);
            }
            // The task may have been assigned to the node between the node's change and the last
            // pass.
            Some(Entity::Task(task)) if task.status.state == TaskState::Assigned => {
                self.dirty.extend(task.node_id);
            }
            _ => {}
        }
    }

    fn plan(&mut self, state: &State, _: Moment, _: &dyn IdSource) -> Pass {
        let dirty = std::mem::take(&mut self.dirty);
        Pass {
            actions: dirty.into_iter().flat_map(|id| plan(state, id)).collect(),
            wake_after: None,
        }
    }
}
