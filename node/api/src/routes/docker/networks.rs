//! Networks: the engine's own, and those of the cluster.

use crate::body::Typed;
use crate::caller::Permission::{Read, Write};
use crate::cluster::{self, ask};
use crate::convert::network_out::{self, Around};
use crate::convert::{endpoint_in, local_network, network_in};
use crate::edge::table::{Route, delete, get, post};
use crate::error::{ApiError, ApiResult};
use crate::json::Json;
use crate::request::{Filters, Params, labels_allow_pruning, labels_match, passes};
use crate::state::Api;
use axum::extract::{Path, State};
use axum::response::IntoResponse;
use http::StatusCode;
use shoal_engine::NetworkInfo;
use shoal_engine::{Driver, NamePatterns};
use shoal_model::NetworkId;
use shoal_model::control::NetworkView;
use shoal_model::control::request::{CreateNetwork, GetNetwork, RemoveNetwork};
use shoal_model::network::{CLUSTER_NETWORK_LABEL, NetworkSpec};
use shoal_model::spec::NodeNetwork;
use shoal_wire::docker::network as wire;
use shoal_wire::docker::usage::{PruneReport, Pruned};
use shoal_wire::go::non_empty;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Longest time that a list waits for the managers before it shows this node's own networks only.
const MANAGERS_TIMEOUT: Duration = Duration::from_secs(2);

const FILTERS: [&str; 7] = ["name", "id", "driver", "type", "scope", "label", "dangling"];

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/networks", Read.viewer(), list),
        get("/networks/", Read.viewer(), list),
        post("/networks/create", Write.deployer(), create),
        post("/networks/prune", Write.admin(), prune),
        get("/networks/{id}", Read.viewer(), inspect),
        delete("/networks/{id}", Write.deployer(), remove),
        post("/networks/{id}/connect", Write.admin(), connect),
        post("/networks/{id}/disconnect", Write.admin(), disconnect),
    ]
}

async fn list(State(api): State<Api>, params: Params) -> ApiResult {
    let filters = params.filters(&FILTERS)?;
    let dangling = flag(&filters, "dangling")?;
    if let Some(other) = filters
        .get("type")
        .into_iter()
        .flatten()
        .find(|kind| !matches!(kind.as_str(), "builtin" | "custom"))
    {
        return Err(ApiError::bad_request(format!("invalid filter: 'type'='{other}'")));
    }
    let (mut local, shared) = match api.engine() {
        Ok(engine) => (engine.network_list().await?, of_cluster(&api).await),
        Err(_) => (Vec::new(), cluster::networks(&api).await?),
    };
    local.retain(|info| dangling.is_none_or(|wanted| wanted == is_unused_here(info)));
    let mut rows: Vec<_> = local.iter().map(|info| local_network::summary(&info.network)).collect();
    for view in shared {
        // This node's instance of a cluster network has the same id, so its row is dropped to avoid
        // a duplicate.
        rows.retain(|row| row.id != view.network.id.to_string());
        if dangling.is_none() || dangling == Some(is_unused(&api, &view).await?) {
            rows.push(network_out::summary(&view.network));
        }
    }
    if dangling != Some(true) {
        rows.extend(on_worker(&api).iter().map(|view| network_out::summary(&view.network)));
    }
    let names = NamePatterns::parse(filters.get("name").map_or(&[], Vec::as_slice))?;
    rows.retain(|row| matches(row, &filters, &names));
    Ok(Json(rows).into_response())
}

/// Returns the cluster's networks, or none if the managers don't respond in time.
async fn of_cluster(api: &Api) -> Vec<NetworkView> {
    if !api.lifecycle.local().control_available {
        return Vec::new();
    }
    match tokio::time::timeout(MANAGERS_TIMEOUT, cluster::networks(api)).await {
        Ok(Ok(views)) => views,
        Ok(Err(err)) => {
            tracing::warn!(err = err.message(), "failed to list the cluster's networks");
            Vec::new()
        }
        Err(_) => {
            tracing::warn!(
                "failed to list the cluster's networks: the managers are not responding"
            );
            Vec::new()
        }
    }
}

