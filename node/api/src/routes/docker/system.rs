//! The daemon itself: ping, version, information.

use crate::body::Typed;
use crate::caller::Permission::{Read, Write};
use crate::cluster;
use crate::convert::{self, local_out};
use crate::edge::table::{Route, get, post};
use crate::error::{ApiError, ApiResult};
use crate::json::Json;
use crate::routes::image_rights::login_reach;
use crate::state::Api;
use crate::version::{API_VERSION, API_VERSION_MIN, ApiVersion};
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};
use shoal_image::RegistryAuth;
use shoal_model::cluster::FormerManager;
use shoal_model::cluster::level::{self, FEATURE_LEVEL};
use shoal_model::control::NodeView;
use shoal_model::image::reference::registry_of_server;
use shoal_model::spec::platform::oci_architecture;
use shoal_model::{Node, NodeState, SERVER_VERSION, Timestamp};
use shoal_wire::docker::swarm::Swarm;
use shoal_wire::docker::system as wire;
use std::time::Duration;

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/_ping", Read.logged_in(), ping),
        get("/version", Read.logged_in(), version),
        get("/info", Read.logged_in(), info),
        get("/metrics", Read.admin(), metrics),
        post("/auth", Write.deployer(), login),
    ]
}

async fn metrics(State(api): State<Api>) -> Response {
    crate::metrics::answer(api.status.as_ref()).await
}

async fn ping(State(api): State<Api>) -> Response {
    // Advertise the classic builder (version 1) to non-admins, because only an admin may use the
    // BuildKit protocol.
    let builder =
        if api.status.settings().classic_builder || !api.caller.is_admin() { "1" } else { "2" };
    let local = api.lifecycle.local();
    let swarm = if local.control_available {
        "active/manager".to_owned()
    } else if local.state == crate::LocalState::Active {
        "active/worker".to_owned()
    } else {
        local.state.as_str().to_owned()
    };
    (
        [
            (header::CACHE_CONTROL, "no-cache, no-store, must-revalidate".to_owned()),
            (header::PRAGMA, "no-cache".to_owned()),
            (header::CONTENT_TYPE, "text/plain; charset=utf-8".to_owned()),
            (header::HeaderName::from_static("builder-version"), builder.to_owned()),
            (header::HeaderName::from_static("swarm"), swarm),
        ],
        "OK",
    )
        .into_response()
}

async fn version(State(api): State<Api>) -> ApiResult {
    let info = api.engine_unchecked().info().await?;
    let arch = oci_architecture(&info.architecture);
    let component = |name: &str, version: &str, details: &[(&str, &str)]| wire::Component {
        name: name.into(),
        version: version.into(),
        details: details.iter().map(|&(key, value)| (key.into(), value.into())).collect(),
    };
    let level = FEATURE_LEVEL.to_string();
    let details = [
        ("GitCommit", &*api.git_commit),
        ("ApiVersion", API_VERSION),
        ("MinAPIVersion", API_VERSION_MIN),
        ("Arch", arch),
        ("KernelVersion", info.kernel_version.as_str()),
        ("Os", "linux"),
        ("GoVersion", ""),
        ("BuildTime", ""),
        ("Experimental", "false"),
        ("FeatureLevel", level.as_str()),
    ];
    let version = wire::Version {
        platform: wire::Product { name: "Shoal".into() },
        components: vec![
            component("Engine", SERVER_VERSION, &details),
            component("Shoal", &api.version, &details[..1]),
        ],
        version: SERVER_VERSION.into(),
        shoal_version: api.version.to_string(),
        api_version: API_VERSION.into(),
        min_api_version: API_VERSION_MIN.into(),
        git_commit: api.git_commit.to_string(),
        os: "linux".into(),
        arch: arch.into(),
        kernel_version: info.kernel_version.clone(),
        ..wire::Version::default()
    };
    Ok(Json(version).into_response())
}

