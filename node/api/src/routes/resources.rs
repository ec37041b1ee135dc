//! The history of usage and the disk of any node: the routes, and both ends of [`Method::Resources`].
//!
//! A manager finds the nodes in its own copy of the store. A full disk may be the reason why there is no quorum.
//!
//! [`Method::Resources`]: shoal_model::rpc::Method::Resources

use super::disk_use::{self, LARGEST_MAX};
use crate::cluster::{no_answer, require_manager};
use crate::edge::caller::Permission::{Read, Write};
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult, chain};
use crate::ops::LocalState;
use crate::state::Api;
use futures_util::future::{self, BoxFuture};
use http::StatusCode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use shoal_history::usage::{KEEP_S, POINTS_MAX, Query, Select, Span, merge};
use shoal_model::control::only_match;
use shoal_model::error::printable;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::{Node, NodeState};
use shoal_spawn::AbortOnDropHandle;
use shoal_transport::stream::Refused;
use shoal_transport::{RpcStream, StreamError};
use shoal_wire::v1::disk::{NODE_DISK, NodeDisk, NodePruned, PRUNE_NODE, PruneNode};
use shoal_wire::v1::usage_history::{USAGE_HISTORY, UsageGap, UsageHistory, UsageQuery};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::time::timeout;

const SPAN_DEFAULT_S: u32 = 3_600;
const POINTS_DEFAULT: u32 = 120;
/// A span ends this long before now, so that every node has written its sample for the last step.
const SETTLE_S: u64 = 1;
/// A node has this long to answer about its usage, and a second more for every two hours that it must read.
const USAGE_ANSWER_S: u32 = 3;
const DISK_ANSWER_MAX: Duration = Duration::from_mins(15);
/// Bytes of a node's answer. The largest honest one has about three quarters of that.
const ANSWER_BYTES_MAX: usize = 4 << 20;
/// Lists and objects in an answer. Each takes far more memory than text, and an honest answer has some hundreds.
const ANSWER_PARTS_MAX: usize = 10_000;
const TEXT_CHARS_MAX: usize = 1_024;

/// Held while the disk is measured, so that impatient clients can't multiply the load on it.
static MEASURING: Mutex<()> = Mutex::const_new(());

/// What a node is asked. It travels as JSON, like the answers, so that any version may add a field.
#[derive(Clone, Serialize, Deserialize)]
enum Call {
    Usage(Query),
    Disk,
    Prune { request: PruneNode, author: String },
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&USAGE_HISTORY, Read, history),
        v1(&NODE_DISK, Read, disk),
        v1(&PRUNE_NODE, Write, prune),
    ]
}

async fn history(api: Api, call: V1<UsageQuery>) -> ApiResult<UsageHistory> {
    let (query, seconds) = read_query(&call.query)?;
    let is_single = api.cluster.local().state == LocalState::Inactive;
    let nodes = match &call.query.node {
        Some(text) => vec![find(&api, text)?],
        None if is_single || call.query.container.is_some() => vec![None],
        None => known_nodes(&api)?.into_iter().map(Some).collect(),
    };
    let deadline = Duration::from_secs((USAGE_ANSWER_S + seconds / 7_200).into());
    let asked = nodes.iter().map(|it| ask(&api, it.as_ref(), Call::Usage(query.clone()), deadline));
    let (mut answers, mut silent_nodes) = (Vec::new(), Vec::new());
    for (node, answer) in nodes.iter().zip(future::join_all(asked).await) {
        match (node, answer) {
            (Some(node), Ok(answer)) => answers.push((node.display_name(), answer)),
            (Some(node), Err(err)) => {
                let (id, name) = (node.id.to_string(), node.display_name());
                silent_nodes.push(UsageGap { id, name, error: err.message });
            }
            (None, answer) => answers.push((api.engine.info().await?.hostname, answer?)),
        }
    }
    Ok(UsageHistory { silent_nodes, ..merge(&query, answers) })
}

