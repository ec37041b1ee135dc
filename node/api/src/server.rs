//! The server: its connections, the version prefix, the headers of every answer.

use crate::caller::Caller;
use crate::connections::{self, Connection, Connections, IDLE_MAX};
use crate::edge::listener::{Client, Listener};
use crate::edge::table::Table;
use crate::edge::tunnel::{self, TunnelClients};
use crate::edge::turns::Turns;
use crate::error::{ApiResult, with_v1_body};
use crate::first_line::FirstLine;
use crate::handover::{OpenStreams, Parking, Socket, Unfinished};
use crate::ops::{ControlOps, ImageOps, LifecycleOps, StatusOps};
use crate::state::Api;
use crate::upload::Rest;
use crate::version::{API_VERSION, ApiVersion};
use crate::{hangup, routes};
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
use shoal_history::events::NodeEvents;
use std::convert::Infallible;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The largest query and JSON body that are handled on the threads of the runtime.
const SMALL_QUERY_BYTES_MAX: usize = 512;
const SMALL_BODY_BYTES_MAX: usize = 16 << 10;

/// Most HTTP connections at a time. Attached clients have left HTTP and do not count.
const CONNECTIONS_MAX: u64 = 4096;
/// The most connections to the read-only socket. The limit is separate, so that its clients can't lock others out.
const READER_CONNECTIONS_MAX: usize = 256;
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
    pub events: NodeEvents,
    pub builder: Arc<Builder>,
    pub lifecycle: Arc<dyn LifecycleOps>,
    pub control: Arc<dyn ControlOps>,
    pub images: Arc<dyn ImageOps>,
    pub status: Arc<dyn StatusOps>,
    /// Version of Shoal.
    pub version: String,
    /// The commit that it was built from.
    pub git_commit: String,
}

