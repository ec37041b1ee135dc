//! Applies the disruption budget of a [replica group](crate::data::replica_group) to the planner's
//! decisions. The planner calls [`holds`] before every planned stop of a task.

use super::inputs::{Inputs, is_live, is_serving};
use super::progress::{IN_FLIGHT, Progress, Stage, Step};
use super::slot::CRASH_RECENT;
use super::version::is_current;
use crate::Pass;
use crate::data::replica_group::{Absence, Unavailable};
use shoal_model::service::history::Rollout;
use shoal_model::service::{UpdateState, UpdateStatus};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::volume::DataSource;
use shoal_model::{Service, Task, TaskId, TaskState, Timestamp};
use std::time::Duration;

/// The task that the action stops, if it stops one.
pub fn stopped_task(action: &StoreAction) -> Option<TaskId> {
    match action {
        StoreAction::SetDesired { task_id, desired } if *desired > TaskState::Running => {
            Some(*task_id)
        }
        StoreAction::Update(Object::Task(task)) if task.desired > TaskState::Running => {
            Some(task.id)
        }
        _ => None,
    }
}

/// Whether the task must keep running for now, because another member of its group is unavailable.
pub(super) fn holds(inputs: &Inputs<'_>, task: &Task, pass: &mut Pass) -> bool {
    // A new leader does not know yet which nodes are down. Some may have failed together with the
    // previous leader.
    let blind_time = inputs.proofs().blind_time();
    let left = inputs.steady_for.map_or(Duration::ZERO, |led| blind_time.saturating_sub(led));
    if !left.is_zero() && uses_budget(inputs, task) && inputs.service.rollout().parallelism > 0 {
        pass.wake_after(left);
        return true;
    }
    blocker(inputs, task, pass).is_some()
}

/// Whether the task is a group member that may stop only while the other members are available.
fn uses_budget(inputs: &Inputs<'_>, task: &Task) -> bool {
    let has_passed = |other| inputs.proofs().has_passed(other);
    inputs.members.is_some()
        && task.status.state == TaskState::Running
        && !inputs.is_on_down_node(task)
        && !inputs.state.tasks_beside(task).any(has_passed)
        && !is_exempt(inputs, task)
        && !is_broken(inputs, task)
}

fn blocker<'a>(inputs: &Inputs<'a>, task: &Task, pass: &mut Pass) -> Option<Unavailable<'a>> {
    let members = inputs.members.as_ref().filter(|_| uses_budget(inputs, task))?;
    members.next_change().into_iter().for_each(|left| pass.wake_after(left));
    members.blocker(task, |other| {
        inputs.stopping.contains(&other.id)
            || pass.actions.iter().any(|action| stopped_task(action) == Some(other.id))
    })
}

/// Whether the task may stop without waiting for its group. That is the case for a restore, reset
/// or failover of its volume, and for a drain with the timeout 0.
fn is_exempt(inputs: &Inputs<'_>, task: &Task) -> bool {
    let state = inputs.state;
    let drain = task.node_id.and_then(|id| state.node(id)?.drain());
    drain.is_some_and(|drain| drain.timeout.is_zero())
        || state.volumes_of(task).any(|volume| {
            let source = volume.status.operation.as_ref().map(|operation| &operation.source);
            volume.is_closed() && source.is_some_and(|source| *source != DataSource::Holder)
        })
}

/// Whether the task is a member that was already not serving when the operation that replaces it
/// was requested. Such a task is replaced without waiting for its turn, because it may not recover
/// until its peers have the same fix.
///
/// A member that stops serving later doesn't count: it may only be electing a leader, because the
/// operation has stopped another member.
pub(super) fn is_broken(inputs: &Inputs<'_>, task: &Task) -> bool {
    if inputs.members.is_none() || is_serving(task) || inputs.is_on_down_node(task) {
        return false;
    }
    let since = asked_at(inputs, task);
    let mut crashes = task.status.exits.iter().filter(|exit| exit.is_crash());
    task.meta.updated_at <= since
        || (task.meta.created_at <= since && !inputs.proofs().has_served(task))
        || crashes.any(|exit| exit.at <= since && since.since(exit.at) < CRASH_RECENT)
        || task.status.only_crashes()
}

