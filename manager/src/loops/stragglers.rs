//! Finds the tasks that must move to another node, to join either their group or a replica that has
//! written to their uploaded bind mounts. The orchestrator replaces them.

use shoal_model::spec::placement::Together;
use shoal_model::{Service, ServiceId, Task, TaskId, TaskState};
use shoal_rules::data::colocation::Groups;
use shoal_rules::data::uploaded_mounts::placement;
use shoal_store::{Change, Entity, State};
use std::collections::{BTreeMap, BTreeSet};

/// The stragglers of all stacks, which are searched for again only in stacks that have changed.
#[derive(Debug, Clone, Default)]
pub(super) struct Stragglers {
    by_stack: BTreeMap<String, BTreeSet<TaskId>>,
    /// The stacks in which a group may have got another node.
    dirty: BTreeSet<String>,
}

impl Stragglers {
    pub(super) fn reset(&mut self, state: &State) {
        self.dirty = state.live_services().filter_map(linked_stack).collect();
        self.dirty.extend(self.by_stack.keys().cloned());
    }

    pub(super) fn note(&mut self, change: &Change, state: &State) {
        self.dirty.extend(regrouped_stacks(change, state));
    }

    pub(super) fn of(&self, service: &Service) -> Option<&BTreeSet<TaskId>> {
        self.by_stack.get(service.stack()?)
    }

    /// Searches the stacks that have changed, and returns the services that have new stragglers.
    pub(super) fn refresh(&mut self, state: &State) -> Vec<ServiceId> {
        let mut services = Vec::new();
        for stack in std::mem::take(&mut self.dirty) {
            let known = self.by_stack.remove(&stack).unwrap_or_default();
            let mut groups = Groups::new(state);
            let shared = groups.of_stack(&stack).iter().filter(|group| !group.is_single());
            let members = state.services_of_stack(&stack).into_iter();
            let replicas = members.flat_map(|service| placement::stragglers(state, service));
            let found = shared.flat_map(|group| group.stragglers(state)).chain(replicas);
            // Keep known stragglers that are being replaced. The search may no longer find them,
            // because a successor may have taken the capacity that it requires.
            let is_wanted = |task: &Task| task.desired <= TaskState::Running;
            let leaving = known.iter().filter_map(|id| state.task(*id)).map(|task| &**task);
            let leaving =
                leaving.filter(|it| is_wanted(it) && state.tasks_beside(it).any(is_wanted));
            let mut all = BTreeSet::new();
            for task in found.chain(leaving) {
                all.insert(task.id);
                services.extend((!known.contains(&task.id)).then_some(task.service_id));
            }
            if !all.is_empty() {
                self.by_stack.insert(stack, all);
            }
        }
        services
    }
}

fn linked_stack(service: &Service) -> Option<String> {
    service.stack().filter(|_| service.spec.together != Together::Off).map(str::to_owned)
}

/// Returns the stacks in which the change may separate tasks from their group, or allow them to
/// rejoin it.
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
