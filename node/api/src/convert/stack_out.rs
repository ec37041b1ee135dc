//! Converts service progress and stack versions to their API form.

use super::variables::write_filling;
use crate::task_list::Origin;
use shoal_model::Service;
use shoal_model::control::{
    CanaryHealth, CanaryView, MemberView, Phase, Running, ServiceProgress, StackChange,
    StackSummary, StackView, TaskFailure, VersionProgress, VersionStatus,
};
use shoal_model::secret::{OnChange, SecretKind};
use shoal_model::stack::release::Release;
use shoal_model::stack::{Content, DeploymentState, Item, SecretData, StackVersion, Stage};
use shoal_model::storage::uploaded_mount::repository_of;
use shoal_wire::v1::progress;
use shoal_wire::v1::stack::{self as wire, ChangeAction};

pub(crate) fn progress(progress: ServiceProgress) -> progress::Progress {
    let summary = progress.to_string();
    let (phase, reason) = match progress.phase {
        Phase::Converging => (progress::Phase::Converging, String::new()),
        Phase::Settling => (progress::Phase::Settling, String::new()),
        Phase::Converged => (progress::Phase::Converged, String::new()),
        Phase::Paused(why) => (progress::Phase::Paused, why),
        Phase::Failed(why) => (progress::Phase::Failed, why),
    };
    progress::Progress {
        phase,
        reason,
        desired_tasks: progress.desired,
        ready_tasks: progress.ready,
        summary,
        rolled_back: progress.rolled_back,
        last_failure: progress.last_failure.map(failure),
        versions: progress.versions.into_iter().map(version_progress).collect(),
        canary_health: progress.canary_health.map(canary_health),
        warnings: progress.warnings,
        doubt: progress.doubt.map(|score| score.to_string()),
        generation: None,
        is_rollback: false,
    }
}

/// Converts one service's progress to its API form, and adds the update to which that progress
/// refers.
pub(crate) fn progress_of(service: &Service, own: ServiceProgress) -> progress::Progress {
    progress::Progress {
        // A scheduled job reports no generation, because its spec version increases with each run.
        generation: service.spec.schedule.is_none().then_some(service.spec_version),
        is_rollback: service.update_status.as_ref().is_some_and(|it| it.state.is_rollback()),
        ..progress(own)
    }
}

const fn canary_health(health: CanaryHealth) -> progress::CanaryHealth {
    match health {
        CanaryHealth::Unproven => progress::CanaryHealth::Unproven,
        CanaryHealth::Well => progress::CanaryHealth::Well,
        CanaryHealth::Failing => progress::CanaryHealth::Failing,
    }
}

fn version_progress(version: VersionProgress) -> progress::VersionProgress {
    progress::VersionProgress {
        version: version.number,
        canary: version.is_canary,
        image: version.image,
        percent: version.percent,
        desired_tasks: version.desired,
        ready_tasks: version.ready,
        requests: version.traffic.requests,
        errors: version.traffic.errors,
    }
}

fn failure(failure: TaskFailure) -> progress::TaskFailure {
    let TaskFailure { task_id, container_id, name, error, at, is_recent, tty } = failure;
    let row =
        container_id.map_or(task_id, |container_id| Origin { task_id, container_id }.row_id());
    let task_id = row.to_string();
    let at = at.rfc3339();
    progress::TaskFailure { task_id, name, error, at, recent: is_recent, tty }
}

pub(crate) fn status(view: StackView) -> wire::StackStatus {
    wire::StackStatus {
        versions: view.versions.into_iter().map(version).collect(),
        services: view.members.into_iter().map(service).collect(),
        pruned: view.pruned,
        without_images: view.without_images,
        error: view.error,
        rollback_cause: view.reversal.and_then(|reversal| reversal.cause),
        canary: view.canary.map(canary),
        expires_at: view.expiry.map(|expiry| expiry.at.rfc3339()),
        removing: view.is_removing || view.expiry.is_some_and(|expiry| expiry.is_removing),
    }
}

pub(crate) fn summary(stack: StackSummary) -> wire::StackSummary {
    wire::StackSummary {
        name: stack.name,
        current: version(stack.current),
        canary: stack.canary.map(canary),
        expires_at: stack.expiry.map(|expiry| expiry.at.rfc3339()),
        removing: stack.expiry.is_some_and(|expiry| expiry.is_removing),
    }
}

const fn canary(canary: CanaryView) -> wire::StackCanary {
    wire::StackCanary { percent: canary.percent, ready: canary.is_ready }
}

