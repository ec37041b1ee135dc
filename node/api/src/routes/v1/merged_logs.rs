//! Returns the logs of a stack, a service or a task as structured lines, including the logs of
//! removed containers.

use super::peers::{self, Peer};
use crate::caller::Permission::ReadSensitive;
use crate::cluster;
use crate::edge::table::Route;
use crate::edge::v1::{query, v1_raw};
use crate::error::{ApiError, ApiResult};
use crate::routes::follow;
use crate::routes::log_lines::{Subject, TaskLine};
use crate::state::Api;
use crate::stream::v1_lines;
use crate::task_list::{Origin, Row};
use crate::time::{now, parse_time, rfc3339};
use axum::extract::{Path, State};
use futures_util::future;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use http::Uri;
use shoal_history::grep::Grep;
use shoal_history::merge::by_time;
use shoal_model::control::LogsRequest;
use shoal_model::{ServiceId, Task, TaskId, Timestamp};
use shoal_wire::v1::log::{
    LogLine, LogStream, LogsLine, LogsQuery, SERVICE_LOGS, STACK_LOGS, TASK_LOGS,
};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::mpsc;

/// The timeout for a node's next line. It is long because a search may scan a lot of output before
/// it finds a match.
const LINE_WAIT_MAX: Duration = Duration::from_secs(120);
/// The timeout for a node's next line from the logs of removed containers, when live lines are
/// queued behind it.
const REMOVED_LINE_WAIT_MAX: Duration = Duration::from_secs(10);
/// How much each received line extends `LINE_WAIT_MAX` and `REMOVED_LINE_WAIT_MAX`. Only lines from
/// a node that has one of the tasks extend the timeouts. Otherwise any worker could stall any log.
const WAIT_PER_LINE: Duration = Duration::from_millis(100);

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1_raw(&SERVICE_LOGS, ReadSensitive.viewer(), service_logs),
        v1_raw(&STACK_LOGS, ReadSensitive.viewer(), stack_logs),
        v1_raw(&TASK_LOGS, ReadSensitive.viewer(), task_logs),
    ]
}

/// The services and tasks whose log lines are requested.
struct Sources {
    /// The services' names.
    services: BTreeMap<ServiceId, String>,
    /// The services, or the one task, each with its present tasks.
    subjects: Vec<(Subject, Vec<Task>)>,
    /// Set if the only task is the synthetic task list row of a replaced container.
    origin: Option<Origin>,
    /// The stack that all the services and tasks belong to.
    stack: Option<String>,
}

async fn service_logs(State(api): State<Api>, Path(name): Path<String>, uri: Uri) -> ApiResult {
    let service = cluster::service(&api, &name).await?.service;
    of_services(&api, service.stack(), [(service.id, service.spec.name.clone())].into(), &uri).await
}

async fn stack_logs(State(api): State<Api>, Path(name): Path<String>, uri: Uri) -> ApiResult {
    let all = cluster::services(&api).await?.into_iter().map(|view| view.service);
    let own = all.filter(|service| service.stack() == Some(name.as_str()));
    let services: BTreeMap<_, _> = own.map(|it| (it.id, it.spec.name.clone())).collect();
    if services.is_empty() {
        return Err(ApiError::not_found(format!("nothing found in stack: {name}")));
    }
    of_services(&api, Some(&name), services, &uri).await
}

async fn of_services(
    api: &Api,
    stack: Option<&str>,
    services: BTreeMap<ServiceId, String>,
    uri: &Uri,
) -> ApiResult {
    let request = LogsRequest { removed_of: services.keys().copied().collect(), ..request(uri)? };
    let mut subjects = Vec::new();
    for &id in &request.removed_of {
        subjects.push((Subject::Service(id), cluster::tasks(api, Some(id), None).await?));
    }
    answer(
        api,
        Sources { services, subjects, origin: None, stack: stack.map(str::to_owned) },
        request,
    )
    .await
}

async fn task_logs(State(api): State<Api>, Path(name): Path<String>, uri: Uri) -> ApiResult {
    let mut request = request(&uri)?;
    let Row { task, origin } = cluster::task_row(&api, &name).await?;
    if task.node_id.is_none() {
        let text = format!("task {} has no node yet, so it has no log", task.name());
        return Err(ApiError::bad_request(text));
    }
    request.follow &= origin.is_none();
    request.container_id = origin.map(|origin| origin.container_id);
    let services = [(task.service_id, task.service_name.clone())].into();
    let stack = task.stack().map(str::to_owned);
    let subjects = vec![(Subject::Task(task.id), vec![task])];
    answer(&api, Sources { services, subjects, origin, stack }, request).await
}

fn request(uri: &Uri) -> ApiResult<LogsRequest> {
    let LogsQuery { since, until, tail, follow, grep, task } = query(uri)?;
    let since = parse_time("since", &since.unwrap_or_default(), now())?;
    let until = parse_time("until", &until.unwrap_or_default(), now())?;
    if follow && until.is_some() {
        let reason = "it can't be combined with follow: leave out one of them";
        return Err(ApiError::field("until", reason));
    }
    let grep = grep.filter(|pattern| !pattern.is_empty());
    grep.as_deref().map(Grep::new).transpose()?;
    let task_prefix = task.unwrap_or_default();
    if !task_prefix.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Err(ApiError::field("task", "expected the id of a task, or its beginning"));
    }
    Ok(LogsRequest {
        follow,
        stdout: true,
        stderr: true,
        since,
        until,
        tail,
        grep,
        task_prefix,
        ..LogsRequest::default()
    })
}

