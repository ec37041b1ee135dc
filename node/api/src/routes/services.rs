//! Services.

use crate::body::{Place, Typed};
use crate::cluster::{self, ask};
use crate::convert::service::{self, ServiceDetail};
use crate::convert::service_spec;
use crate::edge::caller::Permission::{Read, Write};
use crate::edge::table::{Route, delete, get, post};
use crate::error::{ApiError, ApiResult};
use crate::json::Json;
use crate::request::{Filters, Params, labels_match, passes};
use crate::state::Api;
use axum::extract::{Path, State};
use axum::response::IntoResponse;
use http::{HeaderMap, StatusCode};
use shoal_image::RegistryAuth;
use shoal_model::cluster::Redacted;
use shoal_model::control::ServiceView;
use shoal_model::control::request::{CreateService, RemoveService, ReviewService, UpdateService};
use shoal_model::error::printable;
use shoal_model::network::NetworkSpec;
use shoal_model::placement::AFFINITIES_MAX;
use shoal_model::spec::{OnPartition, UpdateOrder};
use shoal_model::task::NESTED_VOLUMES_MAX;
use shoal_model::zone::Zone;
use shoal_model::{NetworkId, ServiceId, ServiceMode, ServiceSpec, fence};
use shoal_wire::docker::service as wire;
use shoal_wire::docker::settings::{AS_FIELDS, CANARY};
use shoal_wire::docker::value::Updated;
use std::collections::BTreeSet;

/// Maximum bytes of the credentials of a service.
const REGISTRY_AUTH_BYTES_MAX: usize = 16 << 10;
/// The most characters of a path in a warning.
const PATH_CHARS_MAX: usize = 256;
/// Digits of the id in the name of a service that the user has not named.
const GENERATED_NAME_DIGITS: usize = 12;

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/services", Read, list),
        post("/services/create", Write, create),
        get("/services/{id}", Read, inspect),
        delete("/services/{id}", Write, remove),
        post("/services/{id}/update", Write, update),
    ]
}

async fn list(State(api): State<Api>, params: Params) -> ApiResult {
    let filters = params.filters(&["id", "label", "mode", "name", "runtime"])?;
    let detail = ServiceDetail { defaults: false, ..detail(&params) };
    let services = cluster::services(&api).await?;
    let services: Vec<_> = services
        .iter()
        .filter(|view| matches(view, &filters))
        .map(|view| service::write(view, detail))
        .collect();
    Ok(Json(services).into_response())
}

fn detail(params: &Params) -> ServiceDetail {
    ServiceDetail {
        status: params.flag("status"),
        defaults: params.flag("insertDefaults"),
        shoal_fields: params.flag(AS_FIELDS),
    }
}

fn matches(view: &ServiceView, filters: &Filters) -> bool {
    let service = &view.service;
    let id = service.id.to_string();
    let mode = service.spec.mode_name();
    passes(filters, "id", |value| id.starts_with(value))
        && passes(filters, "name", |value| service.spec.name.starts_with(value))
        && passes(filters, "mode", |value| mode == value)
        && passes(filters, "runtime", |value| value == "container")
        && labels_match(&service.spec.labels, filters.get("label"))
}

/// Warnings about what is new in `spec`: the cost of fencing, labels of Traefik, affinities to services that don't exist,
/// and ports that this node's firewall closes. `siblings` names the services that are deployed together with it.
pub(super) async fn spec_warnings(
    api: &Api,
    spec: &ServiceSpec,
    before: Option<&ServiceSpec>,
    siblings: &BTreeSet<String>,
) -> ApiResult<Vec<String>> {
    let mut warnings = fencing_warnings(api, spec, before).await?;
    warnings.extend(affinity_warnings(api, spec, before, siblings).await?);
    warnings.extend(traefik_warnings(api, spec, before).await?);
    warnings.extend(replicas_warning(spec, before));
    warnings.extend(image_volume_warnings(api, spec));
    let is_new = |port: &_| !before.is_some_and(|before| before.endpoint.ports.contains(port));
    let ports: Vec<_> = spec.endpoint.ports.iter().filter(|port| is_new(*port)).collect();
    let is_newly_routed = !spec.routes.is_empty() && before.is_none_or(|it| it.routes.is_empty());
    if !ports.is_empty() || is_newly_routed {
        let closed = api.engine.port_warnings(&ports, is_newly_routed).await.into_iter();
        warnings.extend(
            closed.map(|text| format!("on this node (`shoal net check` shows all), {text}")),
        );
    }
    Ok(warnings)
}

