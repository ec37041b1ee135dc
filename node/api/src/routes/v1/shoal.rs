//! The smaller routes of `/shoal/v1`: explanations, tokens, images between nodes, the mesh and
//! usage.

use crate::caller::Permission::{Read, ReadSensitive, Write};
use crate::cluster::{self, ask};
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult};
use crate::ops::ImagePush;
use crate::state::Api;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use shoal_model::cluster::JoinSecret;
use shoal_model::control::request::{
    CreateJoinToken, ExplainService, NetworkCheck, RotateNetworkKeys, UpdateCluster,
};
use shoal_model::control::{NodeNetworkView, NodeRefusal, TaskExplanation};
use shoal_model::image::reference::Reference;
use shoal_model::messages::images::{CopyProgress, SecondCopy};
use shoal_model::rpc::RpcError;
use shoal_model::task::Refusal;
use shoal_model::{Node, NodeRole, ServiceId};
use shoal_overlay_net::{NodeNetCheck, PeerCheck, PeerPath};
use shoal_queries::questions::{CheckNetwork, ReadUsage};
use shoal_transport::{JoinToken, ca};
use shoal_wire::v1::{cluster as wire, image, mesh, plan, service, usage};
use std::time::Duration;

/// How many times a network check is retried while a change has not yet reached a node.
const CATCH_UP_ROUNDS: usize = 20;
const CATCH_UP_PAUSE: Duration = Duration::from_millis(50);

pub(super) fn routes() -> Vec<Route> {
    vec![
        // An explanation quotes the errors of tasks, so it needs `ReadSensitive`.
        v1(&service::EXPLAIN, ReadSensitive.viewer(), explain),
        v1(&image::SECOND_COPY, Read.viewer(), second_copy),
        v1(&image::PUSH, Write.admin(), push_image),
        v1(&wire::TOKENS, Read.admin(), tokens),
        v1(&wire::ROTATE_TOKEN, Write.admin(), rotate_token).secret(),
        v1(&wire::CREATE_TOKEN, Write.admin(), create_token).secret(),
        v1(&usage::USAGE, Read.viewer(), usage),
        v1(&mesh::CHECK, Read.admin(), net_check),
        v1(&mesh::ROTATE_KEYS, Write.admin(), rotate_keys),
    ]
}

async fn explain(api: Api, call: V1) -> ApiResult<service::Explanation> {
    let id = cluster::service(&api, &call.name).await?.service.id;
    explanation_of(&api, id).await
}

pub(super) async fn explanation_of(api: &Api, id: ServiceId) -> ApiResult<service::Explanation> {
    let node = |node: NodeRefusal| service::NodeRefusals {
        node_id: node.node_id.to_string(),
        node_name: node.node_name,
        refusals: node.refusals.into_iter().map(write_refusal).collect(),
    };
    let task = |task: TaskExplanation| service::TaskExplanation {
        task_id: task.task_id.to_string(),
        name: task.name,
        state: task.state,
        reason: task.reason,
        fix: task.fix,
        nodes: task.nodes.into_iter().map(node).collect(),
        recovered: task.recovered,
    };
    let found = ask(api, ExplainService(id)).await?;
    let tasks = found.tasks.into_iter().map(task).collect();
    Ok(service::Explanation { summary: found.summary, tasks })
}

pub(super) fn write_refusal(Refusal { filter, reason, fix, nodes }: Refusal) -> plan::Refusal {
    plan::Refusal { filter: <&str>::from(filter).to_owned(), reason, fix, nodes }
}

async fn push_image(api: Api, call: V1<image::ImageQuery>) -> ApiResult<image::Pushed> {
    let name = Reference::parse(&call.query.name).map_err(|err| ApiError::field("name", err))?;
    let nodes = nodes_by_name(&api).await?;
    let ImagePush { digest, nodes } = api.images.push_image(name, nodes).await?;
    let nodes = nodes.into_iter().map(|(node_name, taken)| match taken {
        Ok(bytes) => image::NodePush { node_name, bytes, error: None },
        Err(error) => image::NodePush { node_name, bytes: 0, error: Some(error.message) },
    });
    Ok(image::Pushed { digest: digest.to_string(), nodes: nodes.collect() })
}

