//! The manager's side of `svc exec`, `svc cp` and `svc port-forward`: finds the task, and connects
//! the client to the task's node. It also connects a client to the builder of another node.

use crate::audit_trail::Trail;
use crate::caller::Permission::{Read, Write};
use crate::cluster::{self, ask};
use crate::edge::table::Route;
use crate::edge::v1::{V1, query, v1, v1_raw};
use crate::error::{ApiError, ApiResult};
use crate::routes::image_rights::{build_scope, build_stack, cancel_if_locked};
use crate::state::Api;
use axum::extract::{Path, Request, State};
use axum::response::{IntoResponse, Response};
use futures_util::future::{Either, select};
use http::{StatusCode, header};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use shoal_model::cluster::level;
use shoal_model::control::request::{GetNode, GetTask, MayEnter};
use shoal_model::messages::images::BUILDER_LABEL;
use shoal_model::messages::task_access::{Purpose, ReachRequest, Target};
use shoal_model::rpc::RpcError;
use shoal_model::{ContainerId, Node, NodeId, Task, TaskId, TaskState};
use shoal_queries::questions::ReachTask;
use shoal_transport::stream::{ReadHalf, WriteHalf};
use shoal_transport::tunnel::LINGER_MAX;
use shoal_wire::v1::audit::{AuditKind, AuditOutcome};
use shoal_wire::v1::build_plan::BUILDER_TUNNEL;
use shoal_wire::v1::image::BuildQuery;
use shoal_wire::v1::service::{CHOOSE_TASK, ChosenTask, TUNNEL, TunnelQuery};
use std::cmp::Reverse;
use std::num::NonZeroU16;
use std::pin::pin;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::time::timeout;
use tokio_util::io::InspectReader;
use tokio_util::sync::CancellationToken;

const PASS_BYTES: usize = 64 << 10;

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&CHOOSE_TASK, Read.viewer(), choose),
        v1_raw(&TUNNEL, Write.deployer(), tunnel),
        v1_raw(&BUILDER_TUNNEL, Write.deployer(), builder_tunnel),
    ]
}

async fn choose(api: Api, call: V1) -> ApiResult<ChosenTask> {
    let (task, container_id) = find(&api, &call.name).await?;
    let id = task.id.to_string();
    let container_id = container_id.to_string();
    Ok(ChosenTask { id, name: task.name(), container_id })
}

/// Upgrades the connection to a [tunnel](shoal_transport::tunnel). The tunnel leads to `port` of
/// the task or, without a port, to the task's part of its node's API.
async fn tunnel(
    State(api): State<Api>,
    Path(name): Path<String>,
    mut request: Request,
) -> ApiResult {
    let upgrade = upgrade_of(&mut request)?;
    let TunnelQuery { port } = query(request.uri())?;
    let purpose = purpose_of(&api, &request)?.filter(|_| port.is_none());
    let (task, container_id) = find(&api, &name).await?;
    let node = ask(&api, GetNode(task.node_id.unwrap_or_default())).await?.node;
    // Drop the purpose for a node that runs 0.1.0, because such a node can't restrict a tunnel to a
    // purpose.
    let purpose = purpose.filter(|_| level::of_node(&node) >= level::V0_2);
    note_tunnel(&api, &task, port, purpose);
    if !api.caller.is_admin() {
        ask(&api, MayEnter(task.id)).await?;
        require_confining(&node)?;
    }
    if matches!(purpose, Some(Purpose::Exec)) && task.of_job && task.status.state.is_terminal() {
        let job = &task.service_name;
        let text = format!(
            "job `{job}` is not running now: use `shoal svc run {job} COMMAND` to run a command \
             in a new task"
        );
        return Err(ApiError::new(StatusCode::CONFLICT, text));
    }
    let target = match port {
        Some(port) => Target::Port { container_id, port: port.get() },
        None if api.caller.is_admin() => Target::Api,
        None => Target::UnprivilegedApi,
    };
    let question =
        ReachTask(ReachRequest { task_id: task.id, target, author: api.author(), purpose });
    let halves = open(&api, node.id, question).await.map_err(|err| {
        let place = format!("`{}` on node `{}`", task.name(), node.display_name());
        ApiError::unavailable(format!("cannot reach {place}: {err}"))
    })?;
    Ok(switch(
        api.stopping.child_token(),
        upgrade,
        halves,
        port.is_none().then(|| api.audit.clone()),
    ))
}

/// Refuses a node that is too old to restrict a tunnel, and so would give any tunnel user an
/// admin's rights.
fn require_confining(node: &Node) -> ApiResult<()> {
    if node.description.as_ref().is_some_and(|known| known.feature_level_max >= level::V0_2) {
        return Ok(());
    }
    let name = node.display_name();
    let text = format!(
        "node `{name}` runs a version of Shoal that lets only admins access tasks: upgrade it"
    );
    Err(ApiError::new(StatusCode::FORBIDDEN, text))
}

