//! The part of the scheduler's pass that deals with tasks for which it has found no room.

use shoal_model::command::StoreAction;
use shoal_model::task::{Refusal, RefusalKind};
use shoal_model::{NodeId, Task, TaskId, Timestamp};
use shoal_rules::room::{self, Compromise};
use shoal_scheduler::{Cluster, TaskRequest, fits, schedule};
use shoal_store::State;
use std::collections::BTreeMap;

/// Takes each successor without room to the node of its old task, which can make room by stopping.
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
            && let Some(old_node) = room::node_of_replaced(state, task).filter(|id| *id != *node_id)
            && state.service(task.service_id).is_some_and(|it| room::may_stop_first(it))
            && let Some(request) = requests.iter().find(|request| request.task_id == task.id)
            && fits(cluster, old_node, request).is_ok()
        {
            cluster.release(task.service_id, task.id);
            schedule(cluster, &[TaskRequest { node_id: Some(old_node), ..request.clone() }], now);
            *node_id = old_node;
        }
    }
}

/// Gives up a move whose target has filled up since it was chosen. The old task goes on serving.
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
        reason: room::shortage(state, service, node_id),
        fix: "add memory or a node".to_owned(),
        nodes: 1,
    })
}

/// One note for each service with a task that is `assigned` to a node without room. The updater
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
            && room::node_of_replaced(state, task)
                .is_none_or(|old| old != *node_id && !service.starts_first())
        {
            let note = || room::note(state, service, *node_id, Compromise::Starts, now);
            notes.entry(service.id).or_insert_with(note);
        }
    }
    notes.into_values().collect()
}
