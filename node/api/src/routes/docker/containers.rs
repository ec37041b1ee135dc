//! Routes for the container lifecycle.

use crate::body::Typed;
use crate::caller::Permission::{Read, ReadSensitive, Write};
use crate::convert::{container_in, container_out};
use crate::edge::table::{Route, delete, get, post};
use crate::error::{ApiError, ApiResult};
use crate::feed::{Feed, Wait};
use crate::json::Json;
use crate::request::{Filters, Params};
use crate::state::Api;
use axum::extract::{Path, State};
use axum::response::IntoResponse;
use futures_util::FutureExt;
use http::{HeaderMap, StatusCode};
use shoal_engine::{RemoveOptions, TerminalSize, WaitCondition};
use shoal_image::machine_platform;
use shoal_model::spec::Platform;
use shoal_wire::docker::container::{ContainerConfig, ContainerCreated};
use shoal_wire::docker::host::HostConfig;
use shoal_wire::docker::usage::{PruneReport, Pruned};
use shoal_wire::docker::value::Updated;
use shoal_wire::go::non_empty;
use std::num::IntErrorKind;
use std::time::Duration;

pub(super) fn routes() -> Vec<Route> {
    vec![
        post("/containers/create", Write.admin(), create),
        post("/containers/prune", Write.admin(), prune),
        delete("/containers/{id}", Write.admin(), remove),
        get("/containers/{id}/json", Read.admin(), inspect),
        delete("/containers/{id}/{alias}", Write.admin(), |api, link, params| {
            remove(api, link_name(link), params)
        }),
        get("/containers/{id}/{alias}/json", Read.admin(), |api, link, params| {
            inspect(api, link_name(link), params)
        }),
        post("/containers/{id}/start", Write.admin(), start),
        post("/containers/{id}/stop", Write.admin(), stop),
        post("/containers/{id}/restart", Write.admin(), restart),
        post("/containers/{id}/kill", Write.admin(), kill),
        post("/containers/{id}/pause", Write.admin(), pause),
        post("/containers/{id}/unpause", Write.admin(), unpause),
        post("/containers/{id}/rename", Write.admin(), rename),
        post("/containers/{id}/wait", ReadSensitive.admin(), wait),
        post("/containers/{id}/resize", Write.admin(), resize),
        post("/containers/{id}/update", Write.admin(), update),
    ]
}

async fn create(
    State(api): State<Api>,
    params: Params,
    Typed(body, at): Typed<Option<ContainerConfig>>,
) -> ApiResult {
    let body =
        body.ok_or_else(|| ApiError::bad_request("invalid JSON: EOF: the request has no body"))?;
    let config = container_in::container_config(body, &at)?;
    let mut warnings = at.warnings().take();
    warnings.extend(check_platform(&api, &config.image, params.platform()?)?);
    let name = params.get("name").map(|name| name.trim_start_matches('/').to_owned());
    let is_nameless = name.is_none();
    name.iter().for_each(|name| api.audit.object(name, None));
    let created = api.engine()?.create(name, config).await?;
    if is_nameless {
        api.audit.object(&created.id.to_string(), None);
    }
    warnings.extend(created.warnings);
    let answer = ContainerCreated { id: created.id.to_string(), warnings };
    Ok((StatusCode::CREATED, Json(answer)).into_response())
}

/// Checks an image's platform. If it differs from the requested platform, the image is reported as
/// "not found", so that the client pulls. If no platform is requested, an image for a foreign
/// platform only gets a warning, because the kernel may have an emulator for it.
fn check_platform(api: &Api, name: &str, wanted: Option<Platform>) -> ApiResult<Option<String>> {
    let found = api.engine()?.image_inspect(name)?.platform();
    let is_wanted = wanted.is_some();
    let wanted = wanted.unwrap_or_else(machine_platform);
    match wanted {
        platform if platform.admits(&found) => Ok(None),
        platform if is_wanted => Err(ApiError::not_found(format!(
            "image with reference {name} was found but does not match the specified platform: wanted {platform}, \
             actual: {found}"
        ))),
        platform => Ok(Some(format!(
            "The requested image's platform ({found}) does not match the detected host platform ({platform}) and no \
             specific platform was requested"
        ))),
    }
}

async fn inspect(State(api): State<Api>, Path(id): Path<String>, params: Params) -> ApiResult {
    let mut info = api.caller.visible(api.engine()?.inspect(&id).await?);
    for at in 0..info.config.host.links.len() {
        // A link still refers to its container after that container is renamed.
        if let Some(id) = info.config.host.links[at].id
            && let Ok(linked) = api.engine()?.inspect(&id.to_string()).await
        {
            std::sync::Arc::make_mut(&mut info.config).host.links[at].name = linked.name;
        }
    }
    let mut out = container_out::inspect(&info, params.version);
    if params.flag("size") {
        (out.size_rw, out.size_root_fs) = Some(super::usage::sizes(&api, &info).await?).unzip();
    }
    Ok(Json(out).into_response())
}