/// Reads the tunnel's purpose. If the header is absent, root gets `None`, because its client may be
/// too old to send it. Any other caller gets `Purpose::Exec`.
fn purpose_of(api: &Api, request: &Request) -> ApiResult<Option<Purpose>> {
    let Some(word) = request.headers().get(Purpose::HEADER) else {
        return Ok(api.caller.credential.map(|_| Purpose::Exec));
    };
    let found = Purpose::ALL.into_iter().find(|purpose| word == purpose.as_str());
    let expected = "expected `exec`, `attach`, `copy-in` or `copy-out`";
    found.map(Some).ok_or_else(|| ApiError::field(Purpose::HEADER, expected))
}

fn note_tunnel(api: &Api, task: &Task, port: Option<NonZeroU16>, purpose: Option<Purpose>) {
    let name = port.map_or_else(|| task.name(), |port| format!("{}:{port}", task.name()));
    api.audit.object(&name, task.stack());
    match purpose {
        Some(Purpose::Exec) => api.audit.action(AuditKind::Terminal, "exec"),
        Some(Purpose::Attach) => api.audit.action(AuditKind::Terminal, "attach"),
        Some(Purpose::CopyIn) => api.audit.action(AuditKind::Copy, "copy in"),
        Some(Purpose::CopyOut) => api.audit.action(AuditKind::Copy, "copy out"),
        None if port.is_some() => api.audit.action(AuditKind::Tunnel, "forward port"),
        None => {}
    }
}

/// Upgrades the connection to a tunnel to a node's builder.
async fn builder_tunnel(
    State(api): State<Api>,
    Path(name): Path<String>,
    mut request: Request,
) -> ApiResult {
    let upgrade = upgrade_of(&mut request)?;
    let BuildQuery { stack } = query(request.uri())?;
    let stack = build_stack(&api, stack.as_deref(), &[]).await?;
    let target = match stack.clone() {
        Some(stack) => Target::StackBuilder(build_scope(&api, stack).await?),
        None => Target::Builder,
    };
    let node = cluster::node(&api, &name).await?.node;
    let name = node.display_name();
    if !node.is_builder() {
        let text = format!(
            "node `{name}` is not trusted with builds: give it the label `{BUILDER_LABEL}`"
        );
        return Err(ApiError::new(StatusCode::FORBIDDEN, text));
    }
    if node.description.as_ref().is_none_or(|known| known.feature_level_max < level::V0_2) {
        return Err(ApiError::bad_request(format!(
            "node `{name}` runs a version of Shoal that is too old for remote builds: upgrade it"
        )));
    }
    let request =
        ReachRequest { task_id: TaskId::from_bits(0), target, author: api.author(), purpose: None };
    let halves = open(&api, node.id, ReachTask(request)).await.map_err(|err| {
        ApiError::unavailable(format!("cannot reach the builder of node `{name}`: {err}"))
    })?;
    let end = api.stopping.child_token();
    if let Some(stack) = &stack {
        cancel_if_locked(&api, stack, &end);
    }
    Ok(switch(end, upgrade, halves, Some(api.audit.clone())))
}

fn upgrade_of(request: &mut Request) -> ApiResult<OnUpgrade> {
    if !request.headers().contains_key(header::UPGRADE) {
        return Err(ApiError::bad_request("a tunnel needs the header `Upgrade: tcp`"));
    }
    Ok(hyper::upgrade::on(request))
}