/// Returns the overlay networks in a worker's local state.
fn on_worker(api: &Api) -> Vec<NetworkView> {
    let overlay = api
        .engine()
        .ok()
        .and_then(|engine| engine.overlay())
        .filter(|_| !api.lifecycle.local().control_available);
    overlay.map(|overlay| network_out::views_of(&overlay.state())).unwrap_or_default()
}

/// Finds a network of this node's engine. Such networks are visible only to admins.
fn find_local(api: &Api, text: &str) -> ApiResult<Option<Arc<shoal_engine::Network>>> {
    let Ok(engine) = api.engine() else { return Ok(None) };
    Ok(engine.network_find(text)?)
}

/// Returns the id of the cluster network of which this local network is an instance.
fn cluster_id(network: &shoal_engine::Network) -> Option<&String> {
    network.labels.get(CLUSTER_NETWORK_LABEL)
}

/// This node's instance of a network of the cluster, by that network's name or id.
async fn instance(api: &Api, text: &str) -> ApiResult<Option<NetworkInfo>> {
    let mut all = api.engine()?.network_list().await?.into_iter();
    Ok(all.find(|it| {
        cluster_id(&it.network).is_some_and(|id| it.network.name == text || id.starts_with(text))
    }))
}

async fn inspect_on_worker(api: &Api, text: &str, params: &Params) -> ApiResult {
    let views = on_worker(api);
    let by_name = views.iter().find(|view| view.network.spec.name == text);
    let by_id = || views.iter().find(|view| view.network.id.to_string().starts_with(text));
    let Some(view) = by_name.or_else(by_id) else {
        let info = instance(api, text).await?.ok_or_else(|| not_found(text))?;
        return Ok(Json(local_network::inspect(&info, params.version)).into_response());
    };
    let state = api.engine()?.overlay().map(|overlay| overlay.state()).unwrap_or_default();
    let around = Around {
        containers: api.engine()?.containers_in(&view.network.id.to_string()).await?,
        nodes: &[],
        ports: state.services.values().map(|service| (service.id, service.ports.clone())).collect(),
        verbose: params.flag("verbose"),
    };
    Ok(Json(network_out::inspect(view, &around)).into_response())
}

fn flag(filters: &Filters, key: &str) -> ApiResult<Option<bool>> {
    let Some(value) = filters.get(key).and_then(|values| values.first()) else {
        return Ok(None);
    };
    match value.as_str() {
        "true" | "1" => Ok(Some(true)),
        "false" | "0" => Ok(Some(false)),
        other => Err(ApiError::bad_request(format!("invalid filter '{key}={other}'"))),
    }
}

fn is_unused_here(info: &NetworkInfo) -> bool {
    !info.network.is_predefined() && info.containers.is_empty()
}

/// Whether a cluster network is unused. The network is queried again, because list results don't
/// include its services and endpoints.
async fn is_unused(api: &Api, listed: &NetworkView) -> ApiResult<bool> {
    match ask(api, GetNetwork(listed.network.id)).await {
        Ok(view) => {
            Ok(!view.network.spec.ingress && view.services.is_empty() && view.endpoints.is_empty())
        }
        Err(err) if err.status() == StatusCode::NOT_FOUND => Ok(false),
        Err(err) => Err(err),
    }
}

fn matches(row: &wire::Network, filters: &Filters, names: &NamePatterns) -> bool {
    let kind = if network_in::BUILTIN.contains(&row.name.as_str()) { "builtin" } else { "custom" };
    names.matches(&row.name)
        && passes(filters, "id", |value| row.id.starts_with(value))
        && passes(filters, "driver", |value| row.driver == value)
        && passes(filters, "scope", |value| row.scope == value)
        && passes(filters, "type", |value| kind == value)
        && labels_match(&row.labels, filters.get("label"))
}