/// A server whose sockets listen.
pub struct ApiServer {
    listeners: Vec<Listener>,
    api: Api,
    tunnels: Option<TunnelClients>,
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

/// What all connections share.
struct Serving {
    api: Api,
    table: Table,
    connections: Connections,
    reader_connections: Connections,
    parking: Arc<Parking>,
    tracker: TaskTracker,
}

impl ApiServer {
    /// Creates the server. Requests are answered once `serve` runs.
    pub fn new(options: ApiOptions) -> Self {
        let builder = options.builder;
        let buildkit =
            Buildkit::new(options.engine.clone(), Arc::clone(&builder), options.git_commit.clone());
        Self {
            listeners: options.listeners,
            tunnels: None,
            api: Api {
                // Each connection replaces this with its own caller.
                caller: Caller::stranger(None),
                builder,
                buildkit: Arc::new(buildkit),
                engine: options.engine.into(),
                events: options.events,
                lifecycle: options.lifecycle,
                control: options.control,
                images: options.images,
                status: options.status,
                version: options.version.into(),
                git_commit: options.git_commit.into(),
                turns: Arc::new(Turns::new()),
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
    pub fn with_tunnels(self, tunnels: TunnelClients) -> Self {
        Self { tunnels: Some(tunnels), ..self }
    }

    /// Serves until `stop` is cancelled; then returns the streams that can carry on.
    pub fn serve(self, stop: CancellationToken) -> BoxFuture<'static, OpenStreams> {
        Box::pin(self.run(stop))
    }

    async fn run(self, stop: CancellationToken) -> OpenStreams {
        let Self { listeners, api, tunnels } = self;
        let socket = listeners.iter().find_map(|listener| listener.path.clone());
        let open = OpenStreams::new(
            api.engine_unchecked().clone(),
            socket.unwrap_or_default(),
            api.stopping.clone(),
        );
        let serving = Serving {
            table: Table::new(routes::table()),
            connections: Connections::new(connections_max()),
            reader_connections: Connections::new(READER_CONNECTIONS_MAX.min(connections_max() / 8)),
            parking: Arc::clone(&open.parking),
            tracker: TaskTracker::new(),
            api,
        };
        let builder = Arc::clone(&serving.api.builder);
        serving.tracker.spawn(async move { *builder.recover().await }.boxed());
        stop.run_until_cancelled(serving.accept(&listeners, tunnels)).await;
        serving.api.stopping.cancel();
        serving.tracker.close();
        if tokio::time::timeout(DRAIN_MAX, serving.tracker.wait()).await.is_err() {
            let count = serving.tracker.len();
            tracing::warn!(count, "unfinished requests end with the daemon");
        }
        open
    }
}

impl Serving {
    /// Serves every client that the listeners and the tunnels let in. Never returns.
    async fn accept(&self, listeners: &[Listener], tunnels: Option<TunnelClients>) {
        let (admitted, mut clients) = mpsc::channel(1);
        let listening = listeners.iter().map(|listener| listener.admit(&admitted));
        let tunnelling = async {
            if let Some(mut tunnels) = tunnels {
                tunnels.admit(&admitted).await;
            }
        };
        let starting = async {
            while let Some(client) = clients.recv().await {
                self.start(client);
            }
        };
        tokio::join!(futures_util::future::join_all(listening), tunnelling, starting);
    }

    fn start(&self, (stream, caller): Client) {
        let pool = if caller.is_reader() { &self.reader_connections } else { &self.connections };
        let admitted = pool.admit();
        let api = self.api.for_caller(caller);
        let table = self.table.clone();
        let parking = Arc::clone(&self.parking);
        let serve = async move {
            match is_http2(&stream, &admitted, &api.stopping).await {
                Some(false) => serve_connection(stream, api, admitted, table, parking).await,
                // Like an upgraded connection, a gRPC connection does not count towards the limit.
                Some(true) => drop(table.serve_grpc(api, Box::new(stream)).map(shoal_spawn::spawn)),
                None => {}
            }
        };
        self.tracker.spawn(serve.boxed());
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
    api: Api,
    admitted: Arc<Connection>,
    table: Table,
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
    let ending = stopping.clone();
    let requests = Arc::clone(&admitted);
    let service = service_fn(move |request: http::Request<Incoming>| {
        let table = table.clone();
        let socket = Arc::clone(&socket);
        let api = api.clone();
        let (rest, version) = (Rest::default(), request.version());
        let request = request.map(|body| rest.watch(body, &ending));
        let is_v1 = request.uri().path().starts_with(shoal_wire::v1::PREFIX);
        let busy = requests.begin_request();
        async move {
            let response = match &busy {
                Ok(_) => answer(table, api, request).await.into_response(),
                Err(err) => {
                    drop(request);
                    err.clone().into_response()
                }
            };
            let response = if is_v1 { with_v1_body(response) } else { response };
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

async fn answer(table: Table, api: Api, mut request: Request) -> ApiResult {
    let version = ApiVersion::strip(request.uri_mut())?;
    request.extensions_mut().insert(version);
    crate::request::drop_slash_of_name(request.uri_mut());
    let uri = request.uri().clone();
    if let Some(confinement) = api.caller.confinement.clone() {
        let method = request.method().clone();
        tunnel::require_purpose(api.caller.purpose, &method, uri.path())?;
        tunnel::confine(api.engine()?, confinement, &method, uri.path()).await?;
    }
    if CLUSTER_PATHS.contains(&uri.path().split('/').nth(1).unwrap_or_default()) {
        api.lifecycle.resumed().await;
    }
    Ok(crate::stream::typed_for(version, route(table, api, request).await))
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
/// send the node's heartbeats. So does a request that has had to wait for its turn.
async fn route(table: Table, api: Api, request: Request) -> Response {
    let uri = request.uri().clone();
    let turn = api.turns.take(&api.caller, uri.path()).await;
    if turn.is_some() {
        return shoal_spawn::poll_blocking(table.answer(api, request)).await;
    }
    let kind = request.headers().get(http::header::CONTENT_TYPE);
    let is_json = kind
        .is_some_and(|kind| kind.as_bytes().to_ascii_lowercase().starts_with(b"application/json"));
    let length = request.headers().get(http::header::CONTENT_LENGTH);
    let length = length.and_then(|header| header.to_str().ok()?.parse::<usize>().ok());
    let is_large = request.uri().query().is_some_and(|query| query.len() > SMALL_QUERY_BYTES_MAX)
        || (is_json && length.is_none_or(|bytes| bytes > SMALL_BODY_BYTES_MAX));
    let answering = table.answer(api, request);
    if is_large { shoal_spawn::poll_blocking(answering).await } else { answering.await }
}