/// Names the volumes of the image that would cover a part of a named volume. If this node lacks the image, the task's node
/// reports them once the task runs.
pub(super) fn image_volume_warnings(api: &Api, spec: &ServiceSpec) -> Vec<String> {
    let Ok(image) = api.engine.image_inspect(&spec.task.container.image) else { return Vec::new() };
    let paths =
        image.config.config().iter().filter_map(|config| config.volumes().as_ref()).flatten();
    let warning = |path: &String| {
        let (volume, _) = spec.task.volume_around(path)?;
        let path = printable(path, PATH_CHARS_MAX);
        Some(format!(
            "the image of `{}` declares a volume at `{path}`, inside volume `{volume}`. Its files go to an \
             anonymous volume, which no backup, copy or move reaches: mount a volume at `{path}` itself",
            spec.name
        ))
    };
    paths.filter_map(warning).take(NESTED_VOLUMES_MAX).collect()
}

/// The leader's warnings about the volumes, the routes and the labels of a service that is about to get `spec`.
async fn leader_warnings(
    api: &Api,
    spec: &ServiceSpec,
    before: Option<&ServiceSpec>,
    rollback: bool,
) -> ApiResult<Vec<String>> {
    let matters = |spec: &ServiceSpec| {
        spec.task.named_volumes().next().is_some()
            || !spec.routes.is_empty()
            || spec.has_traefik_labels()
    };
    if !matters(spec) && !before.is_some_and(matters) {
        return Ok(Vec::new());
    }
    match ask(api, ReviewService { spec: Box::new(spec.clone()), rollback }).await {
        // During an upgrade the leader may not know this request yet.
        Err(err) if !err.status().is_server_error() => Ok(Vec::new()),
        answer => answer,
    }
}

/// An affinity may name a service that comes later. But with a typing error, a rule of apart would protect nothing.
async fn affinity_warnings(
    api: &Api,
    spec: &ServiceSpec,
    before: Option<&ServiceSpec>,
    siblings: &BTreeSet<String>,
) -> ApiResult<Vec<String>> {
    let mut warnings = Vec::new();
    // The leader refuses a spec that has more.
    for affinity in spec.affinities.iter().take(AFFINITIES_MAX) {
        let name = &affinity.service;
        let is_old = before.is_some_and(|before| before.affinities.contains(affinity));
        if is_old || *name == spec.name || siblings.contains(name) {
            continue;
        }
        match cluster::service(api, name).await {
            Ok(found) if found.service.spec.name == *name => {}
            Err(err) if err.status().is_server_error() => return Err(err),
            // The name may also be the beginning of one id or of several.
            Ok(_) | Err(_) => warnings.push(format!(
                "`{}` has `{affinity}`, but there is no service `{name}` yet",
                spec.name
            )),
        }
    }
    Ok(warnings)
}

/// Says that the replicas in `spec` have no effect. That is no error, because `docker stack deploy` always sends them.
fn replicas_warning(spec: &ServiceSpec, before: Option<&ServiceSpec>) -> Option<String> {
    let (asked, kept) = (spec.autoscaled_replicas()?, before?.autoscaled_replicas()?);
    (asked != kept).then(|| {
        format!(
            "`{}` is autoscaled, so it does not get {asked} replicas: change the range of \
             `--autoscale` or of the label `shoal.autoscale`",
            spec.name
        )
    })
}

/// Says once that the cluster does not read a service's labels for Traefik. If it does, the leader warns of the rest.
async fn traefik_warnings(
    api: &Api,
    spec: &ServiceSpec,
    before: Option<&ServiceSpec>,
) -> ApiResult<Vec<String>> {
    let has_router = |spec: &ServiceSpec| {
        let mut names = spec.labels.keys().chain(spec.task.container.labels.keys());
        names.any(|name| name.starts_with("traefik.http.routers."))
    };
    let is_first = has_router(spec) && !before.is_some_and(has_router);
    if !is_first || cluster::cluster(api).await?.spec.traefik_labels {
        return Ok(Vec::new());
    }
    let hint = "the cluster does not read Traefik's labels: unless you run Traefik, use \
                `shoal swarm update --traefik-labels`";
    Ok(vec![hint.to_owned()])
}

