//! Tasks.

use crate::caller::Permission::Read;
use crate::cluster;
use crate::convert::task as convert;
use crate::edge::table::{Route, get};
use crate::error::{ApiError, ApiResult};
use crate::json::{self, Json};
use crate::request::{Filters, Params, labels_match, passes};
use crate::state::Api;
use crate::task_list::{self, Row};
use axum::extract::{Path, State};
use axum::response::IntoResponse;
use shoal_model::control::request::ListTasks;
use shoal_model::network::Network;
use shoal_model::{NetworkId, NodeId, ServiceId, Task, TaskState};
use shoal_wire::docker::task as wire;
use shoal_wire::v1::one_off::WITH_ONE_OFFS;
use std::collections::{BTreeMap, BTreeSet};

/// The values that the desired state filter accepts. Like Docker, it accepts every task state, even
/// those that are never a desired state. Docker's `accepted` corresponds to Shoal's `ready`.
const DESIRED_STATES: [&str; 14] = [
    "running",
    "shutdown",
    "accepted",
    "ready",
    "remove",
    "new",
    "pending",
    "assigned",
    "preparing",
    "starting",
    "complete",
    "failed",
    "rejected",
    "orphaned",
];

pub(super) fn routes() -> Vec<Route> {
    vec![get("/tasks", Read.viewer(), list), get("/tasks/{id}", Read.viewer(), inspect)]
}

async fn list(State(api): State<Api>, params: Params) -> ApiResult {
    let filters = params.filters(&[
        "id",
        "label",
        "name",
        "node",
        "service",
        "desired-state",
        "runtime",
        "_up-to-date",
    ])?;
    let wanted = filters.get("desired-state").into_iter().flatten();
    for value in wanted {
        if !DESIRED_STATES.contains(&value.to_ascii_lowercase().as_str()) {
            let text = format!("`{value}`: use {}", DESIRED_STATES.join(", "));
            return Err(ApiError::field("desired-state", text));
        }
    }
    let mut services = named_services(&api, &filters).await?;
    if filters.contains_key("label") {
        // As in Docker, a task is selected by the labels of its service. `docker stack ps` relies
        // on it.
        let all = cluster::services(&api).await?.into_iter().map(|view| view.service);
        let labelled =
            all.filter(|service| labels_match(&service.spec.labels, filters.get("label")));
        let is_named = |id: &ServiceId| services.as_ref().is_none_or(|named| named.contains(id));
        services = Some(labelled.map(|service| service.id).filter(is_named).collect());
    }
    let nodes = named_nodes(&api, &filters).await?;
    let only = |ids: &Option<BTreeSet<ServiceId>>| match ids {
        Some(ids) if ids.len() == 1 => ids.first().copied(),
        _ => None,
    };
    // One-off tasks are listed only on request, because Docker's client and proxies such as Traefik
    // would take them for replicas.
    let with_one_offs = params.flag(WITH_ONE_OFFS);
    let request = ListTasks { service_id: only(&services), node_id: None, with_one_offs };
    let tasks = cluster::ask(&api, request).await?;
    let networks = networks_of(&api, &tasks).await?;
    // Only the progress display of Docker's client sends this filter. That display counts the slots
    // and nodes of all rows, so rows for replaced containers are omitted.
    let has_history = !filters.contains_key("_up-to-date");
    let shown = tasks
        .into_iter()
        .filter(|task| services.as_ref().is_none_or(|ids| ids.contains(&task.service_id)))
        .filter(|task| {
            nodes.as_ref().is_none_or(|ids| task.node_id.is_some_and(|id| ids.contains(&id)))
        })
        .flat_map(task_list::rows)
        .filter(|row| (has_history || row.origin.is_none()) && matches(&row.task, &filters))
        .map(|row| written(&row, &networks));
    Ok(json::array(shown))
}

fn written(row: &Row, networks: &BTreeMap<NetworkId, Network>) -> wire::Task {
    let mut out = convert::write(&row.task, networks);
    if let Some(origin) = row.origin {
        out.shoal.task_id = origin.task_id.to_string();
    }
    out
}

/// Returns the cluster's networks, or an empty map if none of the tasks is attached to a network.
async fn networks_of(api: &Api, tasks: &[Task]) -> ApiResult<BTreeMap<NetworkId, Network>> {
    if tasks.iter().all(|task| task.endpoints.is_empty()) {
        return Ok(BTreeMap::new());
    }
    let networks = cluster::networks(api).await?.into_iter();
    Ok(networks.map(|view| (view.network.id, view.network)).collect())
}

/// The services that the filter names by id or name; `None` without the filter.
async fn named_services(api: &Api, filters: &Filters) -> ApiResult<Option<BTreeSet<ServiceId>>> {
    let Some(values) = filters.get("service").filter(|values| !values.is_empty()) else {
        return Ok(None);
    };
    let mut ids = BTreeSet::new();
    for value in values {
        ids.insert(cluster::service(api, value).await?.service.id);
    }
    Ok(Some(ids))
}

/// The ids of the nodes that the filter `node` names, or `None` without that filter.
async fn named_nodes(api: &Api, filters: &Filters) -> ApiResult<Option<BTreeSet<NodeId>>> {
    let Some(values) = filters.get("node").filter(|values| !values.is_empty()) else {
        return Ok(None);
    };
    let mut ids = BTreeSet::new();
    for value in values {
        ids.insert(cluster::node(api, value).await?.node.id);
    }
    Ok(Some(ids))
}

fn matches(task: &Task, filters: &Filters) -> bool {
    let id = task.id.to_string();
    let name = task.name();
    let desired = |value: &str| match value.to_ascii_lowercase().as_str() {
        "accepted" => task.desired == TaskState::Ready,
        state => convert::desired_state(task).as_str() == state,
    };
    passes(filters, "id", |value| id.starts_with(value))
        && passes(filters, "name", |value| name.starts_with(value))
        && passes(filters, "desired-state", desired)
        && passes(filters, "runtime", |value| value == "container")
}

async fn inspect(State(api): State<Api>, Path(id): Path<String>) -> ApiResult {
    let row = cluster::task_row(&api, &id).await?;
    let networks = networks_of(&api, std::slice::from_ref(&row.task)).await?;
    Ok(Json(written(&row, &networks)).into_response())
}
