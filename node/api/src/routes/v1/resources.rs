//! Routes for the history of resource usage and of proxy traffic, and for the disk usage of any
//! node.
//!
//! A manager looks the nodes up in its own copy of the store, which needs no quorum. That matters
//! because a full disk may be the reason why there is no quorum.

use crate::caller::Permission::{Read, Write};
use crate::cluster::{self, require_manager};
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult};
use crate::ops::LocalState;
use crate::state::Api;
use shoal_history::requests;
use shoal_history::usage::{KEEP_S, POINTS_MAX, Query, Select, Span, merge};
use shoal_model::Node;
use shoal_model::access::Role;
use shoal_model::control::only_match;
use shoal_model::route::RouteKey;
use shoal_model::rpc::RpcError;
use shoal_model::rpc::query::NodeQuery;
use shoal_queries::questions::{MeasureDisk, PruneDisk, ReadRequestHistory, ReadUsageHistory};
use shoal_wire::v1::disk::{NODE_DISK, NodeDisk, NodePruned, PRUNE_NODE, PruneNode};
use shoal_wire::v1::route_traffic::{ROUTE_TRAFFIC, RouteTraffic, TrafficQuery};
use shoal_wire::v1::usage_history::{USAGE_HISTORY, UsageGap, UsageHistory, UsageQuery};

const SPAN_DEFAULT_S: u32 = 3_600;
const POINTS_DEFAULT: u32 = 120;
/// A queried time span ends this many seconds before the current time, so that every node has
/// written its sample for the last step.
const SETTLE_S: u64 = 1;

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&USAGE_HISTORY, Read.viewer(), history),
        v1(&ROUTE_TRAFFIC, Read.viewer(), traffic),
        v1(&NODE_DISK, Read.admin(), disk),
        v1(&PRUNE_NODE, Write.admin(), prune),
    ]
}

async fn history(api: Api, call: V1<UsageQuery>) -> ApiResult<UsageHistory> {
    let mut question = read_query(&call.query)?;
    question.query.select = confined(&api, question.query.select).await?;
    let is_single = api.lifecycle.local().state == LocalState::Inactive;
    let wanted = match &call.query.node {
        Some(text) => find(&api, text)?.map(|node| vec![node]),
        None if is_single || call.query.container.is_some() => None,
        None => Some(known_nodes(&api)?),
    };
    let Some(wanted) = wanted else {
        let own = api.nodes().ask(None, &question).await?;
        return Ok(merge(
            &question.query,
            vec![(api.engine_unchecked().info().await?.hostname, own)],
        ));
    };
    let (answers, silent_nodes) = ask_each(&api, &wanted, &question).await;
    Ok(UsageHistory { silent_nodes, ..merge(&question.query, answers) })
}

/// Restricts `select` to what the caller may see. Nodes know only labels, so the leader determines
/// which services are included.
async fn confined(api: &Api, select: Select) -> ApiResult<Select> {
    if api.caller.access.sees(None) && !matches!(select, Select::Container(_)) {
        return Ok(select);
    }
    Ok(match select {
        Select::Stack(name) => {
            let all = cluster::services(api).await?.into_iter().map(|view| view.service);
            let own = all.filter(|service| service.stack() == Some(name.as_str()));
            Select::Services(own.map(|service| service.id.to_string()).collect())
        }
        Select::Service(text) => {
            Select::Service(cluster::service(api, &text).await?.service.id.to_string())
        }
        Select::Task(text) => Select::Task(cluster::task(api, &text).await?.id.to_string()),
        Select::Cluster | Select::Node => {
            api.caller.require_role(Role::Viewer, None)?;
            select
        }
        Select::Container(_) | Select::Services(_) => {
            api.caller.require_admin()?;
            select
        }
    })
}