/// Warns of the costs of fencing, but only when `spec` has it and the spec `before` did not.
async fn fencing_warnings(
    api: &Api,
    spec: &ServiceSpec,
    before: Option<&ServiceSpec>,
) -> ApiResult<Vec<String>> {
    let is_fenced = |spec: &ServiceSpec| spec.effective_on_partition() == OnPartition::Stop;
    let conflicts =
        |spec: &ServiceSpec| is_fenced(spec) && spec.update.order == UpdateOrder::StartFirst;
    let (name, mut warnings) = (&spec.name, Vec::new());
    if is_fenced(spec) && !before.is_some_and(is_fenced) {
        let after = fence::signal_after(cluster::cluster(api).await?.heartbeats().fence_timeout);
        let is_bound =
            spec.mode == ServiceMode::Global || spec.task.named_volumes().next().is_some();
        let needless =
            if is_bound { "; they can't move to another node, so `keep` is safe" } else { "" };
        warnings.push(format!(
            "`{name}` has `--on-partition stop`: its tasks are stopped after {after:?} without \
             contact to the managers, and all of them stop if the managers lose their quorum{needless}"
        ));
    }
    let fails_over = |spec: &ServiceSpec, volume: &str| {
        spec.volumes.get(volume).and_then(|it| it.copies.as_ref()?.failover_within).is_some()
    };
    for volume in spec.volumes.keys().filter(|it| fails_over(spec, it)) {
        if !before.is_some_and(|before| fails_over(before, volume)) {
            warnings.push(format!(
                "volume `{volume}` fails over by itself: `{name}` is stopped when its node loses \
                 contact with the managers, also if they only lose their quorum"
            ));
        }
    }
    if conflicts(spec) && !before.is_some_and(conflicts) {
        warnings.push(format!(
            "`{name}` is updated stop-first although it asks for start-first: `--on-partition \
             stop` never runs a slot twice"
        ));
    }
    Ok(warnings)
}

async fn create(
    State(api): State<Api>,
    headers: HeaderMap,
    Typed(body, at): Typed<wire::ServiceSpec>,
) -> ApiResult {
    let registry_auth = registry_auth(&headers)?;
    cluster::require_manager(&api)?;
    let warnings = at.warnings();
    let mut spec = Box::new(read_spec(&api, body, &at, None).await?);
    spec.registry_auth = registry_auth;
    let id = ServiceId::from_bits(rand::random());
    if spec.name.is_empty() {
        spec.name = generated_name(id);
    }
    warnings.extend(spec_warnings(&api, &spec, None, &BTreeSet::new()).await?);
    warnings.extend(leader_warnings(&api, &spec, None, false).await?);
    let id = ask(&api, CreateService { id, spec }).await?;
    let answer = wire::ServiceCreated { id: id.to_string(), warnings: warnings.take_or_null() };
    Ok((StatusCode::CREATED, Json(answer)).into_response())
}

pub(super) fn generated_name(id: ServiceId) -> String {
    format!("service-{}", &id.to_string()[..GENERATED_NAME_DIGITS])
}

pub(super) async fn network_names(api: &Api) -> ApiResult<Vec<(NetworkId, NetworkSpec)>> {
    let views = cluster::networks(api).await?.into_iter();
    Ok(views.map(|view| (view.network.id, view.network.spec)).collect())
}

/// Reads a spec and finds the networks that it names. `stored` is the spec that it updates.
async fn read_spec(
    api: &Api,
    body: wire::ServiceSpec,
    at: &Place,
    stored: Option<&ServiceSpec>,
) -> ApiResult<ServiceSpec> {
    let mut read = service_spec::read(body, at)?;
    if let Some(stored) = stored {
        read.keep_replicas_of(stored);
    }
    let known = if read.names_networks() { network_names(api).await? } else { Vec::new() };
    complete(api, read.resolve(&known)?).await
}

/// Checks and adds what takes this machine: the log driver, and the rules of a time zone.
pub(super) async fn complete(api: &Api, mut spec: ServiceSpec) -> ApiResult<ServiceSpec> {
    if let Some(schedule) = &mut spec.schedule
        && let Some(zone) = read_zone(&schedule.zone.name).await
    {
        schedule.zone = zone;
    }
    if let Some(log) = spec.task.log_driver.clone() {
        api.engine
            .check_log(&shoal_engine::LogConfig { driver: log.name, options: log.options })?;
    }
    Ok(spec)
}

