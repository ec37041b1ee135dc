//! Reports which version each service runs after a deployment that did not complete normally.

use crate::orchestrator::Proofs;
use crate::orchestrator::rollback;
use crate::task::serves;
use crate::validate::implied_job::is_one_off;
use shoal_model::cluster::level;
use shoal_model::control::{Running, VersionStatus};
use shoal_model::service::UpdateState;
use shoal_model::stack::{DeploymentState, Fate, Member, Role, Stack, Stage, StayReason};
use shoal_model::task::proof::Proof;
use shoal_model::{Service, ServiceMode, TaskState, Timestamp};
use shoal_store::State;

/// Returns what a member is running now. Returns `None` unless the deployment has failed, is being
/// rolled back, or has a canary.
pub(super) fn of(
    state: &State,
    stack: &Stack,
    member: &Member,
    now: Timestamp,
) -> Option<VersionStatus> {
    let is_wanted = stack.current.state == DeploymentState::Failed
        || stack.current.is_rolled_back
        || stack.undecided_canary().is_some();
    // Below feature level `V0_2` the store does not keep what a deployment has changed.
    if !is_wanted || state.feature_level() < level::V0_2 {
        return None;
    }
    let (runs, note) = match state.service_by_name(&member.name) {
        Some(service) if is_down(state, member, service, now) => {
            (Running::Nothing, "it is down: its new tasks fail, and no old one is left".to_owned())
        }
        Some(service) if is_held_back(state, service) => {
            (Running::Previous, "its update has paused for its replica group".to_owned())
        }
        Some(service) => of_service(stack, member, service),
        None if member.id.is_some() => (Running::Nothing, "removed".to_owned()),
        None => (Running::Nothing, "not created".to_owned()),
    };
    let service = state.service_by_name(&member.name).filter(|_| runs == Running::Previous);
    let note = match service.and_then(|service| rollback::outdated_secret(state, service)) {
        Some(name) => format!("{note}, with the previous data of secret `{name}`"),
        None => note,
    };
    Some(VersionStatus { runs, note })
}

/// Whether an update or a rollback has failed after it had stopped all old tasks. A new task that
/// crashes seems to serve for a moment after each start, so it counts only once it has outlived the
/// monitor window.
fn is_down(state: &State, member: &Member, service: &Service, now: Timestamp) -> bool {
    let status = service.update_status.as_ref();
    let has_paused = status
        .is_some_and(|status| status.state.is_paused() && !status.held && !status.awaits_start);
    let proofs = Proofs { state, service, now: now.into() };
    let mut serving = state.tasks_by_service(service.id).filter(|task| serves(state, task));
    has_paused
        && matches!(member.stage, Stage::Failed(_))
        && service.spec.mode != (ServiceMode::Replicated { replicas: 0 })
        && !serving.any(|task| {
            task.spec_version < service.spec_version || proofs.of(task) == Proof::Window
        })
}

/// Whether the update of a service in a replica group paused before it tried the new version.
fn is_held_back(state: &State, service: &Service) -> bool {
    let tasks = || state.tasks_by_service(service.id);
    let mut new = tasks().filter(|task| task.spec_version >= service.spec_version);
    service.update_status.as_ref().is_some_and(|status| status.state == UpdateState::Paused)
        && state.replica_group(service).is_some()
        && tasks().any(|task| serves(state, task))
        && new.all(|task| {
            let status = &task.status;
            status.state <= TaskState::Ready
                || (status.state == TaskState::Shutdown && status.exits.is_empty())
        })
}

fn of_service(stack: &Stack, member: &Member, service: &Service) -> (Running, String) {
    let noted = |runs, note: &str| (runs, note.to_owned());
    let changed_by_hand = (Running::Other, StayReason::WasChanged.to_string());
    if let Some(canary) = service.canary() {
        return (
            Running::Both,
            format!("the new version gets {}% of the requests", canary.percent),
        );
    }
    let update = service.update_status.as_ref().map(|status| status.state);
    let Some(change) = member.change else {
        let is_untouched = member.earlier_specs == Some(service.history.replaced);
        return match member.stage {
            Stage::Waiting if member.role == Role::Deferred => {
                noted(Running::Previous, "until the promotion")
            }
            Stage::Waiting | Stage::Skipped(_) if is_untouched => {
                noted(Running::Previous, "not deployed")
            }
            Stage::Waiting | Stage::Skipped(_) => changed_by_hand,
            Stage::Released | Stage::Converged | Stage::Failed(_) => noted(Running::Unchanged, ""),
        };
    };
    if is_one_off(&service.spec) {
        let is_completed = member.stage == Stage::Converged
            || stack.deployment.completed_job.as_ref() == Some(&member.name);
        let note = match member.stage {
            Stage::Failed(_) => "failed",
            _ if is_completed => "completed; a rollback does not undo it",
            _ => "started, and left to finish",
        };
        return noted(Running::Job, note);
    }
    let is_as_released = change.version == service.history.replaced + 1;
    match (&member.fate, update) {
        (_, Some(UpdateState::RollbackStarted)) => {
            noted(Running::Both, "its rollback is in progress")
        }
        (_, Some(UpdateState::RollbackPaused)) => noted(Running::Both, "its rollback has paused"),
        (Some(Fate::Returns), _) => noted(Running::Previous, "rolled back"),
        // Match only automatic rollbacks. A rollback that a user requested has an author.
        (_, Some(UpdateState::RollbackCompleted))
            if !is_as_released && service.history.author.is_none() =>
        {
            noted(Running::Previous, "rolled back")
        }
        _ if !is_as_released => changed_by_hand,
        (Some(Fate::Stays(why)), Some(UpdateState::Paused)) => {
            (Running::Both, format!("its update has paused; {why}"))
        }
        (Some(Fate::Stays(why)), _) => (Running::New, why.to_string()),
        (None, Some(UpdateState::Paused)) => noted(Running::Both, "its update has paused"),
        (None, Some(UpdateState::Updating)) => noted(Running::Both, "its update is in progress"),
        (None, _) if matches!(member.stage, Stage::Failed(_)) => {
            noted(Running::New, "it has failed")
        }
        (None, _) => noted(Running::New, ""),
    }
}