async fn nodes_by_name(api: &Api) -> ApiResult<Vec<Node>> {
    let mut nodes: Vec<_> = cluster::nodes(api).await?.into_iter().map(|view| view.node).collect();
    nodes.sort_by_cached_key(Node::display_name);
    Ok(nodes)
}

async fn second_copy(api: Api, call: V1) -> ApiResult<image::SecondCopy> {
    let service_id = cluster::service(&api, &call.name).await?.service.id;
    second_copy_of(&api, service_id).await
}

pub(super) async fn second_copy_of(
    api: &Api,
    service_id: ServiceId,
) -> ApiResult<image::SecondCopy> {
    Ok(match api.images.second_copy(service_id).await? {
        SecondCopy::Done => image::SecondCopy::Done,
        SecondCopy::Unknown => image::SecondCopy::Unknown,
        SecondCopy::Missing { image, holder, progress } => {
            let progress = match progress {
                CopyProgress::Impossible => image::CopyProgress::Impossible,
                CopyProgress::Ordered => image::CopyProgress::Ordered,
                CopyProgress::Transferring => image::CopyProgress::Transferring,
            };
            image::SecondCopy::Missing { image: image.familiar(), holder, progress }
        }
    })
}

async fn tokens(api: Api, _: V1) -> ApiResult<wire::TokenStates> {
    let cluster = cluster::cluster(&api).await?;
    let now = crate::time::now();
    let state = |secret: &JoinSecret| match (secret.expires_at, secret.uses_left) {
        (Some(end), _) if now > end => wire::TokenState::Expired,
        (_, Some(0)) => wire::TokenState::UsedUp,
        _ => wire::TokenState::Valid,
    };
    let worker = state(&cluster.worker_secret);
    let manager = state(&cluster.manager_secret);
    Ok(wire::TokenStates { worker, manager })
}

async fn rotate_token(api: Api, call: V1<wire::RotateTokenQuery>) -> ApiResult<wire::NewToken> {
    let wire::RotateTokenQuery { role, expires_seconds, uses } = call.query;
    let role = read_role(role);
    let expiry = |seconds| crate::time::now().plus(Duration::from_secs(seconds));
    let request = UpdateCluster {
        rotate_worker_token: role == NodeRole::Worker,
        rotate_manager_token: role == NodeRole::Manager,
        token_expires_at: expires_seconds.map(expiry),
        token_uses: uses,
        ..UpdateCluster::of(&cluster::cluster(&api).await?)
    };
    ask(&api, request).await?;
    let changed = cluster::cluster(&api).await?;
    Ok(wire::NewToken { token: api.lifecycle.join_token(&changed, role) })
}

async fn create_token(api: Api, call: V1<wire::CreateTokenQuery>) -> ApiResult<wire::NewToken> {
    let secret = JoinToken::secret_from_bits(rand::random());
    ask(&api, CreateJoinToken { role: read_role(call.query.role), secret: secret.clone() }).await?;
    let root_digest = ca::sha256(&cluster::cluster(&api).await?.root_ca.certificate_der);
    Ok(wire::NewToken { token: JoinToken { root_digest, secret }.to_string() })
}

const fn read_role(role: wire::Role) -> NodeRole {
    match role {
        wire::Role::Worker => NodeRole::Worker,
        wire::Role::Manager => NodeRole::Manager,
    }
}

async fn net_check(api: Api, _: V1) -> ApiResult<mesh::MeshCheck> {
    let mut known = ask(&api, NetworkCheck).await?;
    for _ in 0..CATCH_UP_ROUNDS {
        if !known.iter().any(is_behind) {
            break;
        }
        tokio::time::sleep(CATCH_UP_PAUSE).await;
        catch_up(&mut known, &ask(&api, NetworkCheck).await?);
    }
    let nodes = nodes_by_name(&api).await?;
    let reports = api.nodes().ask_all(&nodes, &CheckNetwork).await;
    let checks = reports.into_iter().map(|(node, report)| {
        write_check(node, known.iter().find(|view| view.node_id == node.id), report)
    });
    Ok(mesh::MeshCheck { nodes: checks.collect() })
}