/// `None` if this machine does not know the zone. The leader then keeps the rules that it has, or refuses the spec.
async fn read_zone(name: &str) -> Option<Zone> {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "/_+-".contains(it);
    if !name.chars().all(is_plain) {
        return None;
    }
    Zone::from_tzif(name, &tokio::fs::read(format!("/usr/share/zoneinfo/{name}")).await.ok()?)
}

/// The credentials that a client sends with a spec; none if they are empty.
fn registry_auth(headers: &HeaderMap) -> ApiResult<Option<Redacted<String>>> {
    let Some(header) = headers.get("x-registry-auth") else {
        return Ok(None);
    };
    // A header that is not text is not base64 either.
    checked_registry_auth(header.to_str().unwrap_or("?"))
}

/// The value of `X-Registry-Auth` as a service keeps it; none if the credentials are empty.
pub(super) fn checked_registry_auth(header: &str) -> ApiResult<Option<Redacted<String>>> {
    if header.len() > REGISTRY_AUTH_BYTES_MAX {
        let text = format!("X-Registry-Auth has more than {REGISTRY_AUTH_BYTES_MAX} bytes");
        return Err(ApiError::bad_request(text));
    }
    let read = RegistryAuth::from_header(header);
    let read = read.map_err(|err| ApiError::bad_request(err.to_string()))?;
    Ok(read.map(|_| Redacted(header.to_owned())))
}

async fn inspect(State(api): State<Api>, Path(id): Path<String>, params: Params) -> ApiResult {
    let view = cluster::service(&api, &id).await?;
    Ok(Json(service::write(&view, detail(&params))).into_response())
}

async fn update(
    State(api): State<Api>,
    Path(id): Path<String>,
    params: Params,
    headers: HeaderMap,
    Typed(body, at): Typed<wire::ServiceSpec>,
) -> ApiResult {
    let registry_auth = registry_auth(&headers)?;
    let version = super::swarm::version(&params)?;
    let rollback = match params.get("rollback") {
        None | Some("none") => false,
        Some("previous") => true,
        Some(other) => {
            return Err(ApiError::field(
                "rollback",
                format!("`{other}`: expected none or previous"),
            ));
        }
    };
    let canary = params.get(CANARY).map(|text| {
        text.parse().map_err(|_| ApiError::field(CANARY, format!("`{text}`: expected 1 to 100")))
    });
    let canary = canary.transpose()?;
    let auth_from_previous = match params.get("registryAuthFrom") {
        None | Some("" | "spec") => false,
        Some("previous-spec") => true,
        Some(from) => {
            let reason = format!("`{from}`: expected spec or previous-spec");
            return Err(ApiError::field("registryAuthFrom", reason));
        }
    };
    cluster::require_manager(&api)?;
    let warnings = at.warnings();
    let stored = cluster::service(&api, &id).await?.service;
    let mut spec = Box::new(read_spec(&api, body, &at, Some(&stored.spec)).await?);
    let id = stored.id;
    // A spec that was read and written back has none: they are never shown.
    let kept = match auth_from_previous {
        true => stored.previous_spec.as_deref(),
        false => Some(&stored.spec),
    };
    spec.registry_auth = registry_auth.or_else(|| kept.and_then(|kept| kept.registry_auth.clone()));
    if !rollback {
        warnings.extend(spec_warnings(&api, &spec, Some(&stored.spec), &BTreeSet::new()).await?);
    }
    let next = if rollback { stored.previous_spec.as_deref() } else { Some(&*spec) };
    if let Some(next) = next {
        warnings.extend(leader_warnings(&api, next, Some(&stored.spec), rollback).await?);
    }
    let request = UpdateService { id, version, spec, rollback, canary };
    ask(&api, request).await?;
    Ok(Json(Updated { warnings: warnings.take_or_null() }).into_response())
}

async fn remove(State(api): State<Api>, Path(id): Path<String>) -> ApiResult {
    let id = cluster::service(&api, &id).await?.service.id;
    ask(&api, RemoveService(id)).await?;
    Ok(StatusCode::OK.into_response())
}
