//! Container input and output.

use crate::body::Typed;
use crate::caller::Confinement;
use crate::caller::Permission::{ReadSensitive, Write};
use crate::convert::{container_in, container_out, host_in};
use crate::edge::table::{Route, get, post};
use crate::error::{ApiError, ApiResult};
use crate::feed::Feed;
use crate::hijack::{Client, DetachKeys};
use crate::json::Json;
use crate::request::Params;
use crate::state::Api;
use crate::stream::output_type;
use axum::extract::{FromRequest, Path, Request, State};
use axum::response::IntoResponse;
use futures_util::FutureExt as _;
use http::StatusCode;
use shoal_engine::{
    AttachOptions, AttachStreams, EngineError, LogOptions, Output, OutputChunk, StdStream,
};
use shoal_wire::docker::container::IdResponse;
use shoal_wire::docker::exec::{ExecCreate, ExecStart};

pub(super) fn routes() -> Vec<Route> {
    vec![
        post("/containers/{id}/attach", Write.admin(), attach),
        get("/containers/{id}/attach/ws", Write.admin(), attach),
        get("/containers/{id}/logs", ReadSensitive.admin(), logs),
        post("/containers/{id}/exec", Write.admin(), exec_create),
        post("/exec/{id}/start", Write.admin(), exec_start),
        get("/exec/{id}/json", ReadSensitive.admin(), exec_inspect),
        post("/exec/{id}/resize", Write.admin(), exec_resize),
    ]
}

async fn attach(
    State(api): State<Api>,
    Path(id): Path<String>,
    params: Params,
    request: Request,
) -> ApiResult {
    let keys = DetachKeys::parse(params.get("detachKeys"))?;
    let is_websocket = request.method() != http::Method::POST;
    let client = if is_websocket { Client::of_websocket(request)? } else { Client::of(request) };
    let wants = |name| params.flag(name) || (is_websocket && params.version.before(42));
    let options = AttachOptions {
        stdin: wants("stdin"),
        stdout: wants("stdout"),
        stderr: wants("stderr"),
        logs: params.flag("logs"),
        stream: params.flag("stream"),
    };
    let streams = api.engine()?.attach(&id, options).await?;
    let engine = api.engine()?.clone();
    let keys = keys.if_terminal(streams.tty);
    let on_detach = async move { engine.note_detach(&id, None).await };
    Ok(client.join(&api, streams, keys, on_detach.boxed()))
}

/// Reads which part of a log is wanted.
pub(super) fn log_options(params: &Params) -> ApiResult<LogOptions> {
    if params.version.since(54) && params.get("format").is_some() {
        return Err(ApiError::field("format", "Docker's experimental formats are not supported"));
    }
    let options = LogOptions {
        follow: params.flag("follow"),
        stdout: params.flag("stdout"),
        stderr: params.flag("stderr"),
        since: params.time("since")?,
        until: params.time("until")?,
        // As in Docker, any `tail` value that is not a line count means all lines.
        tail: params.get("tail").and_then(|text| text.parse().ok()),
    };
    if !options.stdout && !options.stderr {
        return Err(ApiError::bad_request("Bad parameters: you must choose at least one stream"));
    }
    Ok(options)
}

async fn logs(State(api): State<Api>, Path(id): Path<String>, params: Params) -> ApiResult {
    let options = log_options(&params)?;
    let timestamps = params.flag("timestamps");
    let details = params.flag("details");
    let tty = api.engine()?.inspect(&id).await?.config.tty;
    let log = Box::new(api.engine()?.open_log(&id, options).await?);
    Ok(Feed::Log { log, tty, timestamps, details }.respond(output_type(tty)))
}

async fn exec_create(
    State(api): State<Api>,
    Path(id): Path<String>,
    Typed(body, at): Typed<ExecCreate>,
) -> ApiResult {
    let config = container_in::exec_config(body, &at)?;
    if config.privileged && matches!(api.caller.confinement, Some(Confinement::UnprivilegedTask(_)))
    {
        let text =
            "permission denied: `Privileged` needs the role `admin`: leave out `--privileged`";
        return Err(ApiError::new(StatusCode::FORBIDDEN, text));
    }
    let exec_id = api.engine()?.exec_create(&id, config).await?;
    Ok((StatusCode::CREATED, Json(IdResponse { id: exec_id })).into_response())
}

async fn exec_start(
    State(api): State<Api>,
    Path(id): Path<String>,
    mut request: Request,
) -> ApiResult {
    let upgrade = request
        .headers()
        .contains_key(http::header::UPGRADE)
        .then(|| hyper::upgrade::on(&mut request));
    let Typed(body, at) = Typed::<ExecStart>::from_request(request, &()).await?;
    let detach = body.detach;
    let raw = body.tty;
    let size = host_in::console_size(body.console_size, &at)?;
    let exec = api.engine()?.exec_inspect(&id).await?;
    let keys = Some(exec.config.detach_keys.as_str()).filter(|keys| !keys.is_empty());
    let keys = DetachKeys::parse(keys)?.if_terminal(exec.config.tty);
    if let Some(size) = size {
        api.engine()?.exec_resize(&id, size).await?;
    }
    let streams = match api.engine()?.exec_start(&id, detach).await {
        Ok(_) if detach => return Ok(StatusCode::OK.into_response()),
        Ok(streams) => AttachStreams { tty: raw, ..streams },
        Err(EngineError::Start { reason, .. }) if !detach => {
            api.audit.fail("command_not_executable");
            failure_streams(&reason, raw)
        }
        Err(err) => return Err(err.into()),
    };
    let engine = api.engine()?.clone();
    let container = exec.container_id;
    let on_detach = async move { engine.note_detach(&container.to_string(), Some(&id)).await };
    Ok(Client::with_upgrade(upgrade).join(&api, streams, keys, on_detach.boxed()))
}

/// Returns the streams for a program that can't be executed. Clients read the reason as the
/// program's output, and then get exit code 126 or 127 from [`exec_inspect`].
fn failure_streams(reason: &str, tty: bool) -> AttachStreams {
    let chunk = OutputChunk {
        stream: if tty { StdStream::Stdout } else { StdStream::Stderr },
        bytes: format!("OCI runtime exec failed: {reason}\r\n").into(),
    };
    AttachStreams { stdin: None, output: Output::message(chunk), tty }
}

async fn exec_inspect(State(api): State<Api>, Path(id): Path<String>) -> ApiResult {
    let info = api.engine()?.exec_inspect(&id).await?;
    Ok(Json(container_out::exec(&info)).into_response())
}

async fn exec_resize(State(api): State<Api>, Path(id): Path<String>, params: Params) -> ApiResult {
    let size = super::containers::terminal_size(&params)?;
    api.engine()?.exec_resize(&id, size).await?;
    Ok(StatusCode::OK.into_response())
}
