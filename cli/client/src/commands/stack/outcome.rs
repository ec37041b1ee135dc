//! The closing output for a deployment that has failed or is paused at a canary: what is running,
//! and the command to run next.

use super::release;
use crate::commands::explain::harmless;
use shoal_wire::docker::service::Service;
use shoal_wire::v1::progress::{Phase, Progress};
use shoal_wire::v1::stack::{
    DeploymentState, RunningVersion, ServiceStatus, StackStatus, StackVersion, Stage,
};
use std::collections::BTreeMap;
use std::time::Duration;

/// The errors of a deployment that has failed, followed by the [`summary`]. `None` if nothing has
/// failed.
pub(super) fn of_failure(stack: &str, status: &StackStatus) -> Option<String> {
    let is_rolled_back = is_rolled_back(status);
    // A service that was only rolled back along with the others has no error of its own.
    let has_followed = |service: &ServiceStatus| {
        is_rolled_back
            && !is_unsettled(service)
            && status.rollback_cause.as_ref() != Some(&service.name)
            && matches!(runs(service), Some(RunningVersion::Previous | RunningVersion::Nothing))
    };
    let failed = status.services.iter().filter(|service| {
        matches!(service.stage, Stage::Failed | Stage::Skipped) && !has_followed(service)
    });
    let failed = failed.map(|service| format!("service {}: {}", service.name, service.status));
    let mut lines: Vec<_> = status.error.iter().cloned().chain(failed).collect();
    if lines.is_empty() && !is_rolled_back {
        return None;
    }
    lines.extend(summary(stack, status).lines().map(str::to_owned));
    Some(lines.join("\n"))
}

/// Describes how the deployment ended, what is running, and which command to run next. Empty if the
/// leader does not report the running versions.
pub(super) fn summary(stack: &str, status: &StackStatus) -> String {
    let rows = rows(status);
    let Some(current) = status.versions.last().filter(|_| !rows.is_empty()) else {
        return String::new();
    };
    let how = match &status.rollback_cause {
        Some(cause) => format!("was rolled back, because {cause} has failed"),
        None if current.rolled_back => "was aborted".to_owned(),
        None => "has failed, and was not rolled back".to_owned(),
    };
    let number = current.version;
    let next = next_steps(stack, status);
    let releases = releases(status, current);
    format!("{releases}Version {number} of stack {stack} {how}. What runs now:\n{rows}{next}")
}

/// Returns one line for this version's release, and one for the release of the last completed
/// version. Releases without a name are left out.
fn releases(status: &StackStatus, current: &StackVersion) -> String {
    let mut earlier = status.versions.iter().rev().skip(1);
    let good = earlier.find(|version| version.state == DeploymentState::Completed);
    let versions = [("This release", Some(current)), ("The last good release", good)];
    let lines = versions.into_iter().filter_map(|(what, version)| {
        let number = version?.version;
        let name = release::of_version(version?);
        (!name.is_empty()).then(|| format!("{what} is {}.\n", release::title(number, &name)))
    });
    lines.collect()
}

/// Describes what runs while a canary waits to be promoted or aborted, and the commands that do so.
pub(super) fn of_canary(stack: &str, status: &StackStatus, services: &[Service]) -> String {
    let tried =
        status.services.iter().filter(|service| runs(service) == Some(RunningVersion::Both));
    let names: Vec<_> = tried.map(|service| service.name.as_str()).collect();
    let canaries = services.iter().filter(|service| names.contains(&service.spec.name.as_str()));
    // Promoting the first canary promotes the others too, so the shortest wait applies.
    let next = match canaries.filter_map(|service| service.spec.shoal.promote_after_ms).min() {
        Some(wait_ms) => format!(
            "It is promoted automatically after {:?}, once it has had enough requests and is no \
             worse than the stable version. To decide sooner",
            Duration::from_millis(wait_ms)
        ),
        None => "Next".to_owned(),
    };
    format!(
        "The canary of stack {stack} is ready. What runs now:\n{}Compare the versions with `shoal svc ps {}`.\n\
         {next}: `shoal stack promote {stack}` or `shoal stack abort {stack}`.\n",
        rows(status),
        names.join(" ")
    )
}

