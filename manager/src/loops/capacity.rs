//! The part of the scheduler's pass that handles tasks for which no node has enough free memory.

use shoal_model::store::command::StoreAction;
use shoal_model::task::{Refusal, RefusalKind};
use shoal_model::{NodeId, Task, TaskId, Timestamp};
use shoal_rules::task::capacity::{self, Compromise};
use shoal_scheduler::{Cluster, TaskRequest, fits, schedule};
use shoal_store::State;
use std::collections::BTreeMap;

/// Assigns each successor that fits nowhere to the node of its old task, which frees memory when it
/// stops.
pub(super) fn return_to_old_nodes(
    state: &State,
    cluster: &mut Cluster,
    requests: &[TaskRequest],
    placements: &mut [(TaskId, NodeId)],
    now: Timestamp,
) {
    for (task_id, node_id) in placements.iter_mut().rev() {
        if cluster.memory.is_overdrawn(*node_id)
            && let Some(task) = state.task(*task_id)
            && let Some(old_node) =
                capacity::node_of_replaced(state, task).filter(|id| *id != *node_id)
            && state.service(task.service_id).is_some_and(|it| capacity::may_stop_first(it))
            && let Some(request) = requests.iter().find(|request| request.task_id == task.id)
            && fits(cluster, old_node, request).is_ok()
        {
            cluster.release(task.service_id, task.id);
            schedule(cluster, &[TaskRequest { node_id: Some(old_node), ..request.clone() }], now);
            *node_id = old_node;
        }
    }
}

/// Abandons a move whose target node has run out of memory since it was chosen. The old task keeps
/// serving.
pub(super) fn against_move(
    state: &State,
    cluster: &Cluster,
    task: &Task,
    node_id: NodeId,
) -> Option<Refusal> {
    let service = state.service(task.service_id)?;
    let is_move = state.move_on_trial(service)?.new == task.id;
    (is_move && cluster.memory.is_overdrawn(node_id)).then(|| Refusal {
        filter: RefusalKind::Resources,
        reason: capacity::shortage(state, service, node_id),
        fix: "add memory or a node".to_owned(),
        nodes: 1,
    })
}

/// One note for each service with a task that is `assigned` to a node without capacity. The updater
/// decides about a task that replaces a running one, and writes its own note.
pub(super) fn notes(
    state: &State,
    cluster: &Cluster,
    assigned: &[StoreAction],
    now: Timestamp,
) -> Vec<StoreAction> {
    let mut notes = BTreeMap::new();
    for action in assigned {
        if let StoreAction::Assign { task_id, node_id, .. } = action
            && cluster.memory.is_overdrawn(*node_id)
            && let Some(task) = state.task(*task_id).filter(|task| task.one_off.is_none())
            && let Some(service) = state.service(task.service_id)
            && capacity::node_of_replaced(state, task)
                .is_none_or(|old| old != *node_id && !service.starts_first())
        {
            let note = || capacity::note(state, service, *node_id, Compromise::Starts, now);
            notes.entry(service.id).or_insert_with(note);
        }
    }
    notes.into_values().collect()
}
