//! The server: its connections, the version prefix, the headers of every answer.

use crate::connections::{self, Connection, Connections, IDLE_MAX};
use crate::door::{Visitor, Visits};
use crate::first_line::FirstLine;
use crate::handover::{OpenStreams, Parking, Socket, Unfinished};
use crate::hangup;
use crate::listener::Listener;
use crate::ops::ClusterOps;
use crate::routes;
use crate::state::Api;
use crate::upload::Rest;
use crate::version::{API_VERSION, ApiVersion};
use axum::Router;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::{HeaderName, HeaderValue};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use nix::sys::resource::{Resource, getrlimit};
use nix::sys::socket::{MsgFlags, recv};
use shoal_build::buildkit::Service as Buildkit;
use shoal_build::{BuildError, Builder, CacheUsage, PruneOptions};
use shoal_engine::EngineHandle;
use std::convert::Infallible;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::UnixStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower_service::Service;

/// The largest query and JSON body that are handled on the threads of the runtime.
const SMALL_QUERY_BYTES_MAX: usize = 512;
const SMALL_BODY_BYTES_MAX: usize = 16 << 10;

/// Most HTTP connections at a time. Attached clients have left HTTP and do not count.
const CONNECTIONS_MAX: u64 = 4096;
/// How long a stopping server waits for a connection that has no request in progress.
const STOP_GRACE: Duration = Duration::from_secs(1);
/// How long a stopping server waits for requests in progress. A `stop` with the default grace fits.
const DRAIN_MAX: Duration = Duration::from_secs(11);
/// The paths whose answers depend on the node's place in its cluster.
const CLUSTER_PATHS: [&str; 9] =
    ["configs", "info", "networks", "nodes", "secrets", "services", "shoal", "swarm", "tasks"];

/// A server's settings and dependencies.
pub struct ApiOptions {
    pub listeners: Vec<Listener>,
    pub engine: EngineHandle,
    pub cluster: Arc<dyn ClusterOps>,
    /// Version of Shoal.
    pub version: String,
    /// The commit that it was built from.
    pub git_commit: String,
}

/// A server whose sockets listen.
pub struct ApiServer {
    listeners: Vec<Listener>,
    api: Api,
    visits: Option<Visits>,
}

/// The cache of a server's builds.
pub struct BuildCache(Arc<Builder>);

impl BuildCache {
    /// Removes what no image and no running build uses, as `builder prune` does. Returns the freed bytes.
    ///
    /// # Errors
    /// When the cache's files can't be read or removed.
    pub fn clear(&self) -> BoxFuture<'_, Result<u64, BuildError>> {
        Box::pin(async {
            let unshared = PruneOptions { select: &|entry| !entry.shared, keep_bytes: None };
            let removed = self.0.prune(unshared).await?;
            Ok(removed.iter().map(CacheUsage::own_bytes).fold(0, u64::saturating_add))
        })
    }
}

/// Where a connection's requests go.
#[derive(Clone)]
struct Endpoints {
    router: Router,
    cluster: Arc<dyn ClusterOps>,
}

impl ApiServer {
    /// It answers once [`Self::serve`] runs.
    pub fn new(options: ApiOptions) -> Self {
        let builder = crate::neighbours::builder(options.engine.clone(), &options.cluster);
        let buildkit =
            Buildkit::new(options.engine.clone(), Arc::clone(&builder), options.git_commit.clone());
        Self {
            listeners: options.listeners,
            visits: None,
            api: Api {
                builder,
                buildkit: Arc::new(buildkit),
                engine: options.engine,
                cluster: options.cluster,
                version: options.version.into(),
                git_commit: options.git_commit.into(),
                stopping: CancellationToken::new(),
            },
        }
    }

    /// The cache that this server's builds fill.
    pub fn build_cache(&self) -> BuildCache {
        BuildCache(Arc::clone(&self.api.builder))
    }

    /// Also serves the managers that reach into this node's tasks.
    #[must_use]
    pub fn with_visits(self, visits: Visits) -> Self {
        Self { visits: Some(visits), ..self }
    }