/// Returns a version's state as `stack history` shows it.
pub(super) fn state_word(status: &StackStatus, version: &StackVersion) -> &'static str {
    match version.state {
        DeploymentState::Releasing if version.rolled_back => "rolling back",
        DeploymentState::Releasing if status.canary.is_some() => "canary",
        _ if version.rolled_back => "rolled back",
        state => state.as_str(),
    }
}

/// Formats the services, with one line for each group that runs the same version for the same
/// reason.
fn rows(status: &StackStatus) -> String {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for service in &status.services {
        if let Some(standing) = &service.standing {
            groups.entry((standing.runs, &standing.note)).or_default().push(service.name.as_str());
        }
    }
    let lines = groups.into_iter().map(|((runs, note), names)| {
        let version = match runs {
            RunningVersion::Unchanged => "unchanged",
            RunningVersion::Previous => "previous version",
            RunningVersion::New => "new version",
            RunningVersion::Both => "both versions",
            RunningVersion::Job => "job",
            RunningVersion::Other => "another version",
            RunningVersion::Nothing => "nothing",
        };
        let why = if note.is_empty() { String::new() } else { format!(" ({})", harmless(note)) };
        format!("  {version}: {}{why}\n", names.join(", "))
    });
    let pruned =
        (!status.pruned.is_empty()).then(|| format!("  removed: {}\n", status.pruned.join(", ")));
    lines.chain(pruned).collect()
}

fn next_steps(stack: &str, status: &StackStatus) -> String {
    // Prefer a failed service that started its new version, because only such a service has logs of
    // that version.
    let failed = status.services.iter().filter(|service| has_failed_tasks(service));
    let first_failed = failed.min_by_key(|it| runs(it) == Some(RunningVersion::Previous));
    let first_failed =
        first_failed.filter(|_| !is_rolled_back(status)).map(|service| &service.name);
    let mut text = match status.rollback_cause.as_ref().or(first_failed) {
        Some(name) => {
            format!("Next: find the cause with `shoal svc logs {name}`, and deploy again.\n")
        }
        None => "Next: deploy again.\n".to_owned(),
    };
    let ahead = status
        .services
        .iter()
        .filter(|service| runs(service) == Some(RunningVersion::New) || is_unsettled(service));
    let ahead: Vec<_> = ahead.collect();
    let mut earlier = status.versions.iter().rev().skip(1);
    let good = earlier.find(|version| version.state == DeploymentState::Completed);
    if let Some(good) = good.filter(|_| !ahead.is_empty()) {
        let prune = if ahead.iter().all(|service| service.existed) { "" } else { "--prune " };
        text += &format!(
            "Or go back to version {} with `shoal stack rollback {prune}{stack}`.\n",
            good.version
        );
    }
    text
}

/// Whether the service has failed because of its tasks. Their logs don't explain other failures,
/// such as a published port that another program uses.
fn has_failed_tasks(service: &ServiceStatus) -> bool {
    let is_faulty = |progress: &Progress| {
        progress.phase != Phase::Converged
            || progress.rolled_back.is_some()
            || progress.last_failure.as_ref().is_some_and(|failure| failure.recent)
    };
    service.stage == Stage::Failed && service.progress.as_ref().is_some_and(is_faulty)
}

/// Whether the service is left between two versions, or is down.
pub(super) fn is_unsettled(service: &ServiceStatus) -> bool {
    runs(service) == Some(RunningVersion::Both)
        || (runs(service) == Some(RunningVersion::Nothing) && service.stage == Stage::Failed)
}

fn is_rolled_back(status: &StackStatus) -> bool {
    status.versions.last().is_some_and(|version| version.rolled_back)
}

/// Returns the version that a service runs, if the leader reports it.
pub(super) fn runs(service: &ServiceStatus) -> Option<RunningVersion> {
    service.standing.as_ref().map(|standing| standing.runs)
}
