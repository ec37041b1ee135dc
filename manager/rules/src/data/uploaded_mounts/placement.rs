//! Places tasks on the node where their uploaded bind mount was modified. That is only a
//! preference, so the service keeps its update order, and moves when the node fails.

use super::scan::mounts;
use crate::task::{in_rotation, placement_admits};
use shoal_model::spec::placement::Together;
use shoal_model::storage::uploaded_mount::ProjectCopy;
use shoal_model::{NodeId, Service, Task, TaskSpec};
use shoal_store::{State, check_fit, holds_node, last_node};

/// Returns the node with the best copy for a new task. The leader learns of writes only after a
/// delay, so a copy that the slot may have modified is better than none.
pub(crate) fn home(state: &State, task: &Task) -> Option<NodeId> {
    let mut copies = within_reach(state, &task.spec).peekable();
    copies.peek()?;
    let shares = state.service(task.service_id)?.spec.together != Together::Off;
    let last = last_node(state, task);
    let has_other_replica = |node_id| {
        let mut all = state.tasks_by_service(task.service_id);
        all.any(|it| it.slot != task.slot && it.node_id == Some(node_id) && holds_node(it))
    };
    let suitable = copies.filter(|copy| {
        Some(copy.node_id) == last
            || task.one_off.is_some()
            || (shares && copy.written.is_some())
            || (copy.slot == task.slot && !has_other_replica(copy.node_id))
    });
    let best =
        suitable.max_by_key(|it| (it.written.is_some(), Some(it.node_id) == last, it.used_at));
    best.map(|copy| copy.node_id)
}

/// Returns the node with the most recently used modified copy, among the nodes that could run a
/// task now.
pub fn written_node(state: &State, spec: &TaskSpec) -> Option<NodeId> {
    newest_written(state, spec).map(|copy| copy.node_id)
}

/// Whether a task with this spec has written files on the node.
pub fn has_written_copy(state: &State, spec: &TaskSpec, node_id: NodeId) -> bool {
    let mut written = state.project_copies().filter(|copy| copy.written.is_some());
    written.any(|copy| copy.node_id == node_id && mounts(spec, copy))
}

/// Returns the replicas that lack another replica's modifications, and that can move to its node
/// without data loss or downtime. Only tasks created before the modification was detected count, so
/// each slot is tried once.
pub fn stragglers<'a>(state: &'a State, service: &Service) -> Vec<&'a Task> {
    let spec = &service.spec;
    let Some(&ProjectCopy { node_id: home, written: Some((_, found_at)), .. }) =
        newest_written(state, &spec.task)
    else {
        return Vec::new();
    };
    let stack = service.stack().and_then(|name| state.stack_by_name(name));
    let is_releasing = stack.is_some_and(|stack| stack.current.state.is_running())
        || service.update_status.as_ref().is_some_and(|status| status.state.is_moving());
    if is_releasing || spec.together == Together::Off || spec.why_immovable().is_some() {
        return Vec::new();
    }
    let tasks = state.tasks_by_service(service.id).map(|task| &**task);
    let serving =
        tasks.filter(|it| it.spec_version == service.spec_version && in_rotation(state, it));
    let (at_home, mut others): (Vec<_>, Vec<_>) = serving.partition(|it| it.node_id == Some(home));
    others.retain(|task| {
        !at_home.is_empty()
            && task.meta.created_at < found_at
            && task.status.container.as_ref().is_none_or(|container| !container.has_volumes)
            && task.node_id.is_some_and(|id| !has_written_copy(state, &task.spec, id))
            && check_fit(state, &Task { node_id: None, ..Task::clone(task) }, home, None).is_ok()
    });
    others
}

fn newest_written<'a>(state: &'a State, spec: &'a TaskSpec) -> Option<&'a ProjectCopy> {
    within_reach(state, spec).filter(|copy| copy.written.is_some()).max_by_key(|copy| copy.used_at)
}

/// Returns the copies of the spec's files on nodes that could run its task.
fn within_reach<'a>(state: &'a State, spec: &'a TaskSpec) -> impl Iterator<Item = &'a ProjectCopy> {
    let own = state.project_copies().map(|copy| &**copy).filter(move |copy| mounts(spec, copy));
    own.filter(move |copy| {
        let node = state.node(copy.node_id);
        node.is_some_and(|node| node.takes_tasks() && placement_admits(node, &spec.placement))
    })
}