fn write_check(
    node: &Node,
    view: Option<&NodeNetworkView>,
    report: Result<NodeNetCheck, RpcError>,
) -> mesh::NodeCheck {
    let error = report.as_ref().err().map(ToString::to_string);
    let NodeNetCheck { peers, taken_ports, firewall_warnings } = report.unwrap_or_default();
    let device = view.and_then(|view| view.wireguard.as_ref());
    mesh::NodeCheck {
        id: node.id.to_string(),
        name: node.display_name(),
        state: node.status.state.as_str().to_owned(),
        ipv4: view.and_then(|view| Some(view.mesh?.ipv4)),
        ipv6: view.and_then(|view| Some(view.mesh?.ipv6)),
        wire_guard: device.map(|device| mesh::WireGuard {
            public_key: BASE64_STANDARD.encode(device.public_key),
            port: device.port,
            backend: device.backend.as_str().to_owned(),
        }),
        applied_version: view.and_then(|view| Some(view.applied?.0)),
        wanted_version: view.map_or(0, |view| view.wanted.0),
        peers: peers.into_iter().map(write_peer).collect(),
        taken_ports: taken_ports.iter().map(ToString::to_string).collect(),
        firewall_warnings,
        error,
    }
}

fn write_peer(peer: PeerCheck) -> mesh::Peer {
    let (path, relay_id) = match peer.path {
        PeerPath::Direct => (mesh::PeerPath::Direct, None),
        PeerPath::Relay(by) => (mesh::PeerPath::Relay, Some(by.to_string())),
        PeerPath::None => (mesh::PeerPath::None, None),
    };
    mesh::Peer {
        id: peer.node_id.to_string(),
        name: peer.name,
        path,
        relay_id,
        endpoint: peer.endpoint,
        handshake_age_ms: peer.handshake_age_ms,
        round_trip_us: peer.rtt_p50_us,
        mtu: peer.mtu,
        received_bytes: peer.rx_bytes,
        sent_bytes: peer.tx_bytes,
        probes_sent: peer.probes_sent,
        probes_answered: peer.probes_answered,
        suspect: peer.suspect,
    }
}

fn is_behind(view: &NodeNetworkView) -> bool {
    view.applied.is_some_and(|applied| applied < view.wanted)
}

/// Copies `applied` from `later` for each node that is behind. The target version that the node has
/// to reach is not updated. Otherwise, in a busy cluster, the node would never catch up.
fn catch_up(known: &mut [NodeNetworkView], later: &[NodeNetworkView]) {
    for view in known.iter_mut().filter(|view| is_behind(view)) {
        if let Some(now) = later.iter().find(|now| now.node_id == view.node_id) {
            view.applied = now.applied;
        }
    }
}

async fn usage(api: Api, _: V1) -> ApiResult<Vec<usage::NodeUsage>> {
    let nodes = nodes_by_name(&api).await?;
    let visible = cluster::visible_service_names(&api).await?;
    let is_seen = |container: &usage::ContainerUsage| match (&container.service, &visible) {
        (Some(service), Some(names)) => names.contains(service),
        (_, visible) => visible.is_none(),
    };
    let mut readings = api.nodes().ask_all(&nodes, &ReadUsage).await;
    for reading in readings.iter_mut().filter_map(|(_, reading)| reading.as_mut().ok()) {
        reading.containers.retain(is_seen);
    }
    let rows = readings.into_iter().map(|(node, reading)| usage::NodeUsage {
        id: node.id.to_string(),
        name: node.display_name(),
        state: node.status.state.as_str().to_owned(),
        error: reading.as_ref().err().map(ToString::to_string),
        reading: reading.ok(),
    });
    Ok(rows.collect())
}

async fn rotate_keys(api: Api, call: V1<mesh::RotateKeysQuery>) -> ApiResult<()> {
    let node_id = match &call.query.node {
        Some(text) => Some(cluster::node(&api, text).await?.node.id),
        None => None,
    };
    ask(&api, RotateNetworkKeys { node_id }).await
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
