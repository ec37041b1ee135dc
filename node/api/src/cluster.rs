//! Queries to the managers: access checks, paging, and finding an object by a user-supplied name.

use crate::error::{ApiError, ApiResult};
use crate::ops::LocalState;
use crate::state::Api;
use crate::task_list::{self, Row};
use futures_util::TryStreamExt;
use shoal_model::control::request::{
    GetCluster, GetNetwork, GetNode, GetService, GetTask, ListNetworks, ListNodes, ListSecrets,
    ListServices, ListTasks, ListVolumes,
};
use shoal_model::control::{
    ControlRequest, ControlResponse, NetworkView, NodeView, Request, Response, ServiceView,
};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::secret::SecretKind;
use shoal_model::{Cluster, NetworkId, NodeId, SecretId, ServiceId, Task, TaskId, Volume};
use std::fmt::Display;
use std::str::FromStr;

/// Refuses, in Docker's words, requests that only a manager can answer.
pub(crate) fn require_manager(api: &Api) -> ApiResult<()> {
    let local = api.cluster.local();
    if local.control_available {
        return Ok(());
    }
    let trouble = match (&local.state, &local.manager_trouble) {
        (LocalState::Error(reason), _) => {
            Some(format!("this node is not an active member of its cluster: {reason}"))
        }
        (_, Some(trouble)) => Some(format!("the manager of this node is not running: {trouble}")),
        _ => None,
    };
    if let Some(trouble) = trouble {
        return Err(ApiError::unavailable(trouble));
    }
    Err(ApiError::unavailable(match local.state {
        LocalState::Locked => {
            "Swarm is encrypted and needs to be unlocked before it can be used. Please use \"docker swarm unlock\" to \
             unlock it."
        }
        LocalState::Active | LocalState::Error(_) => {
            "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run \
             this command on a manager node or promote the current node to a manager."
        }
        LocalState::Pending => {
            "this node is still connecting to its cluster: try again in a moment, or see `shoal \
             info`"
        }
        LocalState::Inactive => {
            "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect this node \
             to swarm and try again."
        }
    }))
}

/// Sends a request to the managers and reads its whole response.
pub(crate) async fn ask<R: Request>(api: &Api, request: R) -> ApiResult<R::Response> {
    Ok(Response::from_frames(frames(api, request.into(), R::Response::IS_LIST).await?)?)
}

async fn frames(
    api: &Api,
    request: ControlRequest,
    is_list: bool,
) -> ApiResult<Vec<ControlResponse>> {
    require_manager(api)?;
    let mut frames = api.cluster.control(request).await?;
    if is_list {
        return Ok(frames.try_collect().await?);
    }
    // The first frame acknowledges a write, even if the stream breaks after it.
    Ok(frames.try_next().await?.into_iter().collect())
}

/// The cluster object.
pub(crate) async fn cluster(api: &Api) -> ApiResult<Cluster> {
    ask(api, GetCluster).await
}

/// All nodes.
pub(crate) async fn nodes(api: &Api) -> ApiResult<Vec<NodeView>> {
    ask(api, ListNodes).await
}

/// All services.
pub(crate) async fn services(api: &Api) -> ApiResult<Vec<ServiceView>> {
    ask(api, ListServices).await
}

/// Tasks of a service, of a node, or all.
pub(crate) async fn tasks(
    api: &Api,
    service_id: Option<ServiceId>,
    node_id: Option<NodeId>,
) -> ApiResult<Vec<Task>> {
    let request = ListTasks { service_id, node_id };
    ask(api, request).await
}

/// All volumes of the cluster.
pub(crate) async fn volumes(api: &Api) -> ApiResult<Vec<Volume>> {
    ask(api, ListVolumes).await
}

/// All networks of the cluster, without their members.
pub(crate) async fn networks(api: &Api) -> ApiResult<Vec<NetworkView>> {
    ask(api, ListNetworks).await
}

/// A network of the cluster by id, name, or unique prefix of an id, with its members.
pub(crate) async fn network(api: &Api, text: &str) -> ApiResult<NetworkView> {
    if let Ok(id) = NetworkId::from_str(text) {
        match ask(api, GetNetwork(id)).await {
            Err(err) if err.status() == http::StatusCode::NOT_FOUND => {}
            other => return other,
        }
    }
    let found = find(
        "network",
        text,
        networks(api).await?,
        |view| view.network.id,
        |view| view.network.spec.name.clone(),
    )?;
    ask(api, GetNetwork(found.network.id)).await
}

