//! Requests to the managers. Their answers are redacted here if the caller may only read.

use crate::caller::Permission;
use crate::edge::redact;
use crate::error::{ApiError, ApiResult};
use crate::ops::LocalState;
use crate::state::Api;
use crate::task_list::{self, Row};
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _};
use shoal_model::access::Actor;
use shoal_model::control::request::{
    FindNetwork, FindNode, FindSecret, FindService, FindTask, GetCluster, ListNetworks, ListNodes,
    ListRepairedTasks, ListServices, ListTasks, ListVolumes, ReviewChange,
};
use shoal_model::control::{
    ControlRequest, ControlResponse, NetworkView, NodeView, PlannedChange, Request, Response,
    ServiceView, WatchEvent, WatchRequest, only_match,
};
use shoal_model::rpc::RpcError;
use shoal_model::secret::SecretKind;
use shoal_model::{Cluster, NodeId, SecretId, ServiceId, Task, Volume};
use shoal_wire::v1::ErrorCode;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Refuses a request that only a manager can handle, with Docker's error message.
pub(crate) fn require_manager(api: &Api) -> ApiResult<()> {
    let local = api.lifecycle.local();
    if local.control_available {
        return Ok(());
    }
    let fault = match (&local.state, &local.manager_fault) {
        (LocalState::Error(reason), _) => {
            Some(format!("this node is not an active member of its cluster: {reason}"))
        }
        (_, Some(reason)) => Some(format!("the manager of this node is not running: {reason}")),
        _ => None,
    };
    if let Some(fault) = fault {
        return Err(ApiError::unavailable(fault));
    }
    let error = ApiError::unavailable(match local.state {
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
    });
    let is_lasting = matches!(local.state, LocalState::Active | LocalState::Inactive);
    Err(if is_lasting { error.with_code(ErrorCode::NotAManager) } else { error })
}

/// Sends a request to the managers and reads its whole response.
pub(crate) async fn ask<R: Request>(api: &Api, request: R) -> ApiResult<R::Response> {
    require_manager(api)?;
    let request = request.into();
    api.audit.asks(&request);
    if !only_looks(&request) {
        api.caller.require(Permission::Write, "this request")?;
    }
    // The response to `MayBuild` can cancel builds, so a deployer must not be able to delay it.
    // This request therefore bypasses the concurrency limit.
    let is_urgent = matches!(request, ControlRequest::MayBuild(_));
    // The first frame acknowledges a write, even if the stream breaks after it. So only lists are
    // read any further.
    let wanted = if R::Response::IS_LIST { usize::MAX } else { 1 };
    let asking = frames_of(api, request, wanted)?;
    let mut frames =
        if is_urgent { asking.await? } else { api.turns.question(&api.caller, asking).await? };
    api.audit.hears(&frames);
    if api.caller.is_reader() {
        let redacted: Option<_> = frames.into_iter().map(redact::frame).collect();
        let refusal =
            "permission denied: this information is not available on the read-only socket";
        frames = redacted.ok_or_else(|| ApiError::new(http::StatusCode::FORBIDDEN, refusal))?;
    }
    Ok(Response::from_frames(frames)?)
}

/// Returns a future that sends the request when it is awaited, and reads at most `wanted` response
/// frames.
fn frames_of(
    api: &Api,
    request: ControlRequest,
    wanted: usize,
) -> ApiResult<BoxFuture<'static, ApiResult<Vec<ControlResponse>>>> {
    let (control, actor) = (Arc::clone(&api.control), api.caller.actor()?);
    Ok(Box::pin(async move {
        let answer = control.control(actor, request).await?;
        ApiResult::Ok(answer.take(wanted).try_collect::<Vec<_>>().await?)
    }))
}

/// Sends a request as root, on behalf of a client that is logging in. Use this only for requests
/// that carry their own proof of identity, or whose response is not returned to the client.
pub(crate) async fn ask_for_stranger<R: Request>(api: &Api, request: R) -> ApiResult<R::Response> {
    require_manager(api)?;
    // Acquiring fails only if the semaphore is closed, and nothing closes it.
    let _turn = api.stranger_turns.acquire().await;
    let answer = api.control.control(Actor::root("stranger"), request.into()).await?;
    let wanted = if R::Response::IS_LIST { usize::MAX } else { 1 };
    Ok(Response::from_frames(answer.take(wanted).try_collect().await?)?)
}

/// Asks the leader to validate a change that is about to be made, and returns its warnings. A
/// refusal is an error with the code `force_needed`.
pub(crate) async fn review(
    api: &Api,
    change: PlannedChange,
    force: bool,
) -> ApiResult<Vec<String>> {
    let review = ask(api, ReviewChange { change, force }).await?;
    match review.refusal {
        Some(refusal) => Err(ApiError::bad_request(refusal).with_code(ErrorCode::ForceNeeded)),
        None => Ok(review.warnings),
    }
}

