//! Extensions to Docker's API: `/shoal/v1/…`. Bodies are the model's own types as JSON.

use crate::cluster::{self, ask};
use crate::error::{ApiError, ApiResult};
use crate::json::Json;
use crate::request::Params;
use crate::routing::{delete, get, post};
use crate::state::Api;
use crate::stream::json_lines;
use axum::Router;
use axum::extract::{Path, State};
use axum::response::IntoResponse;
use futures_util::{StreamExt, future};
use http::StatusCode;
use serde_json::{Value, json};
use shoal_model::cluster::JoinSecret;
use shoal_model::control::request::{
    ExplainService, NetworkCheck, RebindVolume, RemoveVolume, RotateNetworkKeys, UpdateCluster,
};
use shoal_model::control::{NodeNetworkView, WatchEvent, WatchRequest};
use shoal_model::images::Source;
use shoal_model::reference::Reference;
use shoal_model::volume::SlotKey;
use shoal_model::{NodeRole, NodeState};
use shoal_overlay_net::NodeNetCheck;
use std::time::Duration;

/// How often, and how far apart, a check asks again while a change is on its way to a node.
const CATCH_UP_ROUNDS: usize = 20;
const CATCH_UP_PAUSE: Duration = Duration::from_millis(50);

pub(super) fn routes() -> Router<Api> {
    Router::new()
        .route("/shoal/v1/services/{id}/explain", get(explain))
        .route("/shoal/v1/services/{id}/rebind-volume", post(rebind_volume))
        .route("/shoal/v1/services/{id}/second-copy", get(second_copy))
        .route("/shoal/v1/images/push", post(push_image))
        .route("/shoal/v1/volumes", get(volumes))
        .route("/shoal/v1/volumes/{id}", delete(remove_volume))
        .route("/shoal/v1/tokens", get(tokens))
        .route("/shoal/v1/tokens/rotate", post(rotate_token))
        .route("/shoal/v1/usage", get(usage))
        .route("/shoal/v1/watch", get(watch))
        .route("/shoal/v1/net/check", get(net_check))
        .route("/shoal/v1/net/rotate-keys", post(rotate_keys))
        .route("/shoal/v1/debug/actors", get(debug))
}

async fn explain(State(api): State<Api>, Path(id): Path<String>) -> ApiResult {
    let id = cluster::service(&api, &id).await?.service.id;
    Ok(Json(ask(&api, ExplainService(id)).await?).into_response())
}

/// Brings an image to every node that is not down.
async fn push_image(State(api): State<Api>, params: Params) -> ApiResult {
    let name = Reference::parse(params.get("name").unwrap_or_default());
    let name = name.map_err(|err| ApiError::field("name", err))?;
    let (mut names, mut nodes) = (Vec::new(), Vec::new());
    for node in cluster::nodes(&api).await?.into_iter().map(|view| view.node) {
        let addr = node.description.as_ref().and_then(|description| description.bulk_addr);
        if let Some(addr) = addr.filter(|_| node.status.state != NodeState::Down) {
            names.push(node.display_name());
            nodes.push(Source {
                node_id: node.id,
                addr,
                origin: false,
                key: Some(node.public_key_digest),
            });
        }
    }
    let (digest, taken) = api.cluster.push_image(name, nodes).await?;
    let mut rows: Vec<_> = names.into_iter().zip(taken).collect();
    rows.sort_by(|a, b| a.0.cmp(&b.0));
    let rows = rows.into_iter().map(|(node, taken)| match taken {
        Ok(bytes) => json!({ "node": node, "bytes": bytes }),
        Err(error) => json!({ "node": node, "error": error.message }),
    });
    Ok(Json(json!({ "digest": digest, "nodes": rows.collect::<Vec<_>>() })).into_response())
}

