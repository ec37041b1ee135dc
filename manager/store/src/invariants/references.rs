//! A task belongs to an existing service, and its resources are on an existing node. A service's
//! secrets exist, and so do the parts of a stack's versions.

use crate::state::State;
use crate::tasks::holds_node;

pub(super) fn check(state: &State) -> Vec<String> {
    let mut broken = Vec::new();
    for task in state.tasks() {
        if state.service(task.service_id).is_none() {
            broken.push(format!("task `{}` has no service", task.id));
        }
        let node = task.node_id.and_then(|id| state.node(id));
        if holds_node(task) && node.is_none() {
            broken.push(format!("task `{}` is assigned to a node that has left", task.id));
        }
    }
    for service in state.services().filter(|service| !service.pending_delete) {
        if let Some(used) = state.missing_secret(&service.spec) {
            broken.push(format!("service `{}` has lost {} `{}`", service.id, used.kind, used.name));
        }
    }
    for stack in state.stacks() {
        for version in stack.versions().filter(|version| !state.has_parts_of(&stack.name, version))
        {
            broken.push(format!(
                "version {} of stack `{}` has missing parts",
                version.number, stack.name
            ));
        }
    }
    broken
}
