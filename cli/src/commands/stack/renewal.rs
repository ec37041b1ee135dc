//! When a service gets new tasks although its spec in the files is the same.

use super::objects::id_of;
use super::support::Support;
use crate::client::Client;
use crate::commands::converge::{self, Goal, Progress};
use crate::commands::tasks::{self, TaskWithHistory};
use crate::error::Result;
use crate::json::number;
use serde_json::Value;
use std::collections::HashMap;

/// Makes `spec` the successor of the service `present`. Returns whether that forces new tasks: because it `follows`
/// a dependency, has an old version of a secret, or is a job that has failed.
pub(super) async fn succeed(
    client: &Client,
    support: &Support<'_>,
    spec: &mut Value,
    present: &Value,
    follows: bool,
) -> Result<bool> {
    let is_stale = support.link(spec, Some(present));
    let renews = is_stale || follows || has_failed_as_job(client, present).await?;
    let before = number(&present["Spec"]["TaskTemplate"]["ForceUpdate"]);
    spec["TaskTemplate"]["ForceUpdate"] = (before + i64::from(renews)).into();
    Ok(renews)
}

pub(super) fn progress_of(service: &Value, tasks: &[TaskWithHistory]) -> Result<Progress> {
    let service = serde_json::from_value(service.clone()).map_err(crate::client::protocol)?;
    Ok(converge::progress_of(service, tasks, Goal::NewSpec))
}

async fn has_failed_as_job(client: &Client, service: &Value) -> Result<bool> {
    if service["JobStatus"].is_null() {
        return Ok(false);
    }
    let filter = HashMap::from([("service".to_owned(), vec![id_of(service).to_owned()])]);
    Ok(progress_of(service, &tasks::fetch(client, &filter).await?)?.job_failure.is_some())
}
