//! Runs one move: requests it from the orchestrator, and records its outcome.

use super::search::movable;
use shoal_model::spec::placement::{FailedMove, Move, Rebalance};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{Service, Task, TaskState, Timestamp};
use shoal_rules::orchestrator::{ended_badly, is_current, task_for_slot};
use shoal_rules::requests::rebalance::is_updating;
use shoal_rules::task::is_on_down_node;
use shoal_rules::{IdSource, Moment, Pass};
use shoal_scheduler::{Relation, Relief};
use shoal_store::{State, holds_node};
use std::time::Duration;

/// A new task that makes no progress towards serving for this long is given up, unless
/// `--update-deadline` is longer.
const STALL_MAX: Duration = Duration::from_secs(600);

/// Returns the write that stores the service's new rebalance status. It comes first in its log
/// entry, so that a stale decision is rejected as a whole.
pub(super) fn recorded(service: &Service, rebalance: Rebalance) -> StoreAction {
    StoreAction::Update(Object::Service(Box::new(Service { rebalance, ..service.clone() })))
}

/// Starts to move the node's most recently created task, which has the least to lose.
pub(super) fn begin(
    state: &State,
    service: &Service,
    relief: Relief,
    now: Moment,
    ids: &dyn IdSource,
) -> Vec<StoreAction> {
    let here = movable(state, service).filter(|task| task.node_id == Some(relief.from));
    let Some(old) = here.max_by_key(|task| (task.meta.created_at, task.slot)) else {
        return Vec::new();
    };
    let Some(new) = task_for_slot(state, service, old.slot, now, ids) else {
        return vec![failed(service, "the spec of the new task is too large".to_owned(), now.wall)];
    };
    // A monitored task is not restarted by its node, and gets connections only once its program is
    // listening.
    let new = Task {
        monitor_ns: Some(service.window_ns()),
        proof_times: Some(service.proof_times()),
        ..new
    };
    let current = Some(Move { old: old.id, new: new.id, to: relief.to });
    vec![
        recorded(service, Rebalance { current, failure: None, ..service.rebalance.clone() }),
        StoreAction::Create(Object::Task(Box::new(new))),
    ]
}

/// Ends the service's move once the old task has stopped, or the new one has failed. Without the
/// move, the orchestrator keeps the old task and stops the new one.
pub(super) fn advance(state: &State, service: &Service, now: Moment, pass: &mut Pass) {
    let Some(current) = service.rebalance.current else { return };
    let (old, new) = (state.task(current.old), state.task(current.new));
    let ended = |moved| {
        let moved = service.rebalance.moved.saturating_add(moved);
        recorded(service, Rebalance { current: None, moved, ..service.rebalance.clone() })
    };
    if state.move_on_trial(service).is_none() {
        // The old task was stopped, by this move or by anything else.
        if !old.is_some_and(|task| holds_node(task) && !is_on_down_node(state, task)) {
            let has_moved = new.is_some_and(|task| task.desired <= TaskState::Running);
            pass.actions.push(ended(has_moved.into()));
        }
        return;
    }
    let Some(new) = new.filter(|task| !is_updating(service) && is_current(state, service, task))
    else {
        return pass.actions.push(ended(0));
    };
    match time_left(state, service, new, now) {
        Ok(_) if new.desired > TaskState::Running => pass.actions.push(ended(0)),
        Ok(left) => pass.wake_after(left),
        Err(why) => {
            let task = new.name();
            let node = state.node_name(current.to);
            let reason = format!("the move of `{task}` to node `{node}` was abandoned: {why}");
            pass.actions.push(failed(service, reason, now.wall));
        }
    }
}

/// Why a move's new task has not become healthy. `task_error` is empty if the task has no error.
#[derive(Debug, thiserror::Error)]
enum MoveError {
    #[error("the new task has failed{}", after_colon(.task_error))]
    Failed { task_error: String },
    #[error("the node is lost")]
    NodeLost,
    #[error("the new task has made no progress for {limit:?}{}", after_colon(.task_error))]
    Stalled { limit: Duration, task_error: String },
}

fn after_colon(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!(": {text}") }
}

/// Returns how much longer the new task may go without progress before the move fails.
fn time_left(
    state: &State,
    service: &Service,
    new: &Task,
    now: Moment,
) -> Result<Duration, MoveError> {
    let status = &new.status;
    if ended_badly(new)
        || status.state == TaskState::Complete
        || !status.refusals.is_empty()
        || !status.has_had_no_fault()
    {
        return Err(MoveError::Failed { task_error: status.err.clone() });
    }
    let node = new.node_id.map(|id| state.node(id));
    if node.is_some_and(|node| !node.is_some_and(|node| Relation::counts(node))) {
        return Err(MoveError::NodeLost);
    }
    let limit = STALL_MAX.max(Duration::from_millis(service.spec.update_deadline_ms.unwrap_or(0)));
    let window = Duration::from_nanos(if status.ready { service.window_ns() } else { 0 });
    let left =
        (limit + window).saturating_sub(now.age(new.advanced_at.unwrap_or(new.meta.created_at)));
    if left.is_zero() {
        Err(MoveError::Stalled { limit, task_error: status.err.clone() })
    } else {
        Ok(left)
    }
}

/// Returns the write that records a failed move. A failure also ends the service's rebalance
/// request, so that the user who made the request sees the failure.
fn failed(service: &Service, reason: String, at: Timestamp) -> StoreAction {
    let failure = Some(FailedMove { at, reason });
    recorded(service, Rebalance { moved: service.rebalance.moved, failure, ..Rebalance::default() })
}