async fn inspect(State(api): State<Api>, Path(id): Path<String>, params: Params) -> ApiResult {
    let wanted = |scope: &str| params.get("scope").is_none_or(|asked| asked == scope);
    if wanted("local")
        && let Some(network) = find_local(&api, &id)?
        && cluster_id(&network).is_none()
    {
        let info = api.engine()?.network_inspect(&network.id).await?;
        return Ok(Json(local_network::inspect(&info, params.version)).into_response());
    }
    if !wanted("swarm") {
        return Err(not_found(&id));
    }
    if !api.lifecycle.local().control_available {
        return inspect_on_worker(&api, &id, &params).await;
    }
    // Clients look a network up in the scope `swarm` before they put its id into a service, so this
    // node-local network is reported in that scope.
    if NodeNetwork::named(&id).is_some() && api.caller.is_admin() {
        let local = local_network::summary(&api.engine()?.network_inspect(&id).await?.network);
        return Ok(Json(wire::Network { id, scope: "swarm".into(), ..local }).into_response());
    }
    let view = cluster::network(&api, &id).await?;
    let network_id = view.network.id.to_string();
    let nodes = cluster::nodes(&api).await?;
    let verbose = params.flag("verbose");
    let containers = match api.engine() {
        Ok(engine) => engine.containers_in(&network_id).await?,
        Err(_) => Vec::new(),
    };
    let mut around = Around { containers, nodes: &nodes, ports: BTreeMap::new(), verbose };
    if verbose {
        let services = cluster::services(&api).await?.into_iter();
        around.ports = services.map(|view| (view.service.id, view.service.ports)).collect();
    }
    let mut out = network_out::inspect(&view, &around);
    if view.network.spec.local.is_none() && params.version.since(52) {
        out.status = Some(network_out::status(&view));
    }
    if view.network.spec.local.is_some()
        && api.caller.is_admin()
        && let Some(info) = instance(&api, &network_id).await?
    {
        let wire::Network { containers, enable_ipv6, ipam, options, .. } =
            local_network::inspect(&info, params.version);
        out = wire::Network { containers, enable_ipv6, ipam, options, ..out };
    }
    Ok(Json(out).into_response())
}

fn not_found(name: &str) -> ApiError {
    ApiError::not_found(format!("network {name} not found"))
}

async fn create(State(api): State<Api>, Typed(body, at): Typed<wire::NetworkCreate>) -> ApiResult {
    api.audit.object(&body.name, None);
    let (id, warning) = match local_network::driver(&body.driver)? {
        Driver::Overlay => create_in_cluster(&api, network_in::network_spec(body, &at)?).await?,
        driver => match local_network::request(driver, body, &at)? {
            (request, true) => {
                create_in_cluster(&api, local_network::for_cluster(request)?).await?
            }
            (request, false) => {
                let engine = api.engine()?;
                let name = &request.network.name;
                if of_cluster(&api).await.iter().any(|view| view.network.spec.name == *name) {
                    return Err(taken(name));
                }
                if cluster_id(&request.network).is_some() {
                    let field = format!("Labels.{CLUSTER_NETWORK_LABEL}");
                    return Err(ApiError::field(&field, "this label is reserved for the cluster"));
                }
                engine.network_create(request).await?
            }
        },
    };
    let mut warnings = at.warnings().take();
    warnings.extend(non_empty(warning));
    let answer = wire::NetworkCreated { id, warning: warnings.join("; ") };
    Ok((StatusCode::CREATED, Json(answer)).into_response())
}

fn taken(name: &str) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, format!("network with name {name} already exists"))
}

/// Creates a cluster network. Returns its id and an empty warning.
async fn create_in_cluster(api: &Api, spec: NetworkSpec) -> ApiResult<(String, String)> {
    cluster::require_manager(api)?;
    let local = find_local(api, &spec.name)?;
    if local.is_some_and(|local| local.name == spec.name && cluster_id(&local).is_none()) {
        return Err(taken(&spec.name));
    }
    let id = NetworkId::from_bits(rand::random());
    let spec = Box::new(spec);
    Ok((ask(api, CreateNetwork { id, spec }).await?.to_string(), String::new()))
}