    /// Serves until `stop` is cancelled; then returns the streams that can carry on.
    pub fn serve(mut self, stop: CancellationToken) -> BoxFuture<'static, OpenStreams> {
        Box::pin(async move {
            let open = OpenStreams::new(
                self.api.engine.clone(),
                self.listeners
                    .iter()
                    .find_map(|listener| listener.path.clone())
                    .unwrap_or_default(),
                self.api.stopping.clone(),
            );
            let cluster = Arc::clone(&self.api.cluster);
            let router = Endpoints { router: routes::router(self.api.clone()), cluster };
            let connections = Connections::new(connections_max());
            let tracker = TaskTracker::new();
            let builder = Arc::clone(&self.api.builder);
            tracker.spawn(async move { *builder.recover().await }.boxed());
            let (admitted, mut clients) = tokio::sync::mpsc::channel(1);
            let admitting = self.listeners.iter().map(|listener| listener.admit(&admitted));
            let admitting = futures_util::future::join_all(admitting);
            let mut visits = self.visits.take();
            let serving = async {
                loop {
                    let (stream, visitor) = tokio::select! {
                        Some(stream) = clients.recv() => (stream, None),
                        Some(visit) = async { visits.as_mut()?.next().await } => visit,
                        else => break,
                    };
                    let (router, parking) = (router.clone(), Arc::clone(&open.parking));
                    let (api, admitted) = (self.api.clone(), connections.admit());
                    tracker.spawn(
                        async move {
                            match is_http2(&stream, &admitted, &api.stopping).await {
                                Some(false) => {
                                    serve_connection(stream, visitor, admitted, router, parking)
                                        .await
                                }
                                // Like an upgraded connection, it no longer counts.
                                Some(true) if visitor.is_none() => drop(shoal_spawn::spawn(
                                    routes::serve_grpc(api, Box::new(stream)),
                                )),
                                Some(true) | None => {}
                            }
                        }
                        .boxed(),
                    );
                }
            };
            stop.run_until_cancelled(futures_util::future::join(admitting, serving)).await;
            drop(visits);
            self.api.stopping.cancel();
            tracker.close();
            if tokio::time::timeout(DRAIN_MAX, tracker.wait()).await.is_err() {
                tracing::warn!(count = tracker.len(), "unfinished requests end with the daemon");
            }
            open
        })
    }
}

/// A connection takes two descriptors, and a third of all descriptors is kept for the rest of the daemon.
fn connections_max() -> usize {
    let descriptors = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft);
    CONNECTIONS_MAX.min(descriptors / 3) as usize
}

/// Looks at the first bytes: no method of HTTP/1 starts like the preface of HTTP/2. `None`: none came.
async fn is_http2(
    stream: &UnixStream,
    admitted: &Connection,
    stopping: &CancellationToken,
) -> Option<bool> {
    let mut start = [0; 3];
    let peek = stream.async_io(Interest::READABLE, || {
        Ok(recv(stream.as_raw_fd(), &mut start, MsgFlags::MSG_PEEK)?)
    });
    tokio::select! {
        peeked = tokio::time::timeout(IDLE_MAX, peek) => peeked.ok()?.ok()?,
        () = admitted.evicted.cancelled() => return None,
        () = stopping.cancelled() => 0,
    };
    Some(start == *b"PRI")
}

async fn serve_connection(
    stream: UnixStream,
    visitor: Option<Visitor>,
    admitted: Arc<Connection>,
    router: Endpoints,
    parking: Arc<Parking>,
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
    let (ending, requests) = (stopping.clone(), Arc::clone(&admitted));
    let service = service_fn(move |request: http::Request<Incoming>| {
        let (router, socket, visitor) = (router.clone(), Arc::clone(&socket), visitor.clone());
        let (rest, version) = (Rest::default(), request.version());
        let request = request.map(|body| rest.watch(body, &ending));
        let busy = requests.begin_request();
        async move {
            let response = match &busy {
                Ok(_) => answer(router, visitor, request).await,
                Err(err) => {
                    drop(request);
                    err.clone().into_response()
                }
            };
            rest.taken().await;
            // The body owns the guard, so a streamed response counts until it ends.
            let hold = move |err| {
                let _busy = &busy;
                err
            };
            let response = unfinished.adopt(response, version);
            let response = hangup::watch(with_daemon_headers(response), &socket);
            Ok::<_, Infallible>(response.map(|body| body.map_err(hold)))
        }
    });
    let connection = connections::http(IDLE_MAX)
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

async fn answer(to: Endpoints, visitor: Option<Visitor>, mut request: Request) -> Response {
    let Endpoints { router, cluster } = to;
    match ApiVersion::strip(request.uri_mut()) {
        Ok(version) => {
            request.extensions_mut().insert(version);
            crate::request::drop_slash_of_name(request.uri_mut());
            if let Some((visitor, uri)) = visitor.map(|visitor| (visitor, request.uri().clone()))
                && let Err(err) = visitor.admit(uri.path()).await
            {
                return err.into_response();
            }
            let first = request.uri().path().split('/').nth(1).unwrap_or_default();
            if CLUSTER_PATHS.contains(&first) {
                cluster.resumed().await;
            }
            crate::stream::typed_for(version, route(router, request).await)
        }
        Err(err) => err.into_response(),
    }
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

/// Parsing and filtering take as long as the request says. A large one therefore leaves the runtime's threads, which also
/// send the node's heartbeats.
async fn route(mut router: Router, request: Request) -> Response {
    let kind = request.headers().get(http::header::CONTENT_TYPE);
    let is_json =
        kind.is_some_and(|it| it.as_bytes().to_ascii_lowercase().starts_with(b"application/json"));
    let length = request.headers().get(http::header::CONTENT_LENGTH);
    let length = length.and_then(|it| it.to_str().ok()?.parse::<usize>().ok());
    let is_large = request.uri().query().is_some_and(|query| query.len() > SMALL_QUERY_BYTES_MAX)
        || (is_json && length.is_none_or(|bytes| bytes > SMALL_BODY_BYTES_MAX));
    let answering = router.call(request);
    let Ok(response) = match is_large {
        true => shoal_spawn::poll_blocking(Box::pin(answering)).await,
        false => answering.await,
    };
    response
}