/// Also returns the length of the span in seconds.
fn read_query(asked: &UsageQuery) -> ApiResult<(Query, u32)> {
    let UsageQuery { node, stack, service, task, container, seconds, until, points } =
        asked.clone();
    if [&stack, &service, &task, &container].iter().any(|text| text.as_deref() == Some("")) {
        return Err(ApiError::bad_request("invalid query: a name is empty"));
    }
    let given = [
        stack.map(Select::Stack),
        service.map(Select::Service),
        task.map(Select::Task),
        container.map(Select::Container),
    ];
    let mut given = given.into_iter().flatten();
    let select =
        given.next().unwrap_or(if node.is_some() { Select::Node } else { Select::Cluster });
    if given.next().is_some() {
        let text = "invalid query: give only one of `stack`, `service`, `task` and `container`";
        return Err(ApiError::bad_request(text));
    }
    let (seconds, points) = (seconds.unwrap_or(SPAN_DEFAULT_S), points.unwrap_or(POINTS_DEFAULT));
    for (field, value, max) in [("seconds", seconds, KEEP_S), ("points", points, POINTS_MAX)] {
        if !(1..=max).contains(&value) {
            return Err(ApiError::field(field, format!("expected a number from 1 to {max}")));
        }
    }
    let now_s = crate::time::now().seconds().unsigned_abs().saturating_sub(SETTLE_S);
    Ok((Query { select, span: Span::new(until.unwrap_or(now_s), seconds, points) }, seconds))
}

async fn disk(api: Api, call: V1) -> ApiResult<NodeDisk> {
    let mut disk: NodeDisk = ask_named(&api, &call.name, Call::Disk).await?;
    disk.kinds.sort_by_key(|share| share.kind);
    disk.kinds.dedup_by_key(|share| share.kind);
    disk.largest.truncate(LARGEST_MAX);
    disk.largest.iter_mut().for_each(|item| item.name = printable(&item.name, TEXT_CHARS_MAX));
    Ok(disk)
}

async fn prune(api: Api, call: V1<(), PruneNode>) -> ApiResult<NodePruned> {
    let prune = Call::Prune { request: call.body, author: api.author() };
    let mut pruned: NodePruned = ask_named(&api, &call.name, prune).await?;
    pruned.kinds.sort_by_key(|share| share.kind);
    pruned.kinds.dedup_by_key(|share| share.kind);
    Ok(pruned)
}

fn known_nodes(api: &Api) -> ApiResult<Vec<Node>> {
    require_manager(api)?;
    let mut nodes = api.cluster.known_nodes();
    nodes.sort_by_cached_key(Node::display_name);
    Ok(nodes)
}

/// A node by id, name or unique prefix of an id. `None` is this node, which need not be in a cluster.
fn find(api: &Api, text: &str) -> ApiResult<Option<Node>> {
    if text == "self" {
        return Ok(None);
    }
    let nodes = known_nodes(api)?;
    let rules: [&dyn Fn(&&Node) -> bool; 3] =
        [&|node| node.id.to_string() == text, &|node| node.display_name() == text, &|node| {
            !text.is_empty() && node.id.to_string().starts_with(text)
        }];
    let mut found = rules.into_iter().map(|rule| nodes.iter().filter(rule).collect::<Vec<_>>());
    let found = found.find(|found| !found.is_empty()).unwrap_or_default();
    Ok(Some(only_match("node", text, found.into_iter())?.clone()))
}

async fn ask_named<T: DeserializeOwned>(api: &Api, name: &str, call: Call) -> ApiResult<T> {
    let answer = ask(api, find(api, name)?.as_ref(), call, DISK_ANSWER_MAX).await;
    Ok(answer.map_err(|err| RpcError::new(err.code, format!("node `{name}`: {err}")))?)
}

async fn ask<T: DeserializeOwned>(
    api: &Api,
    node: Option<&Node>,
    call: Call,
    deadline: Duration,
) -> Result<T, RpcError> {
    let answer = match node.filter(|node| Some(node.id) != api.cluster.local().node_id) {
        None => answer(api.clone(), call).await,
        Some(node) => call_node(api, node, &call, deadline).await,
    };
    let parsed = answer.and_then(|text| match text.len() {
        0..=ANSWER_BYTES_MAX if text.matches(['[', '{']).count() <= ANSWER_PARTS_MAX => {
            serde_json::from_str(&text).map_err(unreadable)
        }
        _ => Err(RpcError::new(ErrorCode::ResourceExhausted, "its answer is too large")),
    });
    parsed.map_err(|err| RpcError::new(err.code, printable(&err.message, TEXT_CHARS_MAX)))
}

