//! Serves HTTP on one connection: handles the version prefix, dispatches to the route table, and
//! sets the headers of every response.

use crate::connections::Connection;
use crate::edge::table::Table;
use crate::edge::{json_bounds, tunnel};
use crate::error::{ApiResult, with_v1_body};
use crate::first_line::FirstLine;
use crate::handover::{Parking, Socket, Unfinished};
use crate::hangup;
use crate::state::Api;
use crate::upload::Rest;
use crate::version::{API_VERSION, ApiVersion};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use http::{HeaderName, HeaderValue};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixStream;

/// The largest query string that is handled directly on the async runtime's threads.
/// `SMALL_BODY_BYTES_MAX` is the corresponding limit for a JSON body.
const SMALL_QUERY_BYTES_MAX: usize = 512;
const SMALL_BODY_BYTES_MAX: usize = 16 << 10;
/// How long a stopping server waits for a connection that has no request in progress.
const STOP_GRACE: Duration = Duration::from_secs(1);
/// The paths whose responses depend on the node's cluster membership and role.
const CLUSTER_PATHS: [&str; 9] =
    ["configs", "info", "networks", "nodes", "secrets", "services", "shoal", "swarm", "tasks"];

/// Answers a request, or tells the client why the server has no capacity for it.
pub(crate) type Answer =
    Arc<dyn Fn(ApiResult<Request>) -> BoxFuture<'static, Response> + Send + Sync>;

/// Serves the requests of one connection, one after the other.
pub(crate) async fn serve_connection(
    stream: UnixStream,
    mut protocol: http1::Builder,
    admitted: Arc<Connection>,
    parking: Arc<Parking>,
    answer: Answer,
) {
    let socket = match stream.as_fd().try_clone_to_owned() {
        Ok(socket) => Arc::new(socket),
        Err(err) => {
            tracing::warn!(%err, "a connection to the API socket was dropped");
            return;
        }
    };
    let stopping = parking.stopping.clone();
    let unfinished = &Unfinished::new(parking, Arc::clone(&socket));
    let ending = stopping.clone();
    let requests = Arc::clone(&admitted);
    let service = service_fn(move |request: http::Request<Incoming>| {
        let answer = Arc::clone(&answer);
        let socket = Arc::clone(&socket);
        let (rest, version) = (Rest::default(), request.version());
        let request = request.map(|body| rest.watch(body, &ending));
        let is_v1 = request.uri().path().starts_with(shoal_wire::v1::PREFIX);
        let busy = requests.begin_request();
        async move {
            let request = busy.as_ref().map(|_| request).map_err(Clone::clone);
            let response = answer(request).await;
            let response = if is_v1 { with_v1_body(response) } else { response };
            rest.taken().await;
            // The body owns the guard, so a streamed response counts as an active request until it
            // ends.
            let hold = move |err| {
                let _busy = &busy;
                err
            };
            let response = unfinished.adopt(response, version);
            let response = hangup::watch(response, &socket);
            Ok::<_, !>(response.map(|body| body.map_err(hold)))
        }
    });
    let connection = protocol
        .half_close(true)
        .serve_connection(
            TokioIo::new(Socket {
                stream,
                first_line: FirstLine::default(),
                unfinished: Arc::clone(unfinished),
            }),
            service,
        )
        .with_upgrades();
    let mut connection = std::pin::pin!(connection);
    let result = tokio::select! {
        result = connection.as_mut() => result,
        () = admitted.evicted.cancelled() => return,
        () = stopping.cancelled() => {
            connection.as_mut().graceful_shutdown();
            loop {
                match tokio::time::timeout(STOP_GRACE, connection.as_mut()).await {
                    Ok(result) => break result,
                    Err(_) if admitted.is_idle() => break Ok(()),
                    Err(_) => {}
                }
            }
        }
    };
    unfinished.park();
    if let Err(err) = result {
        tracing::debug!(%err, "a connection to the API socket ended with an error");
    }
}

/// Responds to an authenticated client, which is therefore allowed to learn the daemon's version.
pub(crate) async fn answer(table: Table, api: Api, request: ApiResult<Request>) -> Response {
    let response = match request {
        Ok(request) => route(table, api, request).await,
        Err(err) => Err(err),
    };
    with_daemon_headers(response.into_response())
}

/// Passes a request to the row of the table that its path names, with or without a version prefix.
pub(crate) async fn route(table: Table, api: Api, mut request: Request) -> ApiResult {
    let version = ApiVersion::strip(request.uri_mut())?;
    request.extensions_mut().insert(version);
    crate::request::drop_slash_of_name(request.uri_mut());
    let uri = request.uri().clone();
    if let Some(confinement) = api.caller.confinement.clone() {
        let method = request.method().clone();
        tunnel::require_one_answer(&api.caller, request.headers())?;
        tunnel::require_purpose(api.caller.purpose, &method, uri.path())?;
        tunnel::confine(api.engine()?, confinement, &method, uri.path()).await?;
    }
    if CLUSTER_PATHS.contains(&uri.path().split('/').nth(1).unwrap_or_default()) {
        api.lifecycle.resumed().await;
    }
    Ok(crate::stream::typed_for(version, schedule(table, api, request).await))
}

fn with_daemon_headers(mut response: Response) -> Response {
    let headers = response.headers_mut();
    for (name, value) in [
        ("api-version", API_VERSION),
        ("docker-experimental", "false"),
        ("ostype", "linux"),
        ("server", concat!("Shoal/", env!("CARGO_PKG_VERSION"), " (linux)")),
    ] {
        headers.insert(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
    response
}

/// Whether the path reads, creates, updates or removes one service, secret or config, which takes
/// little work.
fn is_about_one_object(path: &str) -> bool {
    match path.split('/').collect::<Vec<_>>()[..] {
        ["", kind, _] | ["", kind, _, "update"] => {
            matches!(kind, "services" | "secrets" | "configs")
        }
        _ => false,
    }
}

/// Chooses where a request runs. The cost of parsing and filtering grows with the request's size,
/// so a large request runs off the runtime's threads, which also send the node's heartbeats. The
/// same applies to a request that is subject to the per-caller concurrency limit, unless it
/// concerns a single object.
async fn schedule(table: Table, api: Api, request: Request) -> Response {
    let uri = request.uri().clone();
    let turn = api.turns.take(&api.caller, uri.path()).await;
    let is_costly = turn.is_some() && (api.caller.is_reader() || !is_about_one_object(uri.path()));
    let request = if turn.is_some() { json_bounds::applied_to(request) } else { request };
    let kind = request.headers().get(http::header::CONTENT_TYPE);
    let is_json = kind
        .is_some_and(|kind| kind.as_bytes().to_ascii_lowercase().starts_with(b"application/json"));
    let length = request.headers().get(http::header::CONTENT_LENGTH);
    let length = length.and_then(|header| header.to_str().ok()?.parse::<usize>().ok());
    let is_large = request.uri().query().is_some_and(|query| query.len() > SMALL_QUERY_BYTES_MAX)
        || (is_json && length.is_none_or(|bytes| bytes > SMALL_BODY_BYTES_MAX));
    let answering = table.answer(api, request);
    let response = if is_costly || is_large {
        shoal_spawn::poll_blocking(answering).await
    } else {
        answering.await
    };
    match turn {
        Some(turn) => turn.end_with(response, uri.path()),
        None => response,
    }
}