fn version(version: StackVersion) -> wire::StackVersion {
    wire::StackVersion {
        version: version.number,
        deployment_id: version.deployment_id.to_string(),
        created_at: version.created_at.rfc3339(),
        author: version.author.map(|author| author.to_string()),
        rolled_back: version.is_rolled_back,
        state: match version.state {
            DeploymentState::Preparing => wire::DeploymentState::Preparing,
            DeploymentState::Releasing => wire::DeploymentState::Releasing,
            DeploymentState::Completed => wire::DeploymentState::Completed,
            DeploymentState::Failed => wire::DeploymentState::Failed,
            DeploymentState::Superseded => wire::DeploymentState::Superseded,
        },
        restores: version.restores,
        failure: version.failure,
        release: release(version.release),
    }
}

fn release(Release { commit, branch, is_dirty, message, stamps }: Release) -> wire::Release {
    wire::Release { commit, branch, dirty: is_dirty, message, stamps }
}

fn service(view: MemberView) -> wire::ServiceStatus {
    wire::ServiceStatus {
        name: view.member.name,
        id: view.member.id.map(|id| id.to_string()),
        existed: view.member.earlier_specs.is_some(),
        stage: match view.member.stage {
            Stage::Waiting => wire::Stage::Waiting,
            Stage::Released => wire::Stage::Released,
            Stage::Converged => wire::Stage::Converged,
            Stage::Failed(_) => wire::Stage::Failed,
            Stage::Skipped(_) => wire::Stage::Skipped,
        },
        status: view.status,
        waits_for: view.waits_for,
        depends_on: view.depends_on,
        became_job: view.became_job,
        progress: view.progress.map(progress),
        standing: view.standing.map(standing),
    }
}

fn standing(standing: VersionStatus) -> wire::ServiceStanding {
    let runs = match standing.runs {
        Running::Unchanged => wire::RunningVersion::Unchanged,
        Running::Previous => wire::RunningVersion::Previous,
        Running::New => wire::RunningVersion::New,
        Running::Both => wire::RunningVersion::Both,
        Running::Job => wire::RunningVersion::Job,
        Running::Other => wire::RunningVersion::Other,
        Running::Nothing => wire::RunningVersion::Nothing,
    };
    wire::ServiceStanding { runs, note: standing.note }
}

pub(crate) fn change(change: StackChange) -> wire::ObjectChange {
    let (kind, name, action, on_change) = match change {
        StackChange::NewNetwork(name) => ("network", name, ChangeAction::Create, None),
        StackChange::NewSecret(kind, name) => (kind.as_str(), name, ChangeAction::Create, None),
        StackChange::NewLabels(kind, name) => (kind.as_str(), name, ChangeAction::NewLabels, None),
        StackChange::NewData(kind, name, on_change) => {
            (kind.as_str(), name, ChangeAction::NewVersion, Some(on_change))
        }
    };
    let (in_place, signal) = match on_change {
        None | Some(OnChange::Restart) => (false, None),
        Some(OnChange::Nothing) => (true, None),
        Some(OnChange::Signal(name)) => (true, Some(name)),
    };
    wire::ObjectChange { kind: kind.to_owned(), name, action, in_place, signal }
}

pub(crate) fn content(items: Vec<Item>) -> wire::StackContent {
    let mut all = wire::StackContent::default();
    for item in items {
        match item.content {
            Content::File(chunk) => all.file.push_str(&chunk.0),
            Content::Template(chunk) => all.template.push_str(&chunk.0),
            Content::Fillings(some) => {
                all.fillings.get_or_insert_default().extend(some.into_iter().map(write_filling));
            }
            Content::Service(it) => {
                let images = it.spec.task.container.images();
                all.project_files.extend(images.filter(|it| repository_of(it).is_some()).cloned());
                drop(all.images.insert(it.spec.name, it.spec.task.container.image))
            }
            Content::Secret(it) => {
                let revision = match it.data {
                    SecretData::Written { revision, .. } => Some(revision),
                    SecretData::New(_) | SecretData::Unknown => None,
                    SecretData::External => continue,
                };
                let is_config = it.spec.kind == SecretKind::Config;
                let versions = if is_config { &mut all.configs } else { &mut all.secrets };
                versions.insert(it.spec.name, revision);
            }
            Content::Network(_) | Content::Disabled(_) | Content::BuildLog(_) => {}
        }
    }
    // A rollback that kept the variables' current values creates a version that has only a
    // template. Use the template in place of the resolved file.
    if all.file.is_empty() {
        all.file.clone_from(&all.template);
    }
    all.project_files.sort();
    all.project_files.dedup();
    all
}