/// Longest time that an overview waits for the managers.
const OVERVIEW_TIMEOUT: Duration = Duration::from_secs(2);

async fn info(State(api): State<Api>, version: ApiVersion) -> ApiResult {
    let Ok(local_engine) = api.engine() else {
        return Ok(Json(info_for_team(&api, version).await?).into_response());
    };
    let mut engine = local_engine.info().await?;
    engine.event_listeners += api.events.listeners();
    let local = api.lifecycle.local();
    let mut out = wire::Info {
        n_fd: std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count),
        n_goroutines: tokio::runtime::Handle::current().metrics().num_alive_tasks(),
        system_time: crate::time::now().rfc3339(),
        shoal_version: api.version.to_string(),
        swarm: local_out::swarm(&local),
        ..local_out::info(engine, &local_engine.policy(), version)
    };
    out.swarm = api.caller.visible(out.swarm);
    if local.control_available {
        match tokio::time::timeout(OVERVIEW_TIMEOUT, overview(&api)).await {
            Ok(Ok((nodes, cluster))) => {
                out.swarm.cluster = Some(convert::cluster::write(&cluster, false));
                add_nodes(&mut out, &nodes, &cluster);
            }
            Ok(Err(err)) => out.swarm.error = err.message().into(),
            Err(_) => {
                out.swarm.error =
                    "the managers do not respond, so the quorum may be lost: run `shoal node ls` \
                     to see which are missing"
                        .into();
            }
        }
    }
    api.status.settings().show(&mut out);
    Ok(Json(out).into_response())
}

/// Returns the minimum that clients need to know about the daemon. It reveals nothing about
/// containers, settings or problems.
async fn info_for_team(api: &Api, version: ApiVersion) -> ApiResult<wire::Info> {
    let engine = api.engine_unchecked();
    let all = local_out::info(engine.info().await?, &engine.policy(), version);
    let local = api.lifecycle.local();
    let mut swarm = wire::SwarmInfo { error: String::new(), ..local_out::swarm(&local) };
    // A client takes the cluster's id as the sign that this manager has a leader, so the id is
    // included only if the leader answers in time.
    let nodes = tokio::time::timeout(OVERVIEW_TIMEOUT, cluster::nodes(api)).await;
    let nodes = match nodes {
        Ok(Err(err)) if err.status() == StatusCode::FORBIDDEN => Some(Vec::new()),
        Ok(answer) => answer.ok(),
        Err(_) => None,
    };
    if let (Some(nodes), Some(id)) = (nodes, local.cluster_id) {
        // Use the Unix epoch as a placeholder, because Docker's client fails on an empty timestamp.
        let never = || crate::time::rfc3339(Timestamp(0));
        let (id, created_at, updated_at) = (id.to_string(), never(), never());
        swarm.cluster = Some(Swarm { id, created_at, updated_at, ..Swarm::default() });
        swarm.nodes = Some(nodes.len());
        swarm.managers = Some(nodes.iter().filter(|view| view.node.manager.is_some()).count());
        swarm.feature_level = nodes.first().map(|view| view.cluster_level);
    }
    Ok(wire::Info {
        name: all.name,
        os_type: all.os_type,
        architecture: all.architecture,
        index_server_address: all.index_server_address,
        server_version: all.server_version,
        shoal_version: api.version.to_string(),
        system_time: crate::time::now().rfc3339(),
        swarm,
        ..wire::Info::default()
    })
}

async fn overview(api: &Api) -> ApiResult<(Vec<NodeView>, shoal_model::Cluster)> {
    Ok((cluster::nodes(api).await?, cluster::cluster(api).await?))
}