/// Whether the leader handles the request without writing, and without reading any secret's data.
/// All other requests require write permission, whichever route sends them. That includes every
/// request that contains a spec, because a spec is validated by running its templates.
const fn only_looks(request: &ControlRequest) -> bool {
    use ControlRequest as Is;
    matches!(
        request,
        Is::GetCluster(_)
            | Is::ListNodes(_)
            | Is::GetNode(_)
            | Is::FindNode(_)
            | Is::ListServices(_)
            | Is::GetService(_)
            | Is::FindService(_)
            | Is::ExplainService(_)
            | Is::GetProgress(_)
            | Is::ListTasks(_)
            | Is::ListRepairedTasks(_)
            | Is::GetTask(_)
            | Is::FindTask(_)
            | Is::ListVolumes(_)
            | Is::ListHeldVolumes(_)
            | Is::FindVolume(_)
            | Is::ListNetworks(_)
            | Is::GetNetwork(_)
            | Is::FindNetwork(_)
            | Is::NetworkCheck(_)
            | Is::ListSecrets(_)
            | Is::FindSecret(_)
            | Is::ListPreviews(_)
            | Is::ListLockedStacks(_)
            | Is::ListStacks(_)
            | Is::GetStack(_)
            | Is::GetStackBasis(_)
            | Is::GetVariables(_)
            | Is::GetStackVersion(_)
            | Is::ListCertificates(_)
            | Is::GetIssuers(_)
            | Is::ListRoutes(_)
            | Is::GetEntrance(_)
            | Is::GetDnsRecords(_)
            | Is::GetAccessPort(_)
            | Is::ListReceivers(_)
            | Is::ListAllowances(_)
            | Is::ListSilences(_)
            | Is::ListIdentities(_)
            | Is::ListProviders(_)
            | Is::PlanRebalance(_)
            | Is::PlanDrain(_)
            | Is::PlanNodeLoss(_)
            | Is::PlanReplacement(_)
    )
}

/// Watches the store of this node's manager.
pub(crate) fn watch(
    api: &Api,
    request: WatchRequest,
) -> ApiResult<BoxStream<'static, Result<WatchEvent, RpcError>>> {
    require_manager(api)?;
    let caller = api.caller.clone();
    Ok(api
        .control
        .watch(caller.actor()?, request)?
        .map_ok(move |event| caller.visible(event))
        .boxed())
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

/// Returns the names of the services that the caller may see. Returns `None`, without asking the
/// leader, if the caller may see all services.
pub(crate) async fn visible_service_names(api: &Api) -> ApiResult<Option<BTreeSet<String>>> {
    if api.caller.access.sees(None) {
        return Ok(None);
    }
    Ok(Some(services(api).await?.iter().map(|view| view.service.spec.name.clone()).collect()))
}

/// Returns all tasks, optionally filtered by service or node. One-off tasks are excluded.
pub(crate) async fn tasks(
    api: &Api,
    service_id: Option<ServiceId>,
    node_id: Option<NodeId>,
) -> ApiResult<Vec<Task>> {
    let request = ListTasks { service_id, node_id, with_one_offs: false };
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
    ask(api, FindNetwork(text.to_owned())).await
}

/// A service by id, name, or unique prefix of an id.
pub(crate) async fn service(api: &Api, text: &str) -> ApiResult<ServiceView> {
    ask(api, FindService(text.to_owned())).await
}

/// A node by id, name, unique prefix of an id, or `self`.
pub(crate) async fn node(api: &Api, text: &str) -> ApiResult<NodeView> {
    let own = (text == "self").then(|| api.lifecycle.local().node_id).flatten();
    ask(api, FindNode(own.map_or_else(|| text.to_owned(), |id| id.to_string()))).await
}

/// A task by id, name, or unique prefix of an id.
pub(crate) async fn task(api: &Api, text: &str) -> ApiResult<Task> {
    ask(api, FindTask(text.to_owned())).await
}

/// Finds a row of the task list by id or unique id prefix. A row is either a task or one of a
/// task's replaced containers.
pub(crate) async fn task_row(api: &Api, text: &str) -> ApiResult<Row> {
    match task(api, text).await {
        Err(err) if err.status() == http::StatusCode::NOT_FOUND && !text.is_empty() => {
            let rows = ask(api, ListRepairedTasks).await?.into_iter().flat_map(task_list::rows);
            let mut rows = rows.filter(|row| row.task.id.to_string().starts_with(text)).peekable();
            // If no row matches either, the leader's error is returned, because it may suggest
            // another name.
            rows.peek().ok_or(err)?;
            Ok(only_match("task", text, rows)?)
        }
        found => Ok(Row { task: found?, origin: None }),
    }
}

/// A secret or config by id, name, or unique prefix of an id.
pub(crate) async fn secret_id(api: &Api, kind: SecretKind, text: &str) -> ApiResult<SecretId> {
    ask(api, FindSecret { kind, text: text.to_owned() }).await
}

/// The error for a node that can't be reached just now.
pub(crate) fn no_answer(message: impl Into<String>) -> RpcError {
    RpcError::new(shoal_model::rpc::ErrorCode::Unavailable, message)
}
