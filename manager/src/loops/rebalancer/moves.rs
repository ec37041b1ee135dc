//! The steps of one move: start the new task, wait until it has proved itself, stop the old one.

use super::search::movable;
use shoal_model::command::{Object, StoreAction};
use shoal_model::placement::{FailedMove, Move, Rebalance};
use shoal_model::{NodeState, Service, Task, TaskState, Timestamp};
use shoal_rules::orchestrator::{is_current, probation_left, task_for_slot};
use shoal_rules::requests::rebalance::is_updating;
use shoal_rules::task::is_on_down_node;
use shoal_rules::{IdSource, Moment, Pass};
use shoal_scheduler::{Relation, Relief};
use shoal_store::{State, holds_node};
use std::time::Duration;

/// A new task that comes no closer to serving for this long is given up, unless `--update-deadline`
/// is longer.
const STALL_MAX: Duration = Duration::from_secs(600);

/// The time for the verdict about a silent node to reach the store.
const VERDICT_DELAY: Duration = Duration::from_secs(1);

/// The service with another status. It comes first in its entry, so that a stale decision is
/// refused as a whole.
pub(super) fn recorded(service: &Service, rebalance: Rebalance) -> StoreAction {
    StoreAction::Update(Object::Service(Box::new(Service { rebalance, ..service.clone() })))
}

/// Moves the youngest task of the node, which has the least to lose.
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
    // A watched task is not repaired by its node, and takes connections only once its program
    // listens.
    let new = Task { monitor_ns: Some(service.window_ns()), ..new };
    let current = Some(Move { old: old.id, new: new.id, to: relief.to });
    vec![
        recorded(service, Rebalance { current, failure: None, ..service.rebalance.clone() }),
        StoreAction::Create(Object::Task(Box::new(new))),
    ]
}

/// Takes the next step of the service's move. `led_for` is the time for which this leader has led.
/// It is `None` in a forecast, where no node dies unseen.
pub(super) fn advance(
    state: &State,
    service: &Service,
    now: Moment,
    led_for: Option<Duration>,
    pass: &mut Pass,
) {
    let Some(current) = service.rebalance.current else { return };
    let old = state.task(current.old);
    let new = state.task(current.new);
    let new = new.filter(|task| task.desired == TaskState::Running);
    let stop = |task_id| StoreAction::SetDesired { task_id, desired: TaskState::Shutdown };
    let ended = |moved| {
        let moved = service.rebalance.moved.saturating_add(moved);
        recorded(service, Rebalance { current: None, moved, ..service.rebalance.clone() })
    };
    if state.move_on_trial(service).is_none() {
        // The old task was stopped, by this move or by anything else. The orchestrator is in charge
        // of the slot again.
        if !old.is_some_and(|task| holds_node(task) && !is_on_down_node(state, task)) {
            pass.actions.push(ended(new.is_some().into()));
        }
        return;
    }
    let Some(new) = new.filter(|task| !is_updating(service) && is_current(state, service, task))
    else {
        return pass.actions.extend([ended(0), stop(current.new)]);
    };
    match proof_left(state, service, new, now, led_for) {
        Ok(Duration::ZERO) => pass.actions.push(stop(current.old)),
        Ok(left) => pass.wake_after(left),
        Err(why) => {
            let task = new.name();
            let node = state.node_name(current.to);
            let reason = format!("the move of `{task}` to node `{node}` was given up: {why}");
            pass.actions.extend([failed(service, reason, now.wall), stop(new.id)]);
        }
    }
}

/// Why the new task of a move has not proved itself. `task_error` is empty if the task has none.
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

/// The time after which the new task has proved itself, or must be looked at again.
fn proof_left(
    state: &State,
    service: &Service,
    new: &Task,
    now: Moment,
    led_for: Option<Duration>,
) -> Result<Duration, MoveError> {
    let status = &new.status;
    if status.state.is_terminal() || !status.refusals.is_empty() || !status.has_had_no_fault() {
        return Err(MoveError::Failed { task_error: status.err.clone() });
    }
    let node = new.node_id.and_then(|id| state.node(id));
    if holds_node(new) && !node.is_some_and(|node| Relation::counts(node)) {
        return Err(MoveError::NodeLost);
    }
    // The last report of a silent node proves nothing, so the old task stays until the node answers
    // again.
    let is_node_ready = node.is_some_and(|node| node.status.state == NodeState::Ready);
    let probation = probation_left(state, service, new, now).map(|left| {
        let Some(led_for) = led_for else { return left };
        // A node that has died still counts as ready for this long. Only after this time is it
        // certain that the node was alive at the end of the probation.
        let blindness = (state.heartbeats().down_limit + VERDICT_DELAY).min(STALL_MAX);
        let passed = now.age(new.meta.updated_at).saturating_sub(service.rollout().probation());
        left.saturating_add(blindness.saturating_sub(passed.min(led_for)))
    });
    if let Some(left) = probation.filter(|left| is_node_ready || !left.is_zero()) {
        return Ok(left);
    }
    let limit = STALL_MAX.max(Duration::from_millis(service.spec.update_deadline_ms.unwrap_or(0)));
    let left = limit.saturating_sub(now.age(new.advanced_at.unwrap_or(new.meta.created_at)));
    if left.is_zero() {
        Err(MoveError::Stalled { limit, task_error: status.err.clone() })
    } else {
        Ok(left)
    }
}

/// A failure also ends the service's request, so that its user learns of it.
fn failed(service: &Service, reason: String, at: Timestamp) -> StoreAction {
    let failure = Some(FailedMove { at, reason });
    recorded(service, Rebalance { moved: service.rebalance.moved, failure, ..Rebalance::default() })
}