async fn call_node(
    api: &Api,
    node: &Node,
    call: &Call,
    deadline: Duration,
) -> Result<String, RpcError> {
    // Waiting for a node that is down would hold up every chart.
    if node.status.state == NodeState::Down {
        return Err(no_answer("it is down"));
    }
    let addr = node.description.as_ref().and_then(|description| description.bulk_addr);
    let addr = addr.ok_or_else(|| no_answer("its address is not known"))?;
    let request = serde_json::to_string(call).map_err(unreadable)?;
    let mut stream = api.cluster.resources(node.id, addr).await?;
    let exchange = async {
        stream.send(&request).await?;
        stream.recv::<Result<String, RpcError>>().await
    };
    match timeout(deadline, exchange).await {
        Ok(Ok(Some(answer))) => answer,
        Ok(Ok(None)) => Err(no_answer("it hung up")),
        Ok(Err(StreamError::Refused(Refused::UnknownMethod))) => {
            Err(no_answer("its version of Shoal is too old for this: upgrade the node"))
        }
        Ok(Err(err)) => Err(no_answer(format!("it does not answer: {}", chain(&err)))),
        Err(_) => Err(no_answer(format!("it did not answer within {} s", deadline.as_secs()))),
    }
}

fn unreadable(err: serde_json::Error) -> RpcError {
    RpcError::new(ErrorCode::Internal, format!("a message is not valid: {err}"))
}

/// Carries out a call on this node. Work on the disk that has begun goes on if the future is dropped.
async fn answer(api: Api, call: Call) -> Result<String, RpcError> {
    let work = match call {
        Call::Usage(query) => return to_json(Ok(api.cluster.own_usage(query).await?)),
        Call::Disk => {
            let turn = MEASURING.lock().await;
            let measuring = async move {
                let disk = disk_use::measure(&api).await;
                drop(turn);
                to_json(disk)
            };
            // It reads directories, and a slow disk must not hold up the agent, which shares this runtime.
            shoal_spawn::spawn(shoal_spawn::poll_blocking(Box::pin(measuring)))
        }
        Call::Prune { request, author } => {
            let engine = api.engine.on_behalf_of(&printable(&author, TEXT_CHARS_MAX));
            let api = Api { engine, ..api };
            shoal_spawn::spawn(async move { to_json(disk_use::prune(&api, request).await) })
        }
    };
    work.await.map_err(|_| stopping())?
}

fn to_json(answer: ApiResult<impl Serialize>) -> Result<String, RpcError> {
    let answer = answer.map_err(|err| {
        let code = match err.status() {
            StatusCode::NOT_FOUND => ErrorCode::NotFound,
            status if status.is_client_error() => ErrorCode::FailedPrecondition,
            _ => ErrorCode::Internal,
        };
        RpcError::new(code, err.message())
    });
    serde_json::to_string(&answer?).map_err(unreadable)
}

fn stopping() -> RpcError {
    no_answer("its daemon is starting or stopping: try again")
}

/// Answers the managers' calls about this node's usage and disk, once an [`crate::ApiServer`] has been given a clone. The
/// daemon decides who may ask.
#[derive(Clone, Default)]
pub struct ResourceCalls(Arc<OnceLock<(Weak<Api>, Handle)>>);

impl ResourceCalls {
    /// The reference is weak, because the API holds the daemon, which holds this.
    pub(crate) fn answer_with(&self, api: &Arc<Api>) {
        self.0.get_or_init(|| (Arc::downgrade(api), Handle::current()));
    }

    /// Serves one call of `Method::Resources`.
    ///
    /// # Errors
    /// The call broke.
    pub fn serve(&self, mut stream: RpcStream) -> BoxFuture<'_, Result<(), StreamError>> {
        Box::pin(async move {
            let Some(request) = stream.recv::<String>().await? else { return Ok(()) };
            let answering = async {
                let call = serde_json::from_str(&request).map_err(unreadable)?;
                let (api, runtime) = self.0.get().ok_or_else(stopping)?;
                let api = Api::clone(&*api.upgrade().ok_or_else(stopping)?);
                let work = shoal_spawn::spawn_on(runtime, answer(api, call));
                AbortOnDropHandle::new(work).await.map_err(|_| stopping())?
            };
            let answer = tokio::select! {
                biased;
                answer = answering => answer,
                // The caller sends nothing more, so it has given up.
                _ = stream.recv::<()>() => return Ok(()),
            };
            stream.reply::<String>(&answer).await
        })
    }
}
