//! Routes for the cluster itself: init, join, leave, settings and tokens.

use crate::body::Typed;
use crate::caller::Permission::{ReadSensitive, Write};
use crate::cluster::{self, ask, require_manager};
use crate::convert::cluster as convert;
use crate::convert::mirror::Mirror as _;
use crate::edge::table::{Route, get, post};
use crate::error::{ApiError, ApiResult};
use crate::json::{Json, done};
use crate::ops::{InitOptions, JoinOptions, LocalState};
use crate::request::Params;
use crate::state::Api;
use axum::extract::State;
use axum::response::IntoResponse;
use http::StatusCode;
use shoal_engine::ListFilter;
use shoal_model::cluster::Redacted;
use shoal_model::control::PlannedChange;
use shoal_model::control::request::UpdateCluster;
use shoal_model::rpc::ErrorCode;
use shoal_model::{ClusterSpec, NodeRole, NodeState, Version};
use shoal_wire::docker::settings::AS_FIELDS;
use shoal_wire::docker::swarm::{InitRequest, JoinRequest, JoinTokens, SwarmSpec};
use shoal_wire::docker::value::Sensitive;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long `init` waits for the node to be ready.
const READY_WAIT_MAX: Duration = Duration::from_secs(2);
const READY_PERIOD: Duration = Duration::from_millis(5);

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/swarm", ReadSensitive.admin(), inspect).secret(),
        post("/swarm/init", Write.admin(), init),
        post("/swarm/join", Write.admin(), join),
        post("/swarm/leave", Write.admin(), leave),
        post("/swarm/update", Write.admin(), update),
    ]
}

async fn inspect(State(api): State<Api>, params: Params) -> ApiResult {
    let cluster = cluster::cluster(&api).await?;
    let token = |role| Sensitive(api.lifecycle.join_token(&cluster, role));
    let mut swarm = convert::write(&cluster, params.flag(AS_FIELDS));
    swarm.join_tokens =
        Some(JoinTokens { worker: token(NodeRole::Worker), manager: token(NodeRole::Manager) });
    Ok(Json(swarm).into_response())
}

fn require_no_cluster(api: &Api) -> ApiResult<()> {
    match api.lifecycle.local().state {
        LocalState::Inactive => Ok(()),
        LocalState::Pending => Err(ApiError::unavailable(
            "This node is already joining a swarm: wait, or leave with \"docker swarm leave \
             --force\".",
        )),
        LocalState::Error(reason) => Err(ApiError::unavailable(format!(
            "This node could not return to its swarm ({reason}). Join that swarm again, or use \"docker swarm leave \
             --force\" to forget it."
        ))),
        LocalState::Active | LocalState::Locked => Err(ApiError::unavailable(
            "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join another \
                 one.",
        )),
    }
}

async fn init(State(api): State<Api>, Typed(body, at): Typed<InitRequest>) -> ApiResult {
    let mut base = ClusterSpec::default();
    convert::address_pools(&body, &mut base, &at)?;
    base.data_path_port = match body.data_path_port {
        0 => None,
        1..1024 => return Err(at.error("DataPathPort", "expected a port from 1024 to 65535")),
        port => Some(port),
    };
    let (mut spec, signing_ca) = convert::read_spec(body.spec, &base, &at.field("Spec"))?;
    if signing_ca.as_ref().is_some_and(|root| !root.has_key()) {
        let reason = "the first manager signs its own certificate: give the key, or change to this \
             root afterwards with `swarm ca --rotate --ca-cert FILE --external-ca …`";
        return Err(at.error("Spec.CAConfig.SigningCAKey", reason));
    }
    spec.autolock |= body.auto_lock_managers;
    let options = InitOptions {
        listen_addr: body.listen_addr,
        advertise_addr: body.advertise_addr,
        data_path_addr: body.data_path_addr,
        force_new_cluster: body.force_new_cluster,
        spec,
        signing_ca,
        availability: body.availability.unwrap_or_default().mirror(),
    };
    let local = api.lifecycle.local();
    if !options.force_new_cluster {
        require_no_cluster(&api)?;
    } else if local.state != LocalState::Inactive && !local.is_kept_out {
        require_manager(&api)?;
    }
    let node_id = api.lifecycle.init(options).await?;
    // Scripts inspect the node, or create a global service, right after `init`, so the answer waits
    // for the node to be ready.
    let ready = async {
        while let Ok(view) = cluster::node(&api, "self").await
            && (view.node.status.state != NodeState::Ready
                || (view.node.mesh.is_none()
                    && view
                        .node
                        .description
                        .is_some_and(|description| description.wireguard.is_some())))
        {
            tokio::time::sleep(READY_PERIOD).await;
        }
    };
    if tokio::time::timeout(READY_WAIT_MAX, ready).await.is_err() {
        tracing::debug!("the first node is not ready yet");
    }
    Ok(Json(node_id.to_string()).into_response())
}