/// Switches the connection to the tunnel. `trail` is given for a tunnel to a node's API, where the
/// node may refuse the request. Cancelling `end` closes the tunnel, and `end` is also cancelled
/// once the tunnel has closed.
fn switch(
    end: CancellationToken,
    upgrade: OnUpgrade,
    halves: (ReadHalf, WriteHalf),
    trail: Option<Trail>,
) -> Response {
    shoal_spawn::spawn(async move {
        end.run_until_cancelled(join(upgrade, halves, trail)).await;
        end.cancel();
    });
    let headers = [(header::CONNECTION, "Upgrade"), (header::UPGRADE, "tcp")];
    (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
}

async fn open(
    api: &Api,
    node_id: NodeId,
    question: ReachTask,
) -> Result<(ReadHalf, WriteHalf), RpcError> {
    let ((), call) = api.nodes().open_confirmed(Some(node_id), question).await?;
    call.into_bytes().await
}

async fn join(
    upgrade: OnUpgrade,
    (from_node, mut to_node): (ReadHalf, WriteHalf),
    mut trail: Option<Trail>,
) {
    let mut start = Vec::new();
    let mut from_node = InspectReader::new(from_node, move |bytes: &[u8]| {
        let Some(is_refusal) = trail.as_ref().and_then(|_| begins_with_refusal(&mut start, bytes))
        else {
            return;
        };
        if let Some(trail) = trail.take().filter(|_| is_refusal) {
            trail.end(AuditOutcome::Refused, Some("by the node".to_owned()));
        }
    });
    let Ok(client) = upgrade.await else { return };
    let (mut from_client, mut to_client) = tokio::io::split(TokioIo::new(client));
    let up = pin!(async {
        pass(&mut from_client, &mut to_node).await;
        // A slow client may still be reading the node's last output, so its further input is
        // discarded until it hangs up.
        pass(&mut from_client, &mut tokio::io::sink()).await;
    });
    // The client or the node hangs up only when it is done with both directions, so the other
    // direction then gets at most `LINGER_MAX`.
    match select(up, pin!(pass(&mut from_node, &mut to_client))).await {
        Either::Left(((), down)) => drop(timeout(LINGER_MAX, down).await),
        Either::Right(((), up)) => drop(timeout(LINGER_MAX, up).await),
    }
}

/// Whether the node's first response in a tunnel has the status 403. Returns `None` until `start`
/// has buffered enough of the response. Only root's tunnels can have a second response.
fn begins_with_refusal(start: &mut Vec<u8>, bytes: &[u8]) -> Option<bool> {
    const LENGTH_BYTES: usize = 4;
    // The HTTP version in the status line depends on the client, so it is skipped and not compared.
    const VERSION_BYTES: usize = "HTTP/1.1".len();
    const REFUSAL: &[u8] = b" 403";
    const STATUS_AT: usize = LENGTH_BYTES + VERSION_BYTES;
    // Skip the frames before the first data frame. They can only be acknowledgements of the
    // client's frames, which have all bits set.
    let is_before = start.is_empty();
    let data = bytes.iter().skip_while(|byte| is_before && **byte == u8::MAX);
    start.extend(data.take(STATUS_AT + REFUSAL.len()));
    start.get(STATUS_AT..STATUS_AT + REFUSAL.len()).map(|status| status == REFUSAL)
}

/// Copies one direction of a tunnel. Errors are dropped, because both ends notice a failure by
/// themselves.
async fn pass(from: &mut (dyn AsyncRead + Send + Unpin), to: &mut (dyn AsyncWrite + Send + Unpin)) {
    drop(tokio::io::copy_buf(&mut BufReader::with_capacity(PASS_BYTES, from), to).await);
    drop(to.shutdown().await);
}

/// Finds the task and container that `text` refers to: `SERVICE`, `SERVICE.SLOT`, `SERVICE.NODE` or
/// a task id.
async fn find(api: &Api, text: &str) -> ApiResult<(Task, ContainerId)> {
    let candidates = candidates(api, text).await?.into_iter();
    let started = candidates.filter_map(|task| {
        let container_id = task.status.container.as_ref()?.container_id;
        Some((task, container_id))
    });
    // Tasks that have ended are candidates too, because they still have files. Among ended tasks,
    // the one that ended last is chosen.
    let best = started.max_by_key(|(task, _)| {
        let runs = task.status.state == TaskState::Running;
        let stays = task.desired == TaskState::Running;
        let ended_at = task.status.state.is_terminal().then_some(task.status.at);
        (
            runs && stays,
            runs,
            task.status.ready,
            ended_at,
            Reverse(task.slot),
            task.meta.created_at,
            task.id,
        )
    });
    best.ok_or_else(|| {
        ApiError::not_found(format!("`{text}` has no task with a container: see `shoal svc ps`"))
    })
}

async fn candidates(api: &Api, text: &str) -> ApiResult<Vec<Task>> {
    let is_missing = |err: &ApiError| err.status() == StatusCode::NOT_FOUND;
    if let Ok(id) = text.parse() {
        match ask(api, GetTask(id)).await {
            Err(err) if is_missing(&err) => {}
            found => return Ok(vec![found?]),
        }
    }
    let (name, place) =
        text.split_once('.').map_or((text, None), |(name, place)| (name, Some(place)));
    let service = match cluster::service(api, name).await {
        Err(err) if is_missing(&err) && place.is_none() => {
            let task = cluster::task(api, text).await;
            return Ok(vec![task.map_err(|other| if is_missing(&other) { err } else { other })?]);
        }
        found => found?.service,
    };
    let mut tasks = cluster::tasks(api, Some(service.id), None).await?;
    // A script that specifies only the service must not run in an untested version, so canaries are
    // excluded. A canary can be selected by its task id.
    tasks.retain(|task| !service.is_canary(task));
    match place.map(|place| (place, place.parse::<u64>())) {
        None => {}
        Some((_, Ok(slot))) => tasks.retain(|task| task.slot == slot),
        Some((node, Err(_))) => {
            let node_id = cluster::node(api, node).await?.node.id;
            tasks.retain(|task| task.node_id == Some(node_id));
        }
    }
    Ok(tasks)
}
