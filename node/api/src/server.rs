//! The unix socket: binding, who may connect, the version prefix, the headers of every answer.

use crate::connections::{self, Connection, Connections, IDLE_MAX};
use crate::handover::{OpenStreams, Parking, Socket, Unfinished};
use crate::hangup;
use crate::ops::ClusterOps;
use crate::peer;
use crate::routes;
use crate::state::Api;
use crate::upload::Rest;
use crate::version::{API_VERSION, ApiVersion};
use axum::Router;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::{HeaderName, HeaderValue};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use nix::sys::resource::{Resource, getrlimit};
use shoal_engine::EngineHandle;
use std::convert::Infallible;
use std::os::fd::AsFd as _;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{UnixListener, UnixStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower_service::Service;

/// Default permission bits of the socket.
pub const SOCKET_MODE_DEFAULT: u32 = 0o660;

/// Most HTTP connections at a time. Attached clients have left HTTP and do not count.
const CONNECTIONS_MAX: u64 = 4096;
/// How long a stopping server waits for a connection that has no request in progress.
const STOP_GRACE: Duration = Duration::from_secs(1);
/// How long a stopping server waits for requests in progress. A `stop` with the default grace fits.
const DRAIN_MAX: Duration = Duration::from_secs(11);

/// A server's settings and dependencies.
#[derive(Clone)]
pub struct ApiOptions {
    pub socket: PathBuf,
    /// Its permission bits; [`SOCKET_MODE_DEFAULT`].
    pub mode: u32,
    /// Name of the group that may use it; `None`: only root (and the user that runs the daemon).
    pub group: Option<String>,
    pub engine: EngineHandle,
    pub cluster: Arc<dyn ClusterOps>,
    /// Version of Shoal.
    pub version: String,
    /// The commit that it was built from.
    pub git_commit: String,
}

impl std::fmt::Debug for ApiOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ApiOptions")
            .field("socket", &self.socket)
            .field("mode", &self.mode)
            .field("group", &self.group)
            .finish_non_exhaustive()
    }
}

/// Why a socket could not be bound.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Another process is listening there.
    #[error("another daemon is listening on `{0}`: stop it, or choose another --socket")]
    InUse(PathBuf),
    /// No such group.
    #[error(
        "the group `{0}` for the socket does not exist: create it with groupadd, or choose another --group"
    )]
    NoGroup(String),
    /// The kernel refused.
    #[error("failed to {action} `{path}`")]
    Socket {
        action: &'static str,
        path: PathBuf,
        #[source]
        err: std::io::Error,
    },
}

/// A bound server.
pub struct ApiServer {
    listener: UnixListener,
    socket: PathBuf,
    inode: u64,
    gid: u32,
    api: Api,
}

impl std::fmt::Debug for ApiServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ApiServer").field("socket", &self.socket).finish_non_exhaustive()
    }
}

