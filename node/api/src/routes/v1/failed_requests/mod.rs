//! Lists the failed and very slow requests from all nodes' proxies, with the reason for each.
//!
//! * `sight` decides which services' requests and paths the caller may see.
//! * `fates` finds in the events what happened to the task of a request.
//! * `reason` puts that into words, together with what the proxy saw.
//! * `groups` writes the answer.
//!
//! Those four modules do no I/O. This module queries the leader and the nodes.

mod fates;
mod groups;
mod reason;
mod sight;
#[cfg(test)]
mod tests;

use super::peers;
use super::resources::known_nodes;
use crate::caller::Permission::ReadSensitive;
use crate::cluster;
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use crate::time::{now, parse_time};
use fates::Fates;
use futures_util::stream::{self, StreamExt as _};
use shoal_history::events::Frame;
use shoal_model::route::RouteKey;
use shoal_model::route::failed_requests::{
    ANSWER_RECORDS_MAX, FailedRequest, PATH_BYTES_MAX, ReadFailedRequests, RequestId, thin,
};
use shoal_model::{Node, Service};
use shoal_wire::v1::failed_requests::{FAILED_REQUESTS, FailedRequests, RequestsQuery};
use sight::Sight;
use std::collections::BTreeMap;
use std::time::Duration;

const EXAMPLES_DEFAULT: usize = 5;
/// The timeout for a node's events. Without the events, a reason contains only what the proxy
/// observed.
const EVENTS_WAIT_MAX: Duration = Duration::from_secs(15);
/// The maximum number of task events that are read. This is more than a node's journal files can
/// hold.
const EVENTS_MAX: usize = 150_000;

pub(super) fn routes() -> Vec<Route> {
    vec![v1(&FAILED_REQUESTS, ReadSensitive.viewer(), list)]
}

/// Lists the failed requests. Every node is queried, because any of them may have been an ingress
/// node during the past week.
async fn list(api: Api, call: V1<RequestsQuery>) -> ApiResult<FailedRequests> {
    let query = call.query;
    let question = read_query(&query)?;
    let nodes = known_nodes(&api)?;
    let is_all = query.service.is_none() && query.stack.is_none();
    let sight = Sight::new(&api.caller.access, &services(&api, &query).await?, is_all);
    let question = sight.confine(question)?;
    let (mut records, mut ingress, mut silent_nodes) = (Vec::new(), BTreeMap::new(), Vec::new());
    let mut answering = Vec::new();
    for (node, answer) in api.nodes().ask_all(&nodes, &question).await {
        match answer {
            Ok(answer) => {
                ingress.extend(answer.iter().map(|record| (record.id, node.display_name())));
                records.extend(answer.into_iter().map(|record| sight.visible(record)));
                answering.push(node);
            }
            Err(err) => silent_nodes.push(peers::silent(Some(node.id), node.display_name(), &err)),
        }
    }
    // Filter again, because a record whose path was just redacted must not match a path filter.
    records.retain(|record| question.wants(record));
    let records = thin(records, ANSWER_RECORDS_MAX);
    let fates = read_fates(&api, &answering, &records).await?;
    let examples = query.examples.unwrap_or(EXAMPLES_DEFAULT);
    let report = groups::Report { sight: &sight, fates: &fates, ingress: &ingress, examples };
    Ok(FailedRequests { silent_nodes, ..report.write(&records) })
}

fn read_query(query: &RequestsQuery) -> ApiResult<ReadFailedRequests> {
    let since = parse_time("since", query.since.as_deref().unwrap_or_default(), now())?;
    let until = parse_time("until", query.until.as_deref().unwrap_or_default(), now())?;
    if until.is_some() && since > until {
        return Err(ApiError::field("since", "it is after `until`"));
    }
    if query.examples == Some(0) {
        return Err(ApiError::field("examples", "expected at least 1"));
    }
    let is_path = |it: &str| it.starts_with('/') && it.len() <= PATH_BYTES_MAX && !it.contains('?');
    if !query.path.as_deref().is_none_or(is_path) {
        let reason = format!(
            "expected a path such as `/order`, of at most {PATH_BYTES_MAX} bytes and without a query"
        );
        return Err(ApiError::field("path", reason));
    }
    let route = query.route.as_deref().map(str::parse::<RouteKey>).transpose();
    let id = query.id.as_deref().map(|id| id.trim().parse::<RequestId>()).transpose();
    Ok(ReadFailedRequests {
        since,
        until,
        route: route.map_err(|err| ApiError::field("route", err))?.map(|key| key.to_string()),
        path: query.path.clone(),
        statuses: query.status.map(|status| (status, status)),
        id: id.map_err(|err| ApiError::field("id", err))?,
        ..ReadFailedRequests::default()
    })
}

/// Returns the services that the query selects. The leader omits those that the caller may not see.
async fn services(api: &Api, query: &RequestsQuery) -> ApiResult<Vec<Service>> {
    let views = match &query.service {
        Some(name) => vec![cluster::service(api, name).await?],
        None => cluster::services(api).await?,
    };
    let mut services = Vec::from_iter(views.into_iter().map(|view| view.service));
    if let Some(name) = &query.stack {
        services.retain(|service| service.stack() == Some(name.as_str()));
        if services.is_empty() {
            return Err(ApiError::not_found(format!("nothing found in stack: {name}")));
        }
    }
    Ok(services)
}

/// Reads the task and node events that explain `records`. Every manager is queried, because a
/// manager has no events for the time during which it was down.
async fn read_fates(api: &Api, nodes: &[&Node], records: &[FailedRequest]) -> ApiResult<Fates> {
    let mut fates = Fates::new(records);
    let Some(query) = fates::query(records) else { return Ok(fates) };
    for task in cluster::tasks(api, None, None).await? {
        fates.add_task(&task);
    }
    let mut answers = Vec::new();
    for node in nodes {
        let (id, is_manager) = (node.id, node.manager.is_some());
        if is_manager || records.iter().any(|record| record.node_id == Some(id)) {
            let frames = shoal_queries::events(api.nodes(), Some(id), query.clone());
            let frames = peers::within(frames, EVENTS_WAIT_MAX, Duration::ZERO).take(EVENTS_MAX);
            answers.push(frames.map(move |frame| (id, is_manager, frame)).boxed());
        }
    }
    let mut frames = stream::select_all(answers);
    while let Some((id, is_manager, frame)) = frames.next().await {
        if let Ok(Frame::Record(record)) = frame {
            fates.add_event(&record.event, id, is_manager);
        }
    }
    Ok(fates)
}