async fn start(
    State(api): State<Api>,
    Path(id): Path<String>,
    params: Params,
    headers: HeaderMap,
) -> ApiResult {
    // Some clients send `{}` or `null`. A longer body is a `HostConfig`, which is rejected because
    // it would otherwise be silently ignored.
    let len = headers
        .get(http::header::CONTENT_LENGTH)
        .and_then(|len| len.to_str().ok()?.parse::<u64>().ok());
    if len > Some(7) {
        return Err(ApiError::bad_request(
            "starting container with non-empty request body was deprecated since API v1.22 and removed in v1.24",
        ));
    }
    if let Some(name) = params.get("checkpoint") {
        let text = format!("invalid checkpoint ID {name:?}: checkpoints are not supported");
        return Err(ApiError::bad_request(text));
    }
    api.engine()?.start_container(&id).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Reads the grace period from the parameter `t`. A negative value means no timeout.
fn grace(params: &Params) -> ApiResult<Option<Duration>> {
    let seconds = params.number::<i64>("t")?;
    Ok(seconds.map(|seconds| u64::try_from(seconds).map_or(Duration::MAX, Duration::from_secs)))
}

async fn stop(State(api): State<Api>, Path(id): Path<String>, params: Params) -> ApiResult {
    api.engine()?.stop(&id, grace(&params)?, params.get("signal")).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn restart(State(api): State<Api>, Path(id): Path<String>, params: Params) -> ApiResult {
    api.engine()?.restart(&id, grace(&params)?, params.get("signal")).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn kill(State(api): State<Api>, Path(id): Path<String>, params: Params) -> ApiResult {
    api.engine()?.kill(&id, params.get("signal").unwrap_or("KILL")).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn pause(State(api): State<Api>, Path(id): Path<String>) -> ApiResult {
    api.engine()?.pause(&id).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn unpause(State(api): State<Api>, Path(id): Path<String>) -> ApiResult {
    api.engine()?.unpause(&id).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn rename(State(api): State<Api>, Path(id): Path<String>, params: Params) -> ApiResult {
    let Some(name) = params.get("name") else {
        return Err(ApiError::bad_request("Neither old nor new names may be empty"));
    };
    api.engine()?.rename(&id, name.trim_start_matches('/')).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn wait(State(api): State<Api>, Path(id): Path<String>, params: Params) -> ApiResult {
    let condition = match params.get("condition") {
        None | Some("not-running") => WaitCondition::NotRunning,
        Some("next-exit") => WaitCondition::NextExit,
        Some("removed") => WaitCondition::Removed,
        Some(other) => {
            return Err(ApiError::bad_request(format!("invalid condition: \"{other}\"")));
        }
    };
    // Register the wait before the response headers are sent, because a client starts the container
    // once it has seen them.
    let container = api.engine()?.resolve(&id).await?;
    let result = api.engine()?.wait_begin(&container.to_string(), condition).await?.boxed();
    let wait = Wait { container, condition, result: Some(result), end: None };
    Ok(Feed::Wait(Box::new(wait)).respond("application/json"))
}

/// Rejoins a link name of the form `parent/alias`. It arrives as two path segments, because clients
/// don't escape the slash.
fn link_name(Path((parent, alias)): Path<(String, String)>) -> Path<String> {
    Path(format!("{parent}/{alias}"))
}

async fn remove(State(api): State<Api>, Path(id): Path<String>, params: Params) -> ApiResult {
    if params.flag("link") {
        api.engine()?.link_remove(&id).await?;
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let options = RemoveOptions { force: params.flag("force"), volumes: params.flag("v") };
    api.engine()?.remove(&id, options).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Reads the terminal's height and width from the parameters `h` and `w`.
pub(super) fn terminal_size(params: &Params) -> ApiResult<TerminalSize> {
    let read = |name: &str, what: &str| {
        let text = params.text(name);
        let reason = match text.parse::<i64>().map(u32::try_from).map_err(|err| *err.kind()) {
            Ok(Ok(count)) => return Ok(u16::try_from(count).unwrap_or(u16::MAX)),
            Err(IntErrorKind::Empty | IntErrorKind::InvalidDigit) => "invalid syntax",
            Ok(Err(_)) | Err(_) => "value out of range",
        };
        Err(ApiError::bad_request(format!("invalid resize {what} {text:?}: {reason}")))
    };
    Ok(TerminalSize { height: read("h", "height")?, width: read("w", "width")? })
}

async fn resize(State(api): State<Api>, Path(id): Path<String>, params: Params) -> ApiResult {
    api.engine()?.resize(&id, terminal_size(&params)?).await?;
    Ok(StatusCode::OK.into_response())
}

async fn update(
    State(api): State<Api>,
    Path(id): Path<String>,
    Typed(body, at): Typed<HostConfig>,
) -> ApiResult {
    let update = container_in::container_update(body, &at)?;
    let warnings =
        non_empty([at.warnings().take(), api.engine()?.update(&id, update).await?].concat());
    Ok(Json(Updated { warnings }).into_response())
}

async fn prune(State(api): State<Api>, params: Params) -> ApiResult {
    let mut filters: Filters = params.filters(&["label", "label!", "until"])?;

    if let Some(until) = crate::request::until(&filters)? {
        filters.insert("until".to_owned(), vec![until.rfc3339()]);
    }
    let pruned = api.engine()?.prune_containers(filters).await?;
    let deleted = Pruned::Containers(non_empty(pruned.removed));
    Ok(Json(PruneReport { deleted, space_reclaimed: Some(pruned.reclaimed_bytes) }).into_response())
}