async fn remove(State(api): State<Api>, Path(id): Path<String>) -> ApiResult {
    let is_manager = api.lifecycle.local().control_available;
    let shared = of_cluster(&api);
    if let Some(network) = find_local(&api, &id)?
        && (cluster_id(&network).is_none()
            || !shared
                .await
                .iter()
                .any(|it| Some(&it.network.id.to_string()) == cluster_id(&network)))
    {
        api.engine()?.network_remove(&network.id).await?;
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    if !is_manager {
        return Err(not_found(&id));
    }
    let id = cluster::network(&api, &id).await?.network.id;
    ask(&api, RemoveNetwork(id)).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Removes the networks that nothing uses.
async fn prune(State(api): State<Api>, params: Params) -> ApiResult {
    let filters = params.filters(&["label", "label!", "until"])?;
    let until = crate::request::until(&filters)?;
    let mut removed = Vec::new();
    for info in api.engine()?.network_list().await? {
        let network = &info.network;
        let wanted = is_unused_here(&info)
            && !network.config_only
            && cluster_id(network).is_none()
            && labels_allow_pruning(&network.labels, &filters)
            && until.is_none_or(|until| network.created <= until);
        if wanted
            && was_removed(api.engine()?.network_remove(&network.id).await.map_err(ApiError::from))?
        {
            removed.push(network.name.clone());
        }
    }
    for view in of_cluster(&api).await {
        let network = &view.network;
        let wanted = is_unused(&api, &view).await?
            && labels_allow_pruning(&network.spec.labels, &filters)
            && until.is_none_or(|until| network.meta.created_at <= until);
        if wanted && was_removed(ask(&api, RemoveNetwork(network.id)).await)? {
            removed.push(network.spec.name.clone());
        }
    }
    api.engine()?.networks_pruned().await;
    let deleted = Pruned::Networks(non_empty(removed));
    Ok(Json(PruneReport { deleted, space_reclaimed: None }).into_response())
}

fn was_removed(removal: ApiResult<()>) -> ApiResult<bool> {
    match removal {
        // Skip the network, because another client has started using it or removed it in the
        // meantime.
        Err(err) if err.status().is_client_error() => Ok(false),
        other => other.map(|()| true),
    }
}

/// Returns a network's name and id. A worker can't resolve a cluster network, so it returns `id`
/// unchanged for the managers to resolve.
async fn called(api: &Api, id: &str) -> ApiResult<Vec<String>> {
    if let Some(network) = api.engine()?.network_find(id)? {
        return Ok(vec![network.name.clone(), network.id.clone()]);
    }
    if !api.lifecycle.local().control_available {
        return Ok(vec![id.to_owned()]);
    }
    let network = cluster::network(api, id).await?.network;
    Ok(vec![network.spec.name, network.id.to_string()])
}

async fn connect(
    State(api): State<Api>,
    Path(id): Path<String>,
    Typed(body, at): Typed<wire::NetworkConnect>,
) -> ApiResult {
    let mut request =
        endpoint_in::endpoint(&id, body.endpoint_config, &at.field("EndpointConfig"))?;
    if let Some(name) = called(&api, &id).await?.into_iter().next() {
        request.network = name;
    }
    api.engine()?.network_connect(&body.container, request).await?;
    Ok(StatusCode::OK.into_response())
}

async fn disconnect(
    State(api): State<Api>,
    Path(id): Path<String>,
    Typed(body, _): Typed<wire::NetworkDisconnect>,
) -> ApiResult {
    let mut names = match called(&api, &id).await {
        // A missing network is not an error here, because a stopped container may still refer to a
        // network that was removed.
        Err(err) if err.status() == StatusCode::NOT_FOUND => Vec::new(),
        names => names?,
    };
    names.push(id);
    api.engine()?.network_disconnect(&body.container, names, body.force).await?;
    Ok(StatusCode::OK.into_response())
}
