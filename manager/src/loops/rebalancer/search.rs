//! Whether a task of a service should move, and whether it may do so yet.

use shoal_model::spec::placement::{AffinityKind, FailedMove};
use shoal_model::{Node, Service, Task, TaskState, Timestamp};
use shoal_rules::data::colocation::Groups;
use shoal_rules::data::uploaded_mounts::placement::has_written_copy;
use shoal_rules::orchestrator::is_current;
use shoal_rules::requests::rebalance::is_updating;
use shoal_rules::task::capacity;
use shoal_rules::task::in_rotation;
use shoal_scheduler::{Cluster, Levelling, Relation, Relief, TaskRequest, best_move};
use shoal_store::State;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a node must be stable, and an imbalance must last, before `--rebalance auto` acts.
const AUTO_AFTER: Duration = Duration::from_secs(300);

/// How long a node must be stable before a task is moved for a user's request or a broken rule. A
/// broken rule must also have lasted this long.
const SOON_AFTER: Duration = Duration::from_secs(10);

/// After a failed move, the service's tasks are moved only on a user's request for this long.
const RETRY_AFTER: Duration = Duration::from_secs(900);

/// The reason why the leader may move a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mandate {
    Request,
    Auto,
    /// The task violates a placement rule.
    Rules,
}

impl Mandate {
    pub(super) fn grace(self, service: &Service) -> Duration {
        let default = if self == Self::Auto { AUTO_AFTER } else { SOON_AFTER };
        service.spec.rebalance_after_ms.map_or(default, Duration::from_millis)
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Finding {
    /// No task would be better off elsewhere, or none may move.
    Level,
    /// There will be a move after this time, if nothing changes.
    Later(Duration),
    Now(Relief),
}

pub(super) fn find(
    cluster: &Cluster,
    state: &State,
    service: &Service,
    mandate: Mandate,
    now: Timestamp,
) -> Finding {
    let relations = state.relations(service);
    if (mandate == Mandate::Rules && !relations.iter().any(Relation::is_rule))
        || service.pending_delete
        || service.spec.why_immovable().is_some()
        || is_updating(service)
        || Groups::new(state).of_service(service.id).is_some()
    {
        return Finding::Level;
    }
    let mut tasks = movable(state, service).peekable();
    let Some(&first) = tasks.peek() else { return Finding::Level };
    let request = TaskRequest { node_id: None, relations, ..TaskRequest::from(first) };
    let sources: BTreeSet<_> = tasks.filter_map(|task| task.node_id).collect();
    let levelling = Levelling {
        request: &request,
        sources: &sources,
        followers: &state.relations_to(service, AffinityKind::Near),
        for_rules_only: mandate == Mandate::Rules,
    };
    // Measure a node's stability by the age of its record. The record changes when the node
    // returns, is activated or gets other labels, but never on a heartbeat.
    let grace = mandate.grace(service);
    let left = |node: &Node| grace.saturating_sub(now.since(node.meta.updated_at));
    // Most services are balanced, and capacity is computed only for the others.
    let has_space = |node: &Node| capacity::fits(state, service.id, node.id);
    let best = best_move(cluster, levelling, now, |_| true)
        .and_then(|_| best_move(cluster, levelling, now, has_space));
    let Some(best) = best else { return Finding::Level };
    let wait = state.node(best.to).map(|node| left(node)).unwrap_or_default();
    if wait.is_zero() {
        return Finding::Now(best);
    }
    // A node that keeps changing must not block the other moves, or the completion of a request.
    let is_overdue = service.rebalance.requested_at.is_some_and(|at| now.since(at) > grace * 2);
    match best_move(cluster, levelling, now, |node| left(node).is_zero() && has_space(node)) {
        Some(other) => Finding::Now(other),
        None if is_overdue => Finding::Level,
        None => Finding::Later(wait),
    }
}

/// Returns the tasks that may be moved: those that are serving, run the current spec, are alone in
/// their slots, and would lose no data.
pub(super) fn movable<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = &'a Task> {
    let is_alone =
        move |task: &Task| state.tasks_beside(task).all(|other| other.desired > TaskState::Running);
    let has_data = move |task: &Task| {
        task.status.container.as_ref().is_some_and(|container| container.has_volumes)
            || task.node_id.is_some_and(|id| has_written_copy(state, &task.spec, id))
    };
    let tasks =
        state.tasks_by_service(service.id).map(|task| &**task).filter(move |it| !has_data(it));
    tasks.filter(move |it| in_rotation(state, it) && is_current(state, service, it) && is_alone(it))
}

/// Returns the failed move that delays the next one. A user's request overrides it.
pub(crate) fn recent_failure(service: &Service, now: Timestamp) -> Option<&FailedMove> {
    service.rebalance.failure.as_ref().filter(|failure| now.since(failure.at) < RETRY_AFTER)
}

/// Returns how much longer a failed move delays the next move.
pub(super) fn back_off(service: &Service, now: Timestamp) -> Option<Duration> {
    recent_failure(service, now)
        .map(|failed_move| RETRY_AFTER.saturating_sub(now.since(failed_move.at)))
}
