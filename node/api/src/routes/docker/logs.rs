//! The logs of tasks and services, from the nodes that run them.

use crate::caller::Permission::ReadSensitive;
use crate::cluster;
use crate::edge::table::{Route, get};
use crate::error::{ApiError, ApiResult};
use crate::request::Params;
use crate::routes::follow;
use crate::routes::log_lines::{LineFormat, Subject, attributes, failure_bytes, line_bytes};
use crate::state::Api;
use crate::stream::{output_type, streaming};
use crate::task_list::{Origin, Row};
use axum::extract::{Path, State};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use shoal_model::control::LogsRequest;
use shoal_model::{NodeId, ServiceId, Task, TaskId};
use std::collections::BTreeMap;
use tokio::sync::mpsc;

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/tasks/{id}/logs", ReadSensitive.viewer(), task_logs),
        get("/services/{id}/logs", ReadSensitive.viewer(), service_logs),
    ]
}

/// The service or task whose log is requested.
struct LogOwner {
    subject: Subject,
    stack: Option<String>,
    tty: bool,
}

async fn task_logs(State(api): State<Api>, Path(id): Path<String>, params: Params) -> ApiResult {
    let Row { task, origin } = cluster::task_row(&api, &id).await?;
    if task.node_id.is_none() {
        let name = task.name();
        return Err(ApiError::bad_request(format!(
            "task {name} has no node yet, so it has no log"
        )));
    }
    let stack = task.stack().map(str::to_owned);
    let source = LogOwner { subject: Subject::Task(task.id), stack, tty: task.spec.container.tty };
    logs(&api, source, vec![task], origin, &params).await
}

async fn service_logs(State(api): State<Api>, Path(id): Path<String>, params: Params) -> ApiResult {
    let service = cluster::service(&api, &id).await?.service;
    let tasks = cluster::tasks(&api, Some(service.id), None).await?;
    let tty = service.spec.task.container.tty || tasks.iter().any(|task| task.spec.container.tty);
    let stack = service.stack().map(str::to_owned);
    logs(&api, LogOwner { subject: Subject::Service(service.id), stack, tty }, tasks, None, &params)
        .await
}

/// Returns the logs of `tasks`. If `origin` is set, `tasks` has one entry: the synthetic task that
/// represents a replaced container in the task list.
async fn logs(
    api: &Api,
    source: LogOwner,
    tasks: Vec<Task>,
    origin: Option<Origin>,
    params: &Params,
) -> ApiResult {
    let LogOwner { subject, tty, .. } = source;
    let options = super::container_io::log_options(params)?;
    let format = LineFormat {
        tty,
        timestamps: params.flag("timestamps"),
        details: params.flag("details"),
        own_attributes: api.caller.sees_environment(source.stack.as_deref()),
    };
    let request = LogsRequest {
        task_ids: Vec::new(),
        follow: options.follow && origin.is_none(),
        stdout: options.stdout,
        stderr: options.stderr,
        since: options.since,
        until: options.until,
        tail: options.tail.map(|lines| lines as u64),
        container_id: origin.map(|origin| origin.container_id),
        ..LogsRequest::default()
    };
    if request.follow && request.until.is_some() {
        let reason = "it can't be combined with follow: leave out one of them";
        return Err(ApiError::field("until", reason));
    }
    if request.follow {
        let lines = follow::lines(api, subject, request, tasks)
            .map(move |task_line| task_line.bytes(format));
        return Ok(streaming(api, output_type(format.tty), lines));
    }
    let mut by_node: BTreeMap<NodeId, Vec<Task>> = BTreeMap::new();
    for task in tasks {
        if let Some(node_id) = task.node_id {
            by_node.entry(node_id).or_default().push(task);
        }
    }
    let streams = by_node
        .into_iter()
        .map(|(node_id, tasks)| node_logs(api, node_id, &tasks, origin, request.clone(), format));
    Ok(streaming(api, output_type(format.tty), stream::select_all(streams)))
}

/// Returns the log lines from one node. If the node is unreachable, returns a single line that
/// reports the failure.
fn node_logs(
    api: &Api,
    node_id: NodeId,
    tasks: &[Task],
    origin: Option<Origin>,
    mut request: LogsRequest,
    format: LineFormat,
) -> BoxStream<'static, Bytes> {
    // Maps the task id that the node knows to the service and task ids that the client knows.
    let shown: BTreeMap<TaskId, (ServiceId, TaskId)> = tasks
        .iter()
        .map(|task| (origin.map_or(task.id, |origin| origin.task_id), (task.service_id, task.id)))
        .collect();
    request.task_ids = shown.keys().copied().collect();
    let first = request.task_ids.first().copied().unwrap_or_default();
    // The logs are not followed, so no further tasks will be sent on this channel.
    let (_, further) = mpsc::channel(1);
    let lines = shoal_queries::task_logs(api.nodes(), node_id, request, further);
    let about = move |task_id: TaskId| {
        let (service_id, task_id) =
            shown.get(&task_id).copied().unwrap_or((ServiceId::MIN, task_id));
        attributes(node_id, service_id, task_id)
    };
    let bytes = lines.map(move |line| match line {
        Ok(line) => line_bytes(format, &about(line.task_id), &line),
        Err(err) => failure_bytes(format, &about(first), node_id, &err),
    });
    bytes.boxed()
}
