//! The entry points of the BuildKit API: two upgrades of HTTP/1, and HTTP/2 from a connection's first byte.

use super::build::{cache_type, prune_cache, selection};
use crate::buildkit::control::{self, SESSION_HEADER};
use crate::buildkit::gateway;
use crate::edge::caller::Permission::Write;
use crate::edge::table::{self, Route, post};
use crate::error::{ApiError, ApiResult};
use crate::request::Params;
use crate::state::Api;
use axum::extract::{Request, State};
use axum::response::IntoResponse;
use futures_util::future::BoxFuture;
use http::{StatusCode, header};
use hyper_util::rt::TokioIo;
use serde_json::{Map, Value};
use shoal_build::CacheUsage;
use shoal_transport::grpc::{self, Call, Connection, Status};
use shoal_transport::protobuf::{Encoded, Message, message};
use std::sync::Arc;

pub(super) fn routes() -> Vec<Route> {
    vec![
        post("/grpc", Write, grpc),
        post("/session", Write, session),
        table::grpc(Write, serve_grpc),
    ]
}

async fn grpc(State(api): State<Api>, request: Request) -> ApiResult {
    upgrade(request, Box::new(move |connection| serve_grpc(api, connection)))
}

async fn session(State(api): State<Api>, request: Request) -> ApiResult {
    let id = grpc::header(request.headers(), SESSION_HEADER).to_owned();
    let host = async move |connection| {
        if let Err(err) = api.buildkit.host_session(&id, connection, &api.stopping).await {
            tracing::debug!(%err, "the session of a build was refused");
        }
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
        Arc::new(move |call| Box::pin(answer(api.clone(), call))),
        stop,
    ))
}

async fn answer(api: Api, mut call: Call) -> grpc::Result<()> {
    let path = std::mem::take(&mut call.path);
    match path.rsplit_once('/').unwrap_or_default() {
        ("/moby.buildkit.v1.Control", "Session") => control::session(&api, call).await,
        ("/moby.buildkit.v1.Control", "DiskUsage") => {
            let params = cache_params(&call.input.one().await?, false);
            let (select, all) =
                (selection(&params)?, api.builder.usage().await.map_err(ApiError::from)?);
            call.output
                .send(message().each(1, all.iter().filter(|entry| select(entry)).map(usage)))
                .await
        }
        ("/moby.buildkit.v1.Control", "Prune") => {
            for entry in prune_cache(&api, &cache_params(&call.input.one().await?, true)).await? {
                if entry.bytes > 0 {
                    call.output.send(usage(&entry)).await?;
                }
            }
            Ok(())
        }
        ("/moby.buildkit.v1.Control", method) => control::answer(&api, method, &mut call).await,
        ("/moby.buildkit.v1.frontend.LLBBridge", method) => {
            gateway::answer(&api, method, &mut call).await
        }
        // 1 is SERVING.
        ("/grpc.health.v1.Health", "Check") => call.output.send(message().number(1, 1)).await,
        _ => Err(Status::unsupported(format!("unknown method `{path}`"))),
    }
}

/// A `PruneRequest` or a `DiskUsageRequest` as the parameters of `POST /build/prune`.
fn cache_params(request: &Message, is_prune: bool) -> Params {
    let (mut filters, conditions) = (Map::new(), request.texts(1).join(","));
    for condition in conditions.split(',').filter(|condition| !condition.is_empty()) {
        let (key, value) = condition
            .split_once("==")
            .or(condition.split_once("~="))
            .unwrap_or((condition, "true"));
        filters.insert(key.to_owned(), Value::from([value.trim_matches('"')]));
    }
    let age_ns = request.number(if is_prune { 3 } else { 2 });
    if age_ns > 0 {
        filters.insert("until".to_owned(), Value::from([format!("{}ms", age_ns / 1_000_000)]));
    }
    Params::of(vec![
        ("filters", Value::from(filters).to_string()),
        ("all", (!is_prune || request.flag(2)).to_string()),
        ("reserved-space", request.number(4).to_string()),
        ("max-used-space", request.number(5).to_string()),
        ("min-free-space", request.number(6).to_string()),
    ])
}

/// Writes a `UsageRecord`.
fn usage(entry: &CacheUsage) -> Encoded {
    message()
        .put(1, entry.id.short())
        .flag(2, entry.is_mount)
        .flag(3, entry.in_use)
        .number(4, entry.bytes)
        .time(6, Some(entry.created))
        .time(7, Some(entry.used))
        .number(8, entry.uses)
        .put(9, &entry.description)
        .put(10, cache_type(entry))
        .flag(11, entry.shared)
}