/// Returns the traffic history of routes. Every node is queried, because any of them may have been
/// an ingress node during the past day.
async fn traffic(api: Api, call: V1<TrafficQuery>) -> ApiResult<RouteTraffic> {
    let TrafficQuery { route, service, seconds, until, points } = call.query;
    let key = route.as_deref().map(str::parse::<RouteKey>).transpose();
    let route = key.map_err(|err| ApiError::field("route", err))?.map(|key| key.to_string());
    let (seconds, points) = read_span(seconds, points)?;
    let until = until.unwrap_or_else(|| crate::time::now().seconds().unsigned_abs());
    let span = Span::including(until, seconds, points);
    let visible = cluster::visible_service_names(&api).await?;
    let query = requests::Query { route, service, span, visible };
    let question = ReadRequestHistory { query, seconds };
    let (answers, silent_nodes) = ask_each(&api, &known_nodes(&api)?, &question).await;
    let shares = answers.into_iter().map(|(_, share)| share).collect();
    Ok(RouteTraffic { silent_nodes, ..requests::merge(&question.query, shares) })
}

/// Queries each node. Returns the responses with their nodes' names, and the nodes that did not
/// respond.
async fn ask_each<Q: NodeQuery>(
    api: &Api,
    nodes: &[Node],
    question: &Q,
) -> (Vec<(String, Q::Answer)>, Vec<UsageGap>) {
    let mut answers = Vec::new();
    let mut silent_nodes = Vec::new();
    for (node, answer) in api.nodes().ask_all(nodes, question).await {
        let name = node.display_name();
        match answer {
            Ok(answer) => answers.push((name, answer)),
            Err(err) => {
                silent_nodes.push(UsageGap { id: node.id.to_string(), name, error: err.message })
            }
        }
    }
    (answers, silent_nodes)
}

fn read_query(asked: &UsageQuery) -> ApiResult<ReadUsageHistory> {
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
    let (seconds, points) = read_span(seconds, points)?;
    let now_s = crate::time::now().seconds().unsigned_abs().saturating_sub(SETTLE_S);
    let span = Span::new(until.unwrap_or(now_s), seconds, points);
    Ok(ReadUsageHistory { query: Query { select, span }, seconds })
}

/// Returns the length of the requested time span and its number of steps, with defaults applied.
fn read_span(seconds: Option<u32>, points: Option<u32>) -> ApiResult<(u32, u32)> {
    let seconds = seconds.unwrap_or(SPAN_DEFAULT_S);
    let points = points.unwrap_or(POINTS_DEFAULT);
    for (field, value, max) in [("seconds", seconds, KEEP_S), ("points", points, POINTS_MAX)] {
        if !(1..=max).contains(&value) {
            return Err(ApiError::field(field, format!("expected a number from 1 to {max}")));
        }
    }
    Ok((seconds, points))
}

async fn disk(api: Api, call: V1) -> ApiResult<NodeDisk> {
    ask_named(&api, &call.name, &MeasureDisk).await
}

async fn prune(api: Api, call: V1<(), PruneNode>) -> ApiResult<NodePruned> {
    ask_named(&api, &call.name, &PruneDisk { request: call.body, author: api.author() }).await
}

pub(super) fn known_nodes(api: &Api) -> ApiResult<Vec<Node>> {
    require_manager(api)?;
    let mut nodes = api.control.known_nodes();
    nodes.sort_by_cached_key(Node::display_name);
    Ok(nodes)
}

/// A node by id, name or unique prefix of an id. `None` is this node, which need not be in a
/// cluster.
fn find(api: &Api, text: &str) -> ApiResult<Option<Node>> {
    if text == "self" {
        return Ok(None);
    }
    let nodes = known_nodes(api)?;
    let named = shoal_model::cluster::node::named(nodes.iter(), text);
    let rules: [&dyn Fn(&&Node) -> bool; 3] =
        [&|node| node.id.to_string() == text, &|node| named.contains(node), &|node| {
            !text.is_empty() && node.id.to_string().starts_with(text)
        }];
    let mut found = rules.into_iter().map(|rule| nodes.iter().filter(rule).collect::<Vec<_>>());
    let found = found.find(|found| !found.is_empty()).unwrap_or_default();
    Ok(Some(only_match("node", text, found.into_iter())?.clone()))
}

pub(super) async fn ask_named<Q: NodeQuery>(
    api: &Api,
    name: &str,
    question: &Q,
) -> ApiResult<Q::Answer> {
    let node_id = find(api, name)?.map(|node| node.id);
    let answer = api.nodes().ask(node_id, question).await;
    Ok(answer.map_err(|err| RpcError::new(err.code, format!("node `{name}`: {err}")))?)
}