impl ApiServer {
    /// Binds the socket. It becomes visible under its name only with its final owner and permissions.
    pub async fn bind(options: ApiOptions) -> Result<Self, BindError> {
        let socket = options.socket;
        let failed = |action: &'static str| {
            let path = socket.clone();
            move |err| BindError::Socket { action, path, err }
        };
        if UnixStream::connect(&socket).await.is_ok() {
            return Err(BindError::InUse(socket));
        }
        if let Some(parent) = socket.parent() {
            std::fs::create_dir_all(parent).map_err(failed("create the directory of"))?;
        }
        let gid = match &options.group {
            None => None,
            Some(name) => {
                Some(peer::group_id(name).ok_or_else(|| BindError::NoGroup(name.clone()))?)
            }
        };
        let mut temporary = socket.clone().into_os_string();
        temporary.push(format!(".{}", std::process::id()));
        let temporary = PathBuf::from(temporary);
        if let Err(err) = std::fs::remove_file(&temporary)
            && err.kind() != std::io::ErrorKind::NotFound
        {
            return Err(failed("remove the old")(err));
        }
        let listener = UnixListener::bind(&temporary).map_err(failed("bind"))?;
        let inode = prepare(&temporary, &socket, options.mode, gid).map_err(failed("prepare"))?;
        Ok(Self {
            listener,
            inode,
            gid: gid.unwrap_or(0),
            socket,
            api: Api {
                engine: options.engine,
                cluster: options.cluster,
                version: options.version.into(),
                git_commit: options.git_commit.into(),
                stopping: CancellationToken::new(),
            },
        })
    }

    /// Serves until `stop` is cancelled; then removes the socket and returns the streams that can carry on.
    pub async fn serve(self, stop: CancellationToken) -> OpenStreams {
        let open = OpenStreams::new(
            self.api.engine.clone(),
            self.socket.clone(),
            self.api.stopping.clone(),
        );
        let router = routes::router(self.api.clone());
        let connections = Connections::new(connections_max());
        let tracker = TaskTracker::new();
        while let Some(stream) = stop.run_until_cancelled(accept(&self.listener)).await {
            if let Err(reason) = peer::check(&stream, self.gid) {
                tracing::warn!(%reason, "refused a connection to the API socket");
                continue;
            }
            let (router, parking) = (router.clone(), Arc::clone(&open.parking));
            tracker.spawn(serve_connection(stream, connections.admit(), router, parking));
        }
        self.api.stopping.cancel();
        tracker.close();
        if tokio::time::timeout(DRAIN_MAX, tracker.wait()).await.is_err() {
            tracing::warn!(count = tracker.len(), "unfinished requests end with the daemon");
        }
        let ours = std::fs::symlink_metadata(&self.socket).is_ok_and(|m| m.ino() == self.inode);
        if ours && let Err(err) = std::fs::remove_file(&self.socket) {
            tracing::warn!(%err, path = %self.socket.display(), "failed to remove the API socket");
        }
        open
    }
}

/// Gives the new socket its owner and permissions, then its name in one rename. Returns its inode.
fn prepare(
    temporary: &Path,
    socket: &Path,
    mode: u32,
    gid: Option<u32>,
) -> Result<u64, std::io::Error> {
    std::fs::set_permissions(temporary, std::fs::Permissions::from_mode(mode))?;
    if gid.is_some() {
        std::os::unix::fs::chown(temporary, None, gid)?;
    }
    let inode = std::fs::symlink_metadata(temporary)?.ino();
    std::fs::rename(temporary, socket)?;
    Ok(inode)
}

/// A connection takes two descriptors, and a third of all descriptors is kept for the rest of the daemon.
fn connections_max() -> usize {
    let descriptors = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft);
    CONNECTIONS_MAX.min(descriptors / 3) as usize
}

async fn accept(listener: &UnixListener) -> UnixStream {
    let mut reported = false;
    loop {
        match listener.accept().await {
            Ok((stream, _)) => return stream,
            Err(err) => {
                // Most likely the daemon is out of descriptors until a connection ends.
                if !std::mem::replace(&mut reported, true) {
                    tracing::warn!(%err, "failed to accept a connection to the API socket");
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

async fn serve_connection(
    stream: UnixStream,
    admitted: Arc<Connection>,
    router: Router,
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
        let (router, socket) = (router.clone(), Arc::clone(&socket));
        let (rest, version) = (Rest::default(), request.version());
        let request = request.map(|body| rest.watch(body, &ending));
        let busy = requests.begin_request();
        async move {
            let response = match &busy {
                Ok(_) => answer(router, request).await,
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
            TokioIo::new(Socket { stream, unfinished: Arc::clone(unfinished) }),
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

async fn answer(mut router: Router, mut request: Request) -> Response {
    match ApiVersion::strip(request.uri_mut()) {
        Ok(version) => {
            request.extensions_mut().insert(version);
            route(&mut router, request).await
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

async fn route(router: &mut Router, request: Request) -> Response {
    match router.call(request).await {
        Ok(response) => response,
        Err(never) => match never {},
    }
}
