//! Services.

use crate::body::{BodyPath, Typed};
use crate::caller::Permission::{Read, Write};
use crate::cluster::{self, ask};
use crate::convert::service::{self, ServiceDetail};
use crate::convert::{older_client, service_spec};
use crate::edge::table::{Route, delete, get, post};
use crate::error::{ApiError, ApiResult};
use crate::json::{self, Json};
use crate::repositories::review_new_volumes;
use crate::request::{Filters, Params, labels_match, passes};
use crate::state::Api;
use axum::extract::{Path, State};
use axum::response::IntoResponse;
use http::{HeaderMap, StatusCode};
use shoal_image::RegistryAuth;
use shoal_model::cluster::Redacted;
use shoal_model::control::ServiceView;
use shoal_model::control::request::{CreateService, RemoveService, ReviewService, UpdateService};
use shoal_model::network::NetworkSpec;
use shoal_model::primitives::error::printable;
use shoal_model::primitives::zone::Zone;
use shoal_model::task::NESTED_VOLUMES_MAX;
use shoal_model::{NetworkId, ServiceId, ServiceSpec};
use shoal_wire::docker::service as wire;
use shoal_wire::docker::settings::{AS_FIELDS, CANARY, STRICT};
use shoal_wire::docker::value::Updated;

/// Maximum bytes of the credentials of a service.
const REGISTRY_AUTH_BYTES_MAX: usize = 16 << 10;
/// The most characters of a path in a warning.
const PATH_CHARS_MAX: usize = 256;
/// The number of id digits in the generated name of a service that the user has not named.
const GENERATED_NAME_DIGITS: usize = 12;

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/services", Read.viewer(), list),
        post("/services/create", Write.deployer(), create),
        get("/services/{id}", Read.viewer(), inspect),
        delete("/services/{id}", Write.deployer(), remove),
        post("/services/{id}/update", Write.deployer(), update),
    ]
}

async fn list(State(api): State<Api>, params: Params) -> ApiResult {
    let filters = params.filters(&["id", "label", "mode", "name", "runtime"])?;
    let detail = ServiceDetail { defaults: false, ..detail(&params) };
    let services = cluster::services(&api).await?;
    let shown = services.iter().filter(|view| matches(view, &filters));
    Ok(json::array(shown.map(|view| service::write(view, detail))))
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
    let mode = service.spec.mode_name();
    passes(filters, "id", |value| service.id.to_string().starts_with(value))
        && passes(filters, "name", |value| service.spec.name.starts_with(value))
        && passes(filters, "mode", |value| mode == value)
        && passes(filters, "runtime", |value| value == "container")
        && labels_match(&service.spec.labels, filters.get("label"))
}

/// Returns the warnings that only this machine can produce: about volumes declared by its copy of
/// the image, and about new ports that its firewall blocks. All other warnings come from the
/// leader.
pub(crate) async fn local_warnings(
    api: &Api,
    spec: &ServiceSpec,
    before: Option<&ServiceSpec>,
) -> Vec<String> {
    let mut warnings = image_volume_warnings(api, spec);
    let is_new = |port: &_| !before.is_some_and(|before| before.endpoint.ports.contains(port));
    let ports: Vec<_> = spec.endpoint.ports.iter().filter(|port| is_new(*port)).collect();
    let is_newly_routed =
        !spec.routes.is_empty() && before.is_none_or(|spec| spec.routes.is_empty());
    if !ports.is_empty() || is_newly_routed {
        let closed =
            api.engine_unchecked().port_warnings(&ports, is_newly_routed).await.into_iter();
        warnings.extend(
            closed
                .map(|text| format!("on this node (run `shoal net check` for all nodes), {text}")),
        );
    }
    warnings
}

/// Warns about volumes declared by the image that would hide part of a named volume. If this node
/// lacks the image, the task's node reports them once the task runs.
pub(crate) fn image_volume_warnings(api: &Api, spec: &ServiceSpec) -> Vec<String> {
    let Ok(image) = api.engine_unchecked().image_inspect(&spec.task.container.image) else {
        return Vec::new();
    };
    let paths =
        image.config.config().iter().filter_map(|config| config.volumes().as_ref()).flatten();
    let warning = |path: &String| {
        let (volume, _) = spec.task.volume_around(path)?;
        let path = printable(path, PATH_CHARS_MAX);
        Some(format!(
            "the image of `{}` declares a volume at `{path}`, inside volume `{volume}`. Its files \
             go to an anonymous volume, which is not backed up, replicated or moved: mount a \
             volume at `{path}` itself",
            spec.name
        ))
    };
    paths.filter_map(warning).take(NESTED_VOLUMES_MAX).collect()
}

