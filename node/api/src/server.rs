//! The server: its listeners, its connections, and its orderly stop.

use crate::audit_trail::Trail;
use crate::caller::Caller;
use crate::connections::{self, Connection, Connections, IDLE_MAX, connections_max};
use crate::edge::exchange::{self, Answer};
use crate::edge::listener::{Client, Listener};
use crate::edge::port::{self, PortOptions};
use crate::edge::table::Table;
use crate::edge::tunnel::{TunnelClients, is_for_one_request};
use crate::handover::{OpenStreams, Parking};
use crate::ops::{AuditOps, ControlOps, ImageOps, LifecycleOps, StatusOps};
use crate::routes;
use crate::state::Api;
use crate::turns::Turns;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use nix::sys::socket::{MsgFlags, recv};
use shoal_build::Builder;
use shoal_build::buildkit::Service as Buildkit;
use shoal_engine::EngineHandle;
use shoal_history::events::NodeEvents;
use std::os::fd::AsRawFd as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The most connections to the read-only socket. The limit is separate, so that its clients can't
/// lock others out.
const READER_CONNECTIONS_MAX: usize = 256;
/// How long a stopping server waits for requests in progress. This is long enough for a `stop` with
/// the default grace period.
const DRAIN_MAX: Duration = Duration::from_secs(11);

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
    /// The git commit that Shoal was built from.
    pub git_commit: String,
}

/// An API server whose sockets are already listening.
pub struct ApiServer {
    listeners: Vec<Listener>,
    api: Api,
    tunnels: Option<TunnelClients>,
    port: Option<PortOptions>,
}

/// State shared by all connections.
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
            port: None,
            api: Api {
                // Each connection replaces this with its own caller.
                caller: Caller::stranger(None),
                builder,
                audit: Trail::default(),
                buildkit: Arc::new(buildkit),
                engine: options.engine.into(),
                events: options.events,
                lifecycle: options.lifecycle,
                control: options.control,
                images: options.images,
                status: options.status,
                version: options.version.into(),
                git_commit: options.git_commit.into(),
                issuers: Arc::default(),
                stranger_turns: Arc::new(tokio::sync::Semaphore::new(crate::state::STRANGER_TURNS)),
                turns: Arc::new(Turns::new()),
                stopping: CancellationToken::new(),
            },
        }
    }

    /// Records requests in an audit log.
    #[must_use]
    pub fn with_audit(mut self, audit: Arc<dyn AuditOps>) -> Self {
        self.api.audit = Trail::of(audit);
        self
    }

    /// Also serves the tunnels through which managers access this node's tasks.
    #[must_use]
    pub fn with_tunnels(self, tunnels: TunnelClients) -> Self {
        Self { tunnels: Some(tunnels), ..self }
    }

    /// Also serves the access port, whenever that is open and this node is a manager.
    #[must_use]
    pub fn with_port(self, port: PortOptions) -> Self {
        Self { port: Some(port), ..self }
    }

    /// Serves until `stop` is cancelled, and then returns the open streams that can be handed over.
    pub fn serve(self, stop: CancellationToken) -> BoxFuture<'static, OpenStreams> {
        Box::pin(self.run(stop))
    }

    async fn run(self, stop: CancellationToken) -> OpenStreams {
        let Self { listeners, api, tunnels, port } = self;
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
        stop.run_until_cancelled(serving.accept(&listeners, tunnels, port)).await;
        serving.api.stopping.cancel();
        serving.tracker.close();
        if tokio::time::timeout(DRAIN_MAX, serving.tracker.wait()).await.is_err() {
            let count = serving.tracker.len();
            tracing::warn!(count, "the daemon is stopping; aborting unfinished requests");
        }
        open
    }
}

impl Serving {
    /// Serves every client that the listeners, the tunnels and the access port let in. Never
    /// returns.
    async fn accept(
        &self,
        listeners: &[Listener],
        tunnels: Option<TunnelClients>,
        port: Option<PortOptions>,
    ) {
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
        let opening = async {
            if let Some(options) = port {
                port::serve(options, self.api.clone(), self.table.clone()).await;
            }
        };
        tokio::join!(futures_util::future::join_all(listening), tunnelling, starting, opening);
    }

    fn start(&self, (stream, caller): Client) {
        let pool = if caller.is_reader() { &self.reader_connections } else { &self.connections };
        let admitted = pool.admit();
        let api = self.api.for_caller(caller);
        let table = self.table.clone();
        let parking = Arc::clone(&self.parking);
        let serve = async move {
            match is_http2(&stream, &admitted, &api.stopping).await {
                Some(false) => {
                    let mut http = connections::http(IDLE_MAX);
                    http.keep_alive(!is_for_one_request(&api.caller));
                    let answer: Answer = Arc::new(move |request| {
                        exchange::answer(table.clone(), api.clone(), request).boxed()
                    });
                    exchange::serve_connection(stream, http, admitted, parking, answer).await;
                }
                // Like an upgraded connection, a gRPC connection does not count towards the limit.
                Some(true) => drop(table.serve_grpc(api, Box::new(stream)).map(shoal_spawn::spawn)),
                None => {}
            }
        };
        self.tracker.spawn(serve.boxed());
    }
}

/// Peeks at the first bytes to detect HTTP/2. No HTTP/1 method starts like the HTTP/2 preface.
/// Returns `None` if no bytes arrived.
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
