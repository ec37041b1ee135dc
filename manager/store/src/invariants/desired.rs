//! Every task has a desired state that managers may write, is never in the observed state `remove`,
//! and has a node once it is assigned.

use crate::state::State;
use crate::tasks::{holds_node, is_desired_state};
use shoal_model::TaskState;

pub(super) fn check(state: &State) -> Vec<String> {
    let mut broken = Vec::new();
    for task in state.tasks() {
        if !is_desired_state(task.desired) {
            broken.push(format!("task `{}` has desired state {}", task.id, task.desired));
        }
        if task.status.state == TaskState::Remove {
            broken.push(format!("task `{}` was observed as removed", task.id));
        }
        let bound = (TaskState::Assigned..=TaskState::Running).contains(&task.status.state);
        if bound && !holds_node(task) {
            broken.push(format!("task `{}` is {} but has no node", task.id, task.status.state));
        }
    }
    broken
}
