//! Which tasks a node must receive, and when it must be notified of a change.

use shoal_model::messages::session::{
    AssignmentChange, AssignmentsKind, AssignmentsMessage, CHANGES_PER_MESSAGE_MAX,
};
use shoal_model::store::command::ObjectKey;
use shoal_model::volume::found::Standstill;
use shoal_model::{NodeId, Task, TaskId, TaskSpec, TaskState, codec};
use shoal_rules::data::volumes::markers::standstill;
use shoal_rules::task::files;
use shoal_store::{Change, Entity, State};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The size in bytes of changes at which a message counts as full. It is far below the frame limit.
const MESSAGE_BYTES_FULL: usize = 4 << 20;

/// Approximate size of a task without its spec.
const TASK_BYTES_ABOUT: usize = 2 << 10;

/// Whether `task` is assigned to `node_id`, and so must be sent to it. This includes ended tasks
/// while their record exists; the node keeps their containers and logs for that long.
pub fn belongs(task: &Task, node_id: NodeId) -> bool {
    task.node_id == Some(node_id) && task.status.state >= TaskState::Assigned
}

/// The node to notify of a change, if the change affects its assignments.
///
/// A node is the source of its tasks' statuses, so a new status alone is not sent, unless it ended
/// the task.
pub fn node_concerned(change: &Change) -> Option<(NodeId, TaskId)> {
    let ObjectKey::Task(id) = change.key else {
        return None;
    };
    let task = |entity: &Option<Entity>| entity.as_ref().and_then(Entity::as_task).cloned();
    let before = task(&change.before);
    let after = task(&change.after);
    let node_id = after.as_ref().or(before.as_ref())?.node_id?;
    let is_sent =
        |task: &Option<Arc<Task>>| task.as_ref().is_some_and(|task| belongs(task, node_id));
    let differs = match (is_sent(&before), is_sent(&after)) {
        (false, false) => false,
        (true, false) | (false, true) => true,
        (true, true) => match (&before, &after) {
            (Some(before), Some(after)) => !same_for_node(before, after),
            _ => true,
        },
    };
    differs.then_some((node_id, id))
}

/// Returns the nodes whose [`Standstill`] a change may have altered. They learn of it only from a
/// complete set of assignments.
pub fn standstill_concerned(state: &State, change: &Change) -> Vec<NodeId> {
    let versions = || [&change.before, &change.after].map(Option::as_ref);
    match change.key {
        ObjectKey::Node(id) => {
            let [before, after] =
                versions().map(|it| it.and_then(Entity::as_node).map(|node| &node.data));
            let is_owing = before.is_some_and(|data| data.owes_report);
            let matters =
                before != after && (is_owing || standstill(state, id) != Standstill::default());
            Vec::from_iter(matters.then_some(id))
        }
        ObjectKey::Volume(_) => {
            let volumes = versions().map(|it| it.and_then(Entity::as_volume));
            let [before, after] = volumes.map(|it| it.is_some_and(|volume| volume.stands_still()));
            if before == after {
                return Vec::new();
            }
            let holders = volumes.into_iter().flatten().map(|volume| volume.node_id);
            holders.chain(state.nodes_with_data().map(|node| node.id)).collect()
        }
        _ => Vec::new(),
    }
}

fn same_for_node(before: &Task, after: &Task) -> bool {
    before.desired == after.desired
        && before.volumes == after.volumes
        && before.ports == after.ports
        && before.route_ports == after.route_ports
        && before.terms == after.terms
        && before.monitor_ns == after.monitor_ns
        && before.on_partition == after.on_partition
        && before.status.state.is_terminal() == after.status.state.is_terminal()
        && Arc::ptr_eq(&before.spec, &after.spec)
}

/// Whether a task's stop request must be held back.
pub type Holds<'a> = &'a dyn Fn(&Task) -> bool;

/// Returns the task as it is sent to its node. If it may still need to pull its image, its registry
/// credentials come first.
fn changes_for(
    state: &State,
    task: &Task,
    holds: Holds<'_>,
) -> impl Iterator<Item = AssignmentChange> {
    let service = state.service(task.service_id);
    let auth = service.and_then(|service| service.login_for(&task.spec.container.image));
    let auth = auth.filter(|_| !task.status.state.is_terminal());
    let task_id = task.id;
    let auth = auth.map(|auth| AssignmentChange::RegistryAuth { task_id, auth });
    auth.into_iter().chain([task_update(task, holds)])
}

