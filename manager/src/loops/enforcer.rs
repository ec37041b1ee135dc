//! Takes tasks off nodes that no longer take them: drained ones, and those that no longer satisfy
//! the constraints. It also ends the tasks that have to follow their group to another node, or a
//! replica that has written to their project files.
//!
//! The enforcer only ends tasks; the orchestrator makes their replacements. It leaves the tasks of
//! unreachable nodes alone: a drain reaches them when they come back.

use crate::runner::Reconciler;
use shoal_model::command::StoreAction;
use shoal_model::placement::Together;
use shoal_model::{Node, NodeId, Service, Task, TaskState};
use shoal_rules::project_copies::placement;
use shoal_rules::task::placement_admits;
use shoal_rules::together::Groups;
use shoal_rules::{IdSource, Moment, Pass};
use shoal_store::{Change, Entity, State};
use std::collections::BTreeSet;

/// The leader's loop that ends tasks on nodes that may no longer run them.
#[derive(Debug, Default)]
pub struct Enforcer {
    dirty: BTreeSet<NodeId>,
    /// The stacks in which a group may have got another node.
    stacks: BTreeSet<String>,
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

fn linked_stack(service: &Service) -> Option<String> {
    service.stack().filter(|_| service.spec.together != Together::Off).map(str::to_owned)
}

/// The stacks in which the change may leave tasks behind, or let them follow.
fn regrouped_stacks(change: &Change, state: &State) -> Vec<String> {
    let stack_of = |id| linked_stack(state.service(id)?);
    match (&change.before, &change.after) {
        (Some(Entity::Node(old)), Some(Entity::Node(new)))
            if (old.takes_tasks(), old.disk_shortage())
                != (new.takes_tasks(), new.disk_shortage()) =>
        {
            state.live_services().filter_map(linked_stack).collect()
        }
        (Some(Entity::Volume(old)), Some(Entity::Volume(new)))
            if (old.node_id, old.is_closed()) != (new.node_id, new.is_closed()) =>
        {
            new.bound_slots.iter().filter_map(|slot| stack_of(slot.service_id)).collect()
        }
        (_, Some(Entity::Task(task))) if task.status.state == TaskState::Assigned => {
            Vec::from_iter(stack_of(task.service_id))
        }
        (_, Some(Entity::Service(service))) => Vec::from_iter(linked_stack(service)),
        (_, Some(Entity::ProjectCopy(copy))) => Vec::from_iter(copy.stack.clone()),
        (_, Some(Entity::Stack(stack))) => vec![stack.name.clone()],
        _ => Vec::new(),
    }
}

impl Reconciler for Enforcer {
    const NAME: &'static str = "constraint enforcer";

    fn reset(&mut self, state: &State) {
        self.dirty = state.nodes().map(|node| node.id).collect();
        self.stacks = state.live_services().filter_map(linked_stack).collect();
    }

    fn note(&mut self, change: &Change, state: &State) {
        self.stacks.extend(regrouped_stacks(change, state));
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
        let mut actions: Vec<_> = dirty.into_iter().flat_map(|id| plan(state, id)).collect();
        for stack in std::mem::take(&mut self.stacks) {
            let mut groups = Groups::new(state);
            let shared = groups.of_stack(&stack).iter().filter(|group| !group.is_single());
            let services = state.services_of_stack(&stack).into_iter();
            let replicas = services.flat_map(|service| placement::stragglers(state, service));
            for task in shared.flat_map(|group| group.stragglers(state)).chain(replicas) {
                let end =
                    StoreAction::SetDesired { task_id: task.id, desired: TaskState::Shutdown };
                if !actions.contains(&end) {
                    actions.push(end);
                }
            }
        }
        Pass { actions, wake_after: None }
    }
}