async fn answer(api: &Api, sources: Sources, request: LogsRequest) -> ApiResult {
    // The log option `env` copies variables into the attributes of each line, so only a caller who
    // may see the environment gets them.
    let shows_attributes = api.caller.sees_environment(sources.stack.as_deref());
    let mut peers = peers::all(api);
    let answers = peers.iter().filter_map(|peer| past(api, peer, &sources, &request));
    let time =
        |task_line: &TaskLine| task_line.line.as_ref().map_or(Timestamp(i64::MIN), |line| line.at);
    let past = by_time(answers.collect(), time);
    let prefix = request.task_prefix.clone();
    let is_wanted = move |it: &TaskLine| {
        future::ready(
            it.line.is_err() || prefix.is_empty() || it.task_id.to_string().starts_with(&prefix),
        )
    };
    let (Sources { services, subjects, .. }, mut followed) = (sources, Vec::new());
    if request.follow {
        let request = LogsRequest { removed_of: Vec::new(), ..request };
        for (subject, tasks) in subjects {
            followed.push(follow::lines(api, subject, request.clone(), tasks).boxed());
        }
    }
    let own = api.clone();
    let mut known = BTreeMap::new();
    let lines =
        past.chain(stream::select_all(followed)).filter(is_wanted).map(move |mut task_line| {
            if !shows_attributes && let Ok(line) = &mut task_line.line {
                line.attributes.clear();
            }
            let node = known.entry(task_line.node_id).or_insert_with(|| {
                if !peers.iter().any(|peer| peer.id == Some(task_line.node_id)) {
                    peers = peers::all(&own);
                }
                peers::name(&peers, task_line.node_id)
            });
            let service = services.get(&task_line.service_id).cloned().unwrap_or_default();
            write(task_line, service, node.clone())
        });
    Ok(v1_lines(api, lines.boxed()))
}

/// Returns the log lines that a node has now, oldest first. Tasks that will be followed are
/// omitted, because their follower reads their logs.
fn past(
    api: &Api,
    peer: &Peer,
    sources: &Sources,
    request: &LogsRequest,
) -> Option<BoxStream<'static, TaskLine>> {
    let node_id = peer.id?;
    let tasks = sources.subjects.iter().flat_map(|(_, tasks)| tasks);
    let tasks = tasks.filter(|task| task.id.to_string().starts_with(&request.task_prefix));
    // A task never moves, so if the request names one task, only its node is asked. It then does
    // not matter whether other nodes answer.
    let named = tasks.clone().find(|task| task.id.to_string() == request.task_prefix);
    if named.is_some_and(|task| task.node_id != Some(node_id)) {
        return None;
    }
    let here = tasks.filter(|task| task.node_id == Some(node_id) && !request.follow);
    // Maps the task id that the node knows to the service, slot and task id that the client knows.
    let shown: BTreeMap<TaskId, _> = here
        .map(|task| {
            (
                sources.origin.map_or(task.id, |row| row.task_id),
                (task.service_id, task.slot, task.id),
            )
        })
        .collect();
    if shown.is_empty() && (request.removed_of.is_empty() || request.tail == Some(0)) {
        return None;
    }
    let wait_max = if request.follow { REMOVED_LINE_WAIT_MAX } else { LINE_WAIT_MAX };
    let wait_per_line = if shown.is_empty() { Duration::ZERO } else { WAIT_PER_LINE };
    let task_ids = shown.keys().copied().collect();
    let asked = LogsRequest { task_ids, follow: false, ..request.clone() };
    let removed_of = request.removed_of.clone();
    // The logs are not followed, so no further tasks will be sent on this channel.
    let lines = shoal_queries::task_logs(api.nodes(), node_id, asked, mpsc::channel(1).1);
    let task_line = peers::within(lines, wait_max, wait_per_line).filter_map(move |line| {
        let source = match &line {
            Ok(line) => match line.removed_from {
                Some((id, slot)) => removed_of.contains(&id).then_some((id, slot, line.task_id)),
                None => shown.get(&line.task_id).copied(),
            },
            Err(_) => Some(Default::default()),
        };
        let task_line =
            |(service_id, slot, task_id)| TaskLine { node_id, service_id, slot, task_id, line };
        future::ready(source.map(task_line))
    });
    Some(task_line.boxed())
}

fn write(task_line: TaskLine, service: String, node: String) -> LogsLine {
    match task_line.line {
        Err(err) => LogsLine::Silent(peers::silent(Some(task_line.node_id), node, &err)),
        Ok(line) => LogsLine::Line(LogLine {
            time: rfc3339(line.at),
            service,
            task_id: task_line.task_id.to_string(),
            slot: task_line.slot,
            node_id: task_line.node_id.to_string(),
            node,
            stream: if line.stderr { LogStream::Stderr } else { LogStream::Stdout },
            text: String::from_utf8_lossy(&line.data).into_owned(),
            attributes: line.attributes,
        }),
    }
}