async fn rebind_volume(
    State(api): State<Api>,
    Path(id): Path<String>,
    params: Params,
) -> ApiResult {
    let Some(name) = params.get("name") else {
        return Err(ApiError::bad_request("`name` is required: the name of the volume"));
    };
    let Some(slot) = params.number("slot")? else {
        return Err(ApiError::bad_request("`slot` is required: the number of the slot"));
    };
    let service_id = cluster::service(&api, &id).await?.service.id;
    let (slot, node_is_off) = (SlotKey { service_id, slot }, params.flag("node-is-off"));
    let request = RebindVolume { slot, name: name.to_owned(), node_is_off };
    ask(&api, request).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn second_copy(State(api): State<Api>, Path(id): Path<String>) -> ApiResult {
    let service_id = cluster::service(&api, &id).await?.service.id;
    Ok(Json(api.cluster.second_copy(service_id).await?).into_response())
}

async fn volumes(State(api): State<Api>) -> ApiResult {
    Ok(Json(cluster::volumes(&api).await?).into_response())
}

async fn remove_volume(State(api): State<Api>, Path(id): Path<String>) -> ApiResult {
    let id = cluster::volume(&api, &id).await?.id;
    ask(&api, RemoveVolume { id }).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// For each role, why its join token is unusable; empty if it is valid.
async fn tokens(State(api): State<Api>) -> ApiResult {
    let cluster = cluster::cluster(&api).await?;
    let now = crate::time::now();
    let trouble = |secret: &JoinSecret| match (secret.expires_at, secret.uses_left) {
        (Some(end), _) if now > end => "has expired",
        (_, Some(0)) => "is used up",
        _ => "",
    };
    let worker = trouble(&cluster.worker_secret);
    let manager = trouble(&cluster.manager_secret);
    Ok(Json(json!({ "worker": worker, "manager": manager })).into_response())
}

/// A new token of one role (`role`), with an expiry (`expires_s`: seconds from now) or a number of uses (`uses`) if
/// wanted.
async fn rotate_token(State(api): State<Api>, params: Params) -> ApiResult {
    let role = match params.get("role") {
        Some("worker") => NodeRole::Worker,
        Some("manager") => NodeRole::Manager,
        _ => return Err(ApiError::field("role", "expected worker or manager")),
    };
    let expires_at = params
        .number::<u64>("expires_s")?
        .map(|seconds| crate::time::now().plus(Duration::from_secs(seconds)));
    let current = cluster::cluster(&api).await?;
    let request = UpdateCluster {
        rotate_worker_token: role == NodeRole::Worker,
        rotate_manager_token: role == NodeRole::Manager,
        token_expires_at: expires_at,
        token_uses: params.number("uses")?,
        ..UpdateCluster::of(&current)
    };
    ask(&api, request).await?;
    let changed = cluster::cluster(&api).await?;
    let token = api.cluster.join_token(&changed, role);
    Ok(Json(json!({ "Token": token })).into_response())
}

/// One line `{"Version": N}` per change of the managers' store, the first at once.
async fn watch(State(api): State<Api>, params: Params) -> ApiResult {
    cluster::require_manager(&api)?;
    let service_id = match params.get("service") {
        Some(text) => Some(cluster::service(&api, text).await?.service.id),
        None => None,
    };
    let events = api.cluster.watch(WatchRequest { service_id }).await?;
    let lines = events.map(|event| match event {
        Ok(WatchEvent::Changed { version }) => Ok(json!({ "Version": version })),
        Err(err) => Err(err.into()),
    });
    Ok(json_lines(&api, lines))
}

/// The leader's view of every node's networks, and every node's report on the paths to its peers.
async fn net_check(State(api): State<Api>) -> ApiResult {
    let mut known = ask(&api, NetworkCheck).await?;
    for _ in 0..CATCH_UP_ROUNDS {
        if !known.iter().any(is_behind) {
            break;
        }
        tokio::time::sleep(CATCH_UP_PAUSE).await;
        catch_up(&mut known, &ask(&api, NetworkCheck).await?);
    }
    let nodes = cluster::nodes(&api).await?;
    let asked = nodes.iter().map(async |view| {
        let id = view.node.id;
        let description = view.node.description.as_ref();
        let answer = match description.and_then(|description| description.bulk_addr) {
            Some(addr) => api.cluster.net_check(id, addr).await,
            None => Err(cluster::no_answer("its address is not known")),
        };
        let (said, error) = match answer {
            Ok(said) => (said, None),
            Err(err) => (NodeNetCheck::default(), Some(err.message)),
        };
        json!({
            "NodeID": id,
            "Name": view.node.display_name(),
            "State": view.node.status.state.as_str(),
            "Peers": said.peers,
            "TakenPorts": said.taken_ports,
            "Error": error,
        })
    });
    let checks = future::join_all(asked).await;
    Ok(Json(json!({ "Nodes": known, "Checks": checks })).into_response())
}

fn is_behind(view: &NodeNetworkView) -> bool {
    view.applied.is_some_and(|applied| applied < view.wanted)
}

/// Takes over what the nodes have applied since. The goal stays, or a busy cluster would never reach it.
fn catch_up(known: &mut [NodeNetworkView], later: &[NodeNetworkView]) {
    for view in known.iter_mut().filter(|view| is_behind(view)) {
        if let Some(now) = later.iter().find(|now| now.node_id == view.node_id) {
            view.applied = now.applied;
        }
    }
}

/// One reading of every node and its containers. A node that gives none has an `error`.
async fn usage(State(api): State<Api>) -> ApiResult {
    let mut nodes = cluster::nodes(&api).await?;
    nodes.sort_by_cached_key(|view| view.node.display_name());
    let asked = nodes.iter().map(async |view| {
        let node = &view.node;
        let answer = match node.description.as_ref().and_then(|description| description.bulk_addr) {
            // Waiting for it would hold up every reading.
            _ if node.status.state == NodeState::Down => Err("it is down".to_owned()),
            Some(addr) => api.cluster.usage(node.id, addr).await.map_err(|err| err.message),
            None => Err("its address is not known".to_owned()),
        };
        let said =
            answer.and_then(|text| serde_json::from_str(&text).map_err(|err| err.to_string()));
        let mut said = said.map_or_else(|error| json!({"error": error}), Value::Object);
        said["id"] = json!(node.id);
        said["name"] = json!(node.display_name());
        said["state"] = json!(node.status.state.as_str());
        said
    });
    Ok(Json(Value::Array(future::join_all(asked).await)).into_response())
}

/// New WireGuard keys on every node, or on the one that `node` names.
async fn rotate_keys(State(api): State<Api>, params: Params) -> ApiResult {
    let node_id = match params.get("node") {
        Some(text) => Some(cluster::node(&api, text).await?.node.id),
        None => None,
    };
    ask(&api, RotateNetworkKeys { node_id }).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn debug(State(api): State<Api>) -> ApiResult {
    Ok(Json(api.cluster.debug().await).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::{NodeId, Version};

    #[test]
    fn a_node_is_behind_until_it_has_what_was_wanted_when_the_check_began() {
        let view = |applied, wanted| NodeNetworkView {
            node_id: NodeId::from_bits(1),
            name: String::new(),
            mesh: None,
            wireguard: None,
            applied: Some(Version(applied)),
            wanted: Version(wanted),
        };
        let mut known = [view(5, 7)];
        catch_up(&mut known, &[view(6, 8)]);
        assert!(is_behind(&known[0]));
        catch_up(&mut known, &[view(7, 9)]);
        assert!(!is_behind(&known[0]));
    }
}