fn task_update(task: &Task, holds: Holds<'_>) -> AssignmentChange {
    let sent = if holds(task) { task.as_draining() } else { task.clone() };
    AssignmentChange::UpdateTask(Box::new(sent))
}

/// The changes to send the node for a task now.
fn changes_of(
    state: &State,
    node_id: NodeId,
    id: TaskId,
    holds: Holds<'_>,
) -> Vec<AssignmentChange> {
    match state.task(id) {
        Some(task) if belongs(task, node_id) => changes_for(state, task, holds).collect(),
        Some(_) | None => vec![AssignmentChange::RemoveTask(id)],
    }
}

/// Returns the node's complete assignments, as consecutive messages numbered from `sequence`.
pub fn complete(
    state: &State,
    node_id: NodeId,
    sequence: u64,
    holds: Holds<'_>,
) -> Vec<AssignmentsMessage> {
    let tasks =
        || state.tasks_by_node(node_id).map(|task| &**task).filter(|it| belongs(it, node_id));
    let files = files::of_tasks(state, tasks());
    let changes = files.into_iter().chain(tasks().flat_map(|task| changes_for(state, task, holds)));
    let standstill = standstill(state, node_id);
    let messages = messages(AssignmentsKind::Complete, changes, sequence).into_iter();
    messages
        .map(|message| AssignmentsMessage { standstill: standstill.clone(), ..message })
        .collect()
}

/// The updates to `tasks` that the node needs.
pub fn incremental(
    state: &State,
    node_id: NodeId,
    tasks: impl IntoIterator<Item = TaskId>,
    sequence: u64,
    holds: Holds<'_>,
) -> Vec<AssignmentsMessage> {
    let tasks: Vec<_> = tasks.into_iter().collect();
    let stored = tasks.iter().filter_map(|id| state.task(*id)).map(|task| &**task);
    let files = files::of_tasks(state, stored.filter(|task| belongs(task, node_id)));
    let changes = tasks.into_iter().flat_map(|id| changes_of(state, node_id, id, holds));
    messages(AssignmentsKind::Incremental, files.into_iter().chain(changes), sequence)
}

fn messages(
    kind: AssignmentsKind,
    changes: impl Iterator<Item = AssignmentChange>,
    mut sequence: u64,
) -> Vec<AssignmentsMessage> {
    let mut weights = SpecSizes::default();
    let mut pieces = vec![Vec::new()];
    let mut bytes = 0;
    for change in changes {
        let weight = weights.of(&change);
        let full = |piece: &Vec<_>| {
            piece.len() >= CHANGES_PER_MESSAGE_MAX
                || !piece.is_empty() && bytes + weight > MESSAGE_BYTES_FULL
        };
        if pieces.last().is_none_or(full) {
            pieces.push(Vec::new());
            bytes = 0;
        }
        bytes += weight;
        if let Some(piece) = pieces.last_mut() {
            piece.push(change);
        }
    }
    let last = pieces.len() - 1;
    pieces
        .into_iter()
        .enumerate()
        .map(|(place, changes)| {
            sequence += 1;
            AssignmentsMessage {
                kind,
                applies_to: sequence - 1,
                results_in: sequence,
                changes,
                more: place != last,
                standstill: Standstill::default(),
            }
        })
        .collect()
}

/// Caches the encoded sizes of task specs. The tasks of a service share one spec, so it is measured
/// only once.
#[derive(Default)]
struct SpecSizes(BTreeMap<*const TaskSpec, usize>);

impl SpecSizes {
    fn of(&mut self, change: &AssignmentChange) -> usize {
        match change {
            AssignmentChange::UpdateTask(task) => {
                let spec = self.0.entry(Arc::as_ptr(&task.spec)).or_insert_with(|| {
                    codec::encode(&*task.spec).map_or(MESSAGE_BYTES_FULL, |bytes| bytes.len())
                });
                *spec + TASK_BYTES_ABOUT
            }
            AssignmentChange::RemoveTask(_) => size_of::<TaskId>(),
            AssignmentChange::RegistryAuth { auth, .. } => size_of::<TaskId>() + auth.0.len(),
            AssignmentChange::Files { task_ids, files } => {
                let data: usize =
                    files.iter().flatten().map(|file| file.content.data.0.len()).sum();
                data + size_of_val(task_ids.as_slice())
            }
        }
    }
}
