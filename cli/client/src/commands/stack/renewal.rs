//! When a service gets new tasks although its spec in the files is the same.

use super::objects::id_of;
use super::support::Support;
use crate::client::Client;
use crate::commands::converge::{self, Goal, Progress};
use crate::commands::tasks;
use crate::compose::Service;
use crate::error::Result;
use crate::json::{number, text};
use serde_json::Value;
use shoal_wire::docker::task::{Task, TaskState};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Begins a label of a service that others follow with `restart: true`. The follower's id ends it. The value is the
/// follower's `ForceUpdate` when this service was last renewed: the restart is owed until that has grown.
const LABEL_RESTART: &str = "shoal.restart.";

/// Why a service gets new tasks, apart from changes in the files.
#[derive(Clone, Copy)]
pub(super) struct Renewal {
    /// Its `ForceUpdate` was raised: it follows a dependency, or is a job that has failed.
    pub(super) is_forced: bool,
    /// It has an old version of a secret or config, so the update must ask for the newest.
    pub(super) newest_secrets: bool,
}

impl Renewal {
    pub(super) fn replaces_tasks(self) -> bool {
        self.is_forced || self.newest_secrets
    }
}

/// Makes `spec` the successor of the service `present`. `follows`: a dependency with `restart: true` was renewed.
pub(super) async fn succeed(
    client: &Client,
    support: &Support<'_>,
    spec: &mut Value,
    present: &Value,
    follows: bool,
) -> Result<Renewal> {
    // New tasks for a job mean that it does its work again. New data is no reason for that: its next run gets the
    // newest anyway. A job with a schedule is never run by a deployment.
    let newest_secrets = support.link(spec, Some(present)) && present["JobStatus"].is_null();
    let is_scheduled = present["Spec"]["Labels"]["shoal.schedule"].is_string();
    let is_forced = !is_scheduled && (follows || has_failed_as_job(client, present).await?);
    spec["TaskTemplate"]["ForceUpdate"] = (forced(present) + i64::from(is_forced)).into();
    Ok(Renewal { is_forced, newest_secrets })
}

/// Gives the specs their labels [`LABEL_RESTART`]: new ones to the services that will be `renewed`, so that one write
/// makes the new tasks and records the restarts that they call for. The others keep theirs.
pub(super) fn note_restarts(
    services: &mut [Service],
    present: &BTreeMap<String, Value>,
    renewed: &BTreeSet<String>,
) {
    let mut notes = Vec::new();
    for service in &*services {
        let Some(follower) = present.get(&service.name) else { continue };
        for link in service.dependencies.iter().filter(|it| it.restart) {
            let count = match renewed.contains(&link.service) {
                true => Some(forced(follower)),
                false => noted(present, &link.service, follower),
            };
            notes.extend(count.map(|count| (link.service.clone(), label_for(follower), count)));
        }
    }
    for (name, label, count) in notes {
        if let Some(service) = services.iter_mut().find(|it| it.name == name) {
            service.spec["Labels"][label] = count.to_string().into();
        }
    }
}

/// Whether a deployment has renewed a service that this one follows, but not this one.
pub(super) fn owes_restart(service: &Service, present: &BTreeMap<String, Value>) -> bool {
    let Some(follower) = present.get(&service.name) else { return false };
    let mut links = service.dependencies.iter().filter(|it| it.restart);
    links.any(|link| noted(present, &link.service, follower) >= Some(forced(follower)))
}

fn noted(present: &BTreeMap<String, Value>, name: &str, follower: &Value) -> Option<i64> {
    text(&present.get(name)?["Spec"]["Labels"][label_for(follower)]).parse().ok()
}

fn label_for(follower: &Value) -> String {
    format!("{LABEL_RESTART}{}", id_of(follower))
}

fn forced(service: &Value) -> i64 {
    number(&service["Spec"]["TaskTemplate"]["ForceUpdate"])
}

pub(super) fn progress_of(service: &Value, tasks: &[Task]) -> Result<Progress> {
    let object = serde_json::from_value(service.clone()).map_err(crate::client::protocol)?;
    let mut progress = converge::progress_of(object, tasks, Goal::NewSpec);
    if !progress.done && service["JobStatus"].is_null() && !is_updating(service) {
        settle(&mut progress, &service["Spec"]["TaskTemplate"]["RestartPolicy"], tasks);
    }
    Ok(progress)
}

pub(super) fn is_updating(service: &Value) -> bool {
    matches!(text(&service["UpdateStatus"]["State"]), "updating" | "rollback_started")
}

/// A service is done, as a job is, once its tasks that don't run have ended and get no successors.
fn settle(progress: &mut Progress, policy: &Value, tasks: &[Task]) {
    let condition = text(&policy["Condition"]);
    // The managers stop wanting a task as soon as they decide to replace it.
    let may_give_up = condition == "none" || number(&policy["MaxAttempts"]) > 0;
    let (mut settled, mut errors) = (0, Vec::new());
    for found in tasks.iter().filter(|it| it.desired_state == TaskState::Running) {
        let status = &found.status;
        match status.state {
            TaskState::Running => {}
            TaskState::Complete if may_give_up || condition == "on-failure" => {}
            TaskState::Failed | TaskState::Rejected if may_give_up => {
                errors.push(&status.err);
            }
            _ => return,
        }
        settled += 1;
    }
    if settled == progress.desired {
        progress.done = true;
        progress.job_failure =
            errors.first().map(|why| format!("{} of {settled} tasks failed: {why}", errors.len()));
    }
}

async fn has_failed_as_job(client: &Client, service: &Value) -> Result<bool> {
    if service["JobStatus"].is_null() {
        return Ok(false);
    }
    let filter = HashMap::from([("service".to_owned(), vec![id_of(service).to_owned()])]);
    Ok(progress_of(service, &tasks::fetch(client, &filter).await?)?.job_failure.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_service_is_done_when_its_tasks_have_ended_for_good() {
        for (condition, state, done, failure) in [
            ("on-failure", "complete", true, None),
            ("on-failure", "failed", false, None),
            ("any", "complete", false, None),
            ("none", "starting", false, None),
            ("none", "failed", true, Some("1 of 1 tasks failed: why")),
        ] {
            let service = json!({ "Spec": {
                "Mode": { "Replicated": { "Replicas": 1 } },
                "TaskTemplate": { "RestartPolicy": { "Condition": condition } },
            } });
            let task =
                json!({ "DesiredState": "running", "Status": { "State": state, "Err": "why" } });
            let progress = progress_of(&service, &[serde_json::from_value(task).unwrap()]).unwrap();
            assert_eq!((progress.done, progress.job_failure.as_deref()), (done, failure));
        }
    }
}