async fn join(State(api): State<Api>, Typed(body, at): Typed<JoinRequest>) -> ApiResult {
    let options = JoinOptions {
        listen_addr: body.listen_addr,
        advertise_addr: body.advertise_addr,
        data_path_addr: body.data_path_addr,
        remote_addrs: body.remote_addrs,
        token: Redacted(body.join_token.0),
        availability: body.availability.unwrap_or_default().mirror(),
    };
    if options.remote_addrs.is_empty() {
        return Err(at.error("RemoteAddrs", "at least one manager address is required"));
    }
    if options.token.0.is_empty() {
        return Err(at.error("JoinToken", "a join token is required"));
    }
    match api.lifecycle.local().state {
        // A node that could not resume its membership may join again. With the same key it keeps
        // its identity.
        LocalState::Error(_) => api.lifecycle.join(options).await?,
        // A member that has lost its managers may use a join to learn their addresses. Any other
        // member gets Docker's refusal.
        LocalState::Active => match api.lifecycle.join(options).await {
            Err(err) if err.code != ErrorCode::Unavailable => require_no_cluster(&api)?,
            joined => joined?,
        },
        LocalState::Inactive | LocalState::Pending | LocalState::Locked => {
            require_no_cluster(&api)?;
            api.lifecycle.join(options).await?;
        }
    }
    Ok(StatusCode::OK.into_response())
}

async fn leave(State(api): State<Api>, params: Params) -> ApiResult {
    // A forced leave also cleans up the remains of a damaged membership, on a node that has
    // therefore started outside any cluster.
    let force = params.flag("force");
    if !force && api.lifecycle.local().state == LocalState::Inactive {
        return Err(ApiError::unavailable("This node is not part of a swarm"));
    }
    let warnings = volumes_left_behind(&api).await;
    api.lifecycle.leave(force).await.map_err(|err| match err.code {
        ErrorCode::FailedPrecondition => ApiError::unavailable(err.message),
        _ => err.into(),
    })?;
    Ok(done(warnings))
}

/// Returns the names of the local volumes that this node's running tasks mount. This queries the
/// engine, because a node may leave while no manager is reachable.
async fn volumes_left_behind(api: &Api) -> Vec<String> {
    let running =
        api.engine_unchecked().list_shared(ListFilter::default()).await.unwrap_or_default();
    let tasks = running.iter().filter(|container| container.config.owner.task().is_some());
    let mounts = tasks.flat_map(|container| container.mounts.iter());
    let named = mounts.filter(|mount| mount.driver() == "local" && !mount.anonymous);
    let names: BTreeSet<_> = named.map(|mount| &mount.name).collect();
    let warning = |name| {
        format!(
            "volume `{name}` stays on this machine; its tasks will wait for it or fail over to an \
             older standby copy: run `shoal svc explain` on a manager to see what to do"
        )
    };
    names.into_iter().map(warning).collect()
}

/// Reads the object version on which an update is based.
pub(super) fn version(params: &Params) -> ApiResult<Version> {
    match params.number("version")? {
        Some(version) => Ok(Version(version)),
        None => Err(ApiError::bad_request("invalid version: a version number is required")),
    }
}

async fn update(
    State(api): State<Api>,
    params: Params,
    Typed(body, at): Typed<SwarmSpec>,
) -> ApiResult {
    require_manager(&api)?;
    let current = cluster::cluster(&api).await?;
    let accepts_routes = convert::accepts_label_routes(&body);
    let (spec, signing_ca) = convert::read_spec(body, &current.spec, &at)?;
    if spec.traefik_labels && (!current.spec.traefik_labels || spec.traefik != current.spec.traefik)
    {
        let change = PlannedChange::TraefikLabels(Box::new(spec.traefik.clone()));
        cluster::review(&api, change, accepts_routes).await?;
    }
    let unseals = current.spec.autolock && !spec.autolock;
    let request = UpdateCluster {
        version: version(&params)?,
        spec: Box::new(spec),
        signing_ca,
        rotate_unlock_key: params.flag("rotateManagerUnlockKey"),
        rotate_worker_token: params.flag("rotateWorkerToken"),
        rotate_manager_token: params.flag("rotateManagerToken"),
        ..UpdateCluster::of(&current)
    };
    ask(&api, request).await?;
    if unseals {
        api.lifecycle.settle_keys().await?;
    }
    Ok(StatusCode::OK.into_response())
}