/// A service by id, name, or unique prefix of an id.
pub(crate) async fn service(api: &Api, text: &str) -> ApiResult<ServiceView> {
    if let Ok(id) = ServiceId::from_str(text) {
        match ask(api, GetService(id)).await {
            Err(err) if err.status() == http::StatusCode::NOT_FOUND => {}
            other => return other,
        }
    }
    find(
        "service",
        text,
        services(api).await?,
        |view| view.service.id,
        |view| view.service.spec.name.clone(),
    )
}

/// A node by id, name, unique prefix of an id, or `self`.
pub(crate) async fn node(api: &Api, text: &str) -> ApiResult<NodeView> {
    let id = match text {
        "self" => api.cluster.local().node_id,
        _ => NodeId::from_str(text).ok(),
    };
    if let Some(id) = id {
        match ask(api, GetNode(id)).await {
            Err(err) if err.status() == http::StatusCode::NOT_FOUND => {}
            other => return other,
        }
    }
    find("node", text, nodes(api).await?, |view| view.node.id, |view| view.node.display_name())
}

/// A task by id or unique prefix of an id.
pub(crate) async fn task(api: &Api, text: &str) -> ApiResult<Task> {
    if let Ok(id) = TaskId::from_str(text) {
        return ask(api, GetTask(id)).await;
    }
    let tasks = tasks(api, None, None).await?;
    find("task", text, tasks, |task| task.id, Task::name)
}

/// A row of the task list by id or unique prefix of an id: a task, or one of its replaced containers.
pub(crate) async fn task_row(api: &Api, text: &str) -> ApiResult<Row> {
    match task(api, text).await {
        Err(err) if err.status() == http::StatusCode::NOT_FOUND => {
            let rows = tasks(api, None, None).await?.into_iter().flat_map(task_list::rows);
            find("task", text, rows.collect(), |row| row.task.id, |row| row.task.name())
        }
        found => Ok(Row { task: found?, origin: None }),
    }
}

/// A volume of the cluster by id, unique prefix of an id, or a name that only one node has.
pub(crate) async fn volume(api: &Api, text: &str) -> ApiResult<Volume> {
    let volumes = volumes(api).await?;
    find("volume", text, volumes, |volume| volume.id, |volume| volume.name.clone())
}

/// A secret or config by id, name, or unique prefix of an id.
pub(crate) async fn secret_id(api: &Api, kind: SecretKind, text: &str) -> ApiResult<SecretId> {
    let mut all = ask(api, ListSecrets { id: None, config_data: false }).await?;
    all.retain(|secret| secret.spec.kind == kind);
    Ok(find(kind.as_str(), text, all, |it| it.id, |it| it.spec.name.clone())?.id)
}

/// Docker's order: the whole id, then the name, then a prefix of the id.
fn find<T, I: Display>(
    kind: &str,
    text: &str,
    objects: Vec<T>,
    id: impl Fn(&T) -> I,
    name: impl Fn(&T) -> String,
) -> ApiResult<T> {
    let is_id = |object: &T| id(object).to_string() == text;
    let is_name = |object: &T| name(object) == text;
    let is_prefix = |object: &T| id(object).to_string().starts_with(text);
    let rules: [&dyn Fn(&T) -> bool; 3] = [&is_id, &is_name, &is_prefix];
    let Some(rule) = rules.into_iter().find(|rule| !text.is_empty() && objects.iter().any(rule))
    else {
        return Err(ApiError::not_found(format!("{kind} {text} not found")));
    };
    let mut matches = objects.into_iter().filter(|object| rule(object));
    match (matches.next(), matches.count()) {
        (Some(object), 0) => Ok(object),
        (_, more) => Err(ApiError::bad_request(format!(
            "{kind} {text} is ambiguous ({} matches found)",
            more + 1
        ))),
    }
}

/// Whether the managers can't be reached just now, so that an overview should go on without them.
pub(crate) fn no_answer(message: impl Into<String>) -> RpcError {
    RpcError::new(ErrorCode::Unavailable, message)
}