fn add_nodes(info: &mut wire::Info, views: &[NodeView], cluster: &shoal_model::Cluster) {
    let nodes: Vec<_> = views.iter().map(|view| &view.node).collect();
    let level = views.first().map_or(1, |view| view.cluster_level.max(1));
    info.swarm.nodes = Some(nodes.len());
    info.swarm.managers = Some(nodes.iter().filter(|node| node.manager.is_some()).count());
    info.swarm.feature_level = Some(level);
    let unread_key = cluster.next_unlock_key.as_ref().map(|_| {
        "the new unlock key takes effect only after it has been read: run `shoal swarm unlock-key`".to_owned()
    });
    let trust = Some(cluster.trust());
    let late = level::names(&nodes, |node| {
        node.description.as_ref().is_none_or(|description| description.trust != trust)
    });
    let rotation = late.filter(|_| cluster.root_rotation.is_some());
    let rotation = rotation.map(|names| {
        format!(
            "the rotation of the root certificate is waiting for {names}: start or remove those \
             nodes"
        )
    });
    let full = level::names(&nodes, |node| node.disk_shortage().is_some());
    let full = full.map(|names| {
        format!(
            "these nodes are nearly out of disk space and accept no new tasks: {names}; free some \
             space on them"
        )
    });
    let is_unheard =
        |node: &Node| node.status.state == NodeState::Unknown && !node.status.message.is_empty();
    let unheard = level::names(&nodes, is_unheard).zip(nodes.iter().find(|node| is_unheard(node)));
    let unheard =
        unheard.map(|(names, node)| format!("no contact with {names}: {}", node.status.message));
    let failure = &cluster.backups.last_failure;
    let success = cluster.backups.last_success.as_ref();
    info.swarm.last_backup = success.map(|last_success| crate::time::rfc3339(last_success.at));
    info.swarm.last_rehearsal = cluster.restore_tests.proved_at.map(crate::time::rfc3339);
    let failed = failure.as_ref().map(|failure| format!("has failed: {}", failure.reason));
    let backup =
        failed.or_else(|| Some(format!("had trouble: {}", success?.made.warning.as_ref()?)));
    let backup = backup.map(|text| format!("the last backup of the cluster's state {text}"));
    let all = [level::warning(&nodes, level), unread_key, rotation, unheard, full, backup];
    let corrected = nodes.iter().filter_map(|node| {
        Some(format!("node `{}`: {}", node.display_name(), node.corrections()?))
    });
    let is_removed = |former: &&FormerManager| {
        !former.is_being_shut_out && nodes.iter().all(|node| node.id != former.node_id)
    };
    let removed = cluster.former_managers.iter().filter(is_removed).map(FormerManager::advice);
    for warning in all.into_iter().flatten().chain(corrected).chain(removed) {
        info.warnings.get_or_insert_default().push(format!("WARNING: {warning}"));
    }
}

/// Checks the credentials in the body against the registry that the body specifies.
async fn login(State(api): State<Api>, Typed(body, _): Typed<wire::AuthConfig>) -> ApiResult {
    let wire::AuthConfig { username, password, serveraddress: server, .. } = body;
    let identity = body.identitytoken;
    let bearer = body.registrytoken;
    let auth = match (bearer.is_empty(), identity.is_empty()) {
        (false, _) => RegistryAuth::Bearer(bearer),
        (true, false) => RegistryAuth::Identity(identity.clone()),
        (true, true) => RegistryAuth::Basic { username, password },
    };
    let registry = registry_host(&server);
    let reach = login_reach(&api, registry).await?;
    match api.engine_unchecked().registry_login(registry, auth, reach).await? {
        None => Ok(Json(wire::LoginResult {
            status: "Login Succeeded".into(),
            identity_token: identity,
        })
        .into_response()),
        Some(reason) => Err(ApiError::new(
            StatusCode::UNAUTHORIZED,
            format!("login to `{registry}` failed: {reason}; check the user name and password"),
        )),
    }
}

/// Returns the registry's `host[:port]` for the server name that a client has sent. Docker Hub has
/// several aliases.
fn registry_host(server: &str) -> &str {
    registry_of_server(server).unwrap_or("docker.io")
}
