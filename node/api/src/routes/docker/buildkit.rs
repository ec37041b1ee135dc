//! The entry points of the BuildKit API: two upgrades of HTTP/1, and HTTP/2 from a connection's
//! first byte.

use super::build::{cache_type, no_buildkit, prune_cache, selection};
use crate::caller::Permission::Write;
use crate::edge::table::{self, Route, post};
use crate::error::{ApiError, ApiResult};
use crate::request::Params;
use crate::routes::image_rights::{is_confined, session_key};
use crate::state::Api;
use axum::extract::{Request, State};
use axum::response::IntoResponse;
use futures_util::future::BoxFuture;
use http::{StatusCode, header};
use hyper_util::rt::TokioIo;
use serde_json::{Map, Value};
use shoal_build::CacheUsage;
use shoal_build::buildkit::{control, gateway};
use shoal_buildkit::grpc::{self, Call, Connection, Status, code};
use shoal_buildkit::names::SESSION_HEADER;
use shoal_buildkit::proto::control::{
    DiskUsageRequest, DiskUsageResponse, PruneRequest, UsageRecord,
};
use shoal_buildkit::proto::health::HealthCheckResponse;
use shoal_buildkit::proto::health::health_check_response::ServingStatus;
use shoal_buildkit::proto::timestamp;
use shoal_wire::v1::audit::AuditOutcome;
use std::sync::Arc;

pub(super) fn routes() -> Vec<Route> {
    vec![
        // gRPC calls are served only to admins. A deployer may still upgrade the connection,
        // because buildx displays the reason for a refused call, but not for a refused upgrade.
        post("/grpc", Write.deployer(), grpc),
        post("/session", Write.deployer(), session),
        table::grpc(Write.admin(), serve_grpc),
    ]
}

async fn grpc(State(api): State<Api>, request: Request) -> ApiResult {
    upgrade(request, Box::new(move |connection| serve_grpc(api, connection)))
}

async fn session(State(api): State<Api>, request: Request) -> ApiResult {
    let id = session_key(&api, grpc::header(request.headers(), SESSION_HEADER));
    let permit = api.turns.open_stream(&api.caller)?;
    let host = async move |connection| {
        if let Err(err) = api.buildkit.host_session(&id, connection, &api.stopping).await {
            tracing::debug!(%err, "the session of a build was refused");
        }
        drop(permit);
    };
    upgrade(request, Box::new(|connection| Box::pin(async move { host(connection).await })))
}

type Protocol = Box<dyn FnOnce(Box<dyn Connection>) -> BoxFuture<'static, ()> + Send>;

fn upgrade(mut request: Request, protocol: Protocol) -> ApiResult {
    match grpc::header(request.headers(), "upgrade") {
        "h2c" => {}
        "" => return Err(ApiError::bad_request("no upgrade proto in request")),
        other => return Err(ApiError::bad_request(format!("protocol {other} not supported"))),
    }
    let upgraded = hyper::upgrade::on(&mut request);
    shoal_spawn::spawn(async move {
        if let Ok(connection) = upgraded.await {
            protocol(Box::new(TokioIo::new(connection))).await;
        }
    });
    let headers = [(header::CONNECTION, "Upgrade"), (header::UPGRADE, "h2c")];
    Ok((StatusCode::SWITCHING_PROTOCOLS, headers).into_response())
}

/// Answers gRPC calls until the connection ends.
fn serve_grpc(api: Api, connection: Box<dyn Connection>) -> BoxFuture<'static, ()> {
    let stop = api.stopping.clone();
    Box::pin(grpc::serve(
        connection,
        Arc::new(move |call| Box::pin(recorded(api.clone(), call))),
        stop,
    ))
}

/// Answers a gRPC call, and records it in the audit log if it is a build or a prune. No other call
/// makes a lasting change.
async fn recorded(api: Api, call: Call) -> grpc::Result<()> {
    let words = match call.path.as_str() {
        "/moby.buildkit.v1.Control/Solve" => "build image",
        "/moby.buildkit.v1.Control/Prune" => "prune build cache",
        _ => return answer(api, call).await,
    };
    let pending = crate::audit::begin_write(&api, words).await;
    let result = answer(api, call).await;
    let outcome = match &result {
        Ok(()) => AuditOutcome::Ok,
        Err(status) if status.code == code::CANCELLED => AuditOutcome::Unknown,
        Err(_) => AuditOutcome::Failed,
    };
    pending.end(outcome, None);
    result
}

