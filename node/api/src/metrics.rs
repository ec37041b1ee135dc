//! Serves `GET /metrics` on the API socket and, if the operator configures one, on a TCP address.
//!
//! The TCP address serves nothing else, and has no authentication.

use crate::connections::{self, Connection, Connections, IDLE_MAX};
use crate::ops::StatusOps;
use axum::Router;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::{StatusCode, header};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower_service::Service;

/// The Prometheus text format.
const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
const CONNECTIONS_MAX: usize = 32;
/// The pause after a failed accept, which most likely means that file descriptors have run out.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// The answer to `GET /metrics`.
pub(crate) async fn answer(status: &dyn StatusOps) -> Response {
    let text = status.metrics().await;
    ([(header::CONTENT_TYPE, CONTENT_TYPE)], text).into_response()
}

/// The error for a metrics address that could not be bound.
#[derive(Debug, thiserror::Error)]
#[error("failed to serve metrics at `{addr}`")]
pub struct MetricsBindError {
    addr: SocketAddr,
    #[source]
    err: io::Error,
}

/// A metrics server whose socket is bound.
pub struct MetricsServer {
    listener: TcpListener,
    addr: SocketAddr,
    status: Arc<dyn StatusOps>,
}

impl std::fmt::Debug for MetricsServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MetricsServer").field("addr", &self.addr).finish_non_exhaustive()
    }
}

impl MetricsServer {
    /// Binds the address.
    ///
    /// # Errors
    /// Fails if the kernel refuses to bind the address.
    pub async fn bind(
        addr: SocketAddr,
        status: Arc<dyn StatusOps>,
    ) -> Result<Self, MetricsBindError> {
        let failed = |err| MetricsBindError { addr, err };
        let listener = TcpListener::bind(addr).await.map_err(failed)?;
        let addr = listener.local_addr().map_err(failed)?;
        Ok(Self { listener, addr, status })
    }

    /// The address at which the server answers.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Serves until `stop` is cancelled.
    pub fn serve(self, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let router = Router::new()
                .route("/metrics", get(metrics))
                .fallback(nothing_else)
                .with_state(self.status);
            let connections = Connections::new(CONNECTIONS_MAX);
            let tracker = TaskTracker::new();
            while let Some(accepted) = stop.run_until_cancelled(self.listener.accept()).await {
                match accepted {
                    Ok((stream, _)) => {
                        let router = router.clone();
                        let stop = stop.clone();
                        let admitted = connections.admit();
                        tracker.spawn(
                            async move {
                                stop.run_until_cancelled(converse(stream, &admitted, router)).await;
                            }
                            .boxed(),
                        );
                    }
                    Err(err) => {
                        tracing::warn!(%err, "failed to accept a connection to the metrics address");
                        tokio::time::sleep(ACCEPT_RETRY).await;
                    }
                }
            }
            tracker.close();
            tracker.wait().await;
        })
    }
}

async fn converse(stream: TcpStream, admitted: &Arc<Connection>, router: Router) {
    let service = service_fn(move |request: http::Request<hyper::body::Incoming>| {
        let mut router = router.clone();
        let busy = admitted.begin_request();
        async move {
            let _busy = match busy {
                Ok(busy) => busy,
                Err(err) => return Ok(err.into_response()),
            };
            let answered: Result<Response, !> =
                router.call(request.map(axum::body::Body::new)).await;
            answered
        }
    });
    let connection = connections::http(IDLE_MAX).serve_connection(TokioIo::new(stream), service);
    if let Some(Err(err)) = admitted.evicted.run_until_cancelled(connection).await {
        tracing::debug!(%err, "a connection to the metrics address ended with an error");
    }
}

async fn metrics(State(status): State<Arc<dyn StatusOps>>) -> Response {
    answer(status.as_ref()).await
}

async fn nothing_else() -> (StatusCode, &'static str) {
    (StatusCode::NOT_FOUND, "only /metrics is served here\n")
}