/// Returns the time of the latest request that needs the task to stop: an update, a drain or a
/// volume operation.
fn asked_at(inputs: &Inputs<'_>, task: &Task) -> Timestamp {
    let Inputs { state, service, .. } = *inputs;
    let update = service.unfinished_update().filter(|_| !is_current(state, service, task));
    let drain = task.node_id.and_then(|id| state.node(id)?.drain());
    let moves = state.volumes_of(task).filter_map(|volume| volume.status.operation.as_ref());
    // An update's start time is reset when it resumes, but a resumed update brings no new fix.
    let changed_at = service.history.changed_at.unwrap_or(service.meta.created_at);
    (update.map(|it| it.started_at.min(changed_at)).into_iter())
        .chain(drain.map(|it| it.began_at))
        .chain(moves.map(|it| it.started_at))
        .max()
        .unwrap_or_default()
}

/// Whether all old tasks of the slot are [broken](is_broken).
pub(super) fn is_slot_broken(inputs: &Inputs<'_>, step: &Step<'_>) -> bool {
    step.old.iter().all(|old| is_broken(inputs, old) && old.status.refusals.is_empty())
}

/// What a replica group's update is waiting for while none of its slots is being replaced.
pub(super) enum UpdateWait<'a> {
    /// The update continues now, or as soon as a member that was just replaced is available.
    Turn,
    /// A member is missing for another reason.
    Member(Unavailable<'a>),
}

/// Returns what the update is waiting for. `None` if its progress does not depend on its replica
/// group.
pub(super) fn update_wait<'a>(
    inputs: &Inputs<'a>,
    progress: &Progress<'a>,
    pass: &mut Pass,
) -> Option<UpdateWait<'a>> {
    let any = |stages: &[Stage]| progress.at(stages).next().is_some();
    if inputs.members.is_none() || any(&IN_FLIGHT) {
        return None;
    }
    let waiting =
        progress.at(&[Stage::Outdated, Stage::Preparing, Stage::Prepared, Stage::Cramped]);
    // Skip slots without a running old task, such as the unavailable member's own slot: they have
    // nothing to stop.
    let is_running = |old: &&Task| old.status.state == TaskState::Running;
    let waiting = waiting.filter(|step| step.old.iter().any(is_running));
    let blockers = waiting.map(|step| step.old.iter().find_map(|old| blocker(inputs, old, pass)));
    match blockers.collect::<Option<Vec<_>>>().and_then(|all| all.first().copied()) {
        Some(member) if is_being_replaced(inputs, member) => Some(UpdateWait::Turn),
        Some(member) => Some(UpdateWait::Member(member)),
        None => (any(&[Stage::Prepared, Stage::Cramped])
            || (any(&[Stage::Outdated]) && !any(&[Stage::Preparing, Stage::Blocked])))
        .then_some(UpdateWait::Turn),
    }
}

/// Whether the unavailable member is about to become available, or is in an update of its own whose
/// deadline limits the wait.
fn is_being_replaced(inputs: &Inputs<'_>, member: Unavailable<'_>) -> bool {
    let Unavailable { service, slot, absence } = member;
    let tasks = inputs.state.tasks_by_service(service.id);
    let mut live =
        tasks.filter(|it| it.slot == slot && is_live(it) && !inputs.stopping.contains(&it.id));
    matches!(absence, Absence::Unproven(_) | Absence::Unreported(_))
        || (service.id != inputs.service.id
            && service.unfinished_update().is_some_and(|it| it.state.is_moving())
            && live.all(|task| is_current(inputs.state, service, task)))
}

/// Returns another service in the group whose update has failed since this service's update began.
/// The same release would probably fail here too.
pub(super) fn failed_peer<'a>(inputs: &Inputs<'a>, own: &UpdateStatus) -> Option<&'a Service> {
    let has_failed = |peer: &Service| {
        let Some(status) = &peer.update_status else { return false };
        let has_gone_back = status.state.is_rollback()
            && peer.history.earlier.last().is_some_and(|left| left.rollout == Rollout::Failed);
        let has_paused =
            status.state == UpdateState::Paused && !status.held && !status.awaits_start;
        (has_paused && peer.meta.updated_at > own.started_at)
            || (has_gone_back && status.started_at > own.started_at)
    };
    let is_limited = inputs.service.rollout().parallelism > 0 && !own.state.is_rollback();
    let mut services = inputs.members.as_ref().filter(|_| is_limited)?.group.services.iter();
    services.find(|peer| peer.id != inputs.service.id && has_failed(peer)).copied()
}