async fn create(
    State(api): State<Api>,
    params: Params,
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
    api.audit.object(&spec.name, shoal_model::RecordedStack::asked_by(&spec.labels));
    warnings.extend(local_warnings(&api, &spec, None).await);
    warnings.extend(ask(&api, ReviewService { spec: spec.clone(), rollback: false }).await?);
    warnings.extend(review_new_volumes(&api, &spec).await?);
    let id = ask(&api, CreateService { id, spec, is_strict: params.flag(STRICT) }).await?;
    let answer = wire::ServiceCreated { id: id.to_string(), warnings: warnings.take_or_null() };
    Ok((StatusCode::CREATED, Json(answer)).into_response())
}

pub(crate) fn generated_name(id: ServiceId) -> String {
    format!("service-{}", &id.to_string()[..GENERATED_NAME_DIGITS])
}

pub(crate) async fn network_names(api: &Api) -> ApiResult<Vec<(NetworkId, NetworkSpec)>> {
    let views = cluster::networks(api).await?.into_iter();
    Ok(views.map(|view| (view.network.id, view.network.spec)).collect())
}

/// Reads a spec and finds the networks that it names. `stored` is the spec that it updates.
async fn read_spec(
    api: &Api,
    body: wire::ServiceSpec,
    at: &BodyPath,
    stored: Option<&ServiceSpec>,
) -> ApiResult<ServiceSpec> {
    let mut read = service_spec::read(body, at)?;
    if let Some(stored) = stored {
        read.keep_replicas_of(stored);
    }
    let known = if read.names_networks() { network_names(api).await? } else { Vec::new() };
    complete(api, read.resolve(&known)?).await
}

/// Does the work on a spec that needs this machine: checks the log driver, and adds the rules of
/// the schedule's time zone.
pub(crate) async fn complete(api: &Api, mut spec: ServiceSpec) -> ApiResult<ServiceSpec> {
    if let Some(schedule) = &mut spec.schedule
        && let Some(zone) = read_zone(&schedule.zone.name).await
    {
        schedule.zone = zone;
    }
    if let Some(log) = spec.task.log_driver.clone() {
        api.engine_unchecked()
            .check_log(&shoal_engine::LogConfig { driver: log.name, options: log.options })?;
    }
    Ok(spec)
}

/// Reads a time zone's rules. Returns `None` if this machine lacks the zone. The leader then keeps
/// its stored rules, or refuses the spec.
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
    // A header that is not text is replaced by `?`, so that it is treated like any other invalid
    // base64.
    checked_registry_auth(header.to_str().unwrap_or("?"))
}

/// Validates the value of `X-Registry-Auth`, and returns it in the form that a service stores.
/// Returns `None` if the credentials are empty.
pub(crate) fn checked_registry_auth(header: &str) -> ApiResult<Option<Redacted<String>>> {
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
    Typed(mut body, at): Typed<wire::ServiceSpec>,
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
    service::remove_inserted_defaults(&mut body, &stored);
    // Only Shoal's own clients set the strict flag. They know all fields, whichever API version
    // they request.
    let is_strict = params.flag(STRICT);
    if !is_strict {
        let (sent, stored) = (&mut body.task_template, &stored.spec.task);
        older_client::keep_unknown_fields(sent, stored, params.version);
    }
    let mut spec = Box::new(read_spec(&api, body, &at, Some(&stored.spec)).await?);
    let id = stored.id;
    spec.registry_auth = registry_auth;
    // Registry credentials are never returned, so a spec that was read and written back has none,
    // and inherits the stored credentials. For a non-admin caller, the leader adds them instead,
    // after checking what the caller's own credentials can pull.
    if api.caller.is_admin() {
        spec.inherit_login(stored.specs().skip(usize::from(auth_from_previous)));
    }
    if !rollback {
        warnings.extend(local_warnings(&api, &spec, Some(&stored.spec)).await);
    }
    let previous = stored.rollback_spec(is_strict);
    let next = if rollback { previous.as_ref() } else { Some(&*spec) };
    if let Some(next) = next {
        warnings.extend(ask(&api, ReviewService { spec: Box::new(next.clone()), rollback }).await?);
        warnings.extend(review_new_volumes(&api, next).await?);
    }
    ask(&api, UpdateService { id, version, spec, rollback, canary, is_strict }).await?;
    Ok(Json(Updated { warnings: warnings.take_or_null() }).into_response())
}

async fn remove(State(api): State<Api>, Path(id): Path<String>) -> ApiResult {
    let id = cluster::service(&api, &id).await?.service.id;
    ask(&api, RemoveService(id)).await?;
    Ok(StatusCode::OK.into_response())
}