async fn answer(api: Api, mut call: Call) -> grpc::Result<()> {
    if is_confined(&api) {
        return Err(no_buildkit().into());
    }
    let path = std::mem::take(&mut call.path);
    match path.rsplit_once('/').unwrap_or_default() {
        ("/moby.buildkit.v1.Control", "DiskUsage") => {
            let DiskUsageRequest { filter, age_limit } = call.input.one().await?;
            let params = cache_params(&PruneRequest {
                filter,
                all: true,
                keep_duration: age_limit,
                ..PruneRequest::default()
            });
            let select = selection(&params)?;
            let all = api.builder.usage().await.map_err(ApiError::from)?;
            let record = all.iter().filter(|entry| select(entry)).map(usage).collect();
            call.output.send(DiskUsageResponse { record }).await
        }
        ("/moby.buildkit.v1.Control", "Prune") => {
            for entry in prune_cache(&api, &cache_params(&call.input.one().await?)).await? {
                if entry.bytes > 0 {
                    call.output.send(usage(&entry)).await?;
                }
            }
            Ok(())
        }
        ("/moby.buildkit.v1.Control", method) => control::answer(&api.buildkit, method, call).await,
        ("/moby.buildkit.v1.frontend.LLBBridge", method) => {
            gateway::answer(&api.buildkit, method, call).await
        }
        ("/grpc.health.v1.Health", "Check") => {
            call.output.send(HealthCheckResponse { status: ServingStatus::Serving.into() }).await
        }
        _ => Err(Status::unsupported(format!("unknown method `{path}`"))),
    }
}

/// Converts a gRPC prune request to the parameters of `POST /build/prune`.
fn cache_params(request: &PruneRequest) -> Params {
    let mut filters = Map::new();
    let conditions = request.filter.join(",");
    for condition in conditions.split(',').filter(|condition| !condition.is_empty()) {
        let (key, value) = condition
            .split_once("==")
            .or(condition.split_once("~="))
            .unwrap_or((condition, "true"));
        filters.insert(key.to_owned(), Value::from([value.trim_matches('"')]));
    }
    let age_ns = request.keep_duration;
    if age_ns > 0 {
        filters.insert("until".to_owned(), Value::from([format!("{}ms", age_ns / 1_000_000)]));
    }
    Params::of(vec![
        ("filters", Value::from(filters).to_string()),
        ("all", request.all.to_string()),
        ("reserved-space", request.reserved_space.to_string()),
        ("max-used-space", request.max_used_space.to_string()),
        ("min-free-space", request.min_free_space.to_string()),
    ])
}

fn usage(entry: &CacheUsage) -> UsageRecord {
    UsageRecord {
        id: entry.id.short().to_owned(),
        mutable: entry.is_mount,
        in_use: entry.in_use,
        size: entry.bytes.cast_signed(),
        created_at: Some(timestamp(entry.created)),
        last_used_at: Some(timestamp(entry.used)),
        usage_count: entry.uses.cast_signed(),
        description: entry.description.clone(),
        record_type: cache_type(entry).to_owned(),
        shared: entry.shared,
        ..UsageRecord::default()
    }
}

impl From<ApiError> for Status {
    fn from(err: ApiError) -> Self {
        let code = match err.status() {
            StatusCode::BAD_REQUEST => code::INVALID_ARGUMENT,
            StatusCode::NOT_FOUND => code::NOT_FOUND,
            StatusCode::NOT_IMPLEMENTED => code::UNIMPLEMENTED,
            _ => code::UNKNOWN,
        };
        Self::new(code, err.message())
    }
}

impl From<Status> for ApiError {
    fn from(status: Status) -> Self {
        match status.code {
            code::INVALID_ARGUMENT => Self::bad_request(status.message),
            code::NOT_FOUND => Self::not_found(status.message),
            code::UNIMPLEMENTED => Self::not_implemented(status.message),
            code::CANCELLED | code::RESOURCE_EXHAUSTED => Self::unavailable(status.message),
            _ => Self::internal(status.message),
        }
    }
}
