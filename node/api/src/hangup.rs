//! Ends responses whose client has gone.
//!
//! Normally, a disconnected client is noticed only when something is written to it. But logs,
//! events and statistics may have nothing to write for days. Requests themselves are never aborted:
//! once begun, they succeed or fail as a whole.

use axum::body::Body;
use axum::response::Response;
use futures_util::StreamExt as _;
use hyper::body::Body as _;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Ends a body of unknown length when the client at the other end of `socket` hangs up. A client
/// that has only closed its sending side still counts as connected.
pub(crate) fn watch(response: Response, socket: &Arc<OwnedFd>) -> Response {
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    let gone = match gone(Arc::clone(socket)) {
        Ok(gone) => gone,
        Err(err) => {
            tracing::warn!(%err, "failed to watch for a client disconnect");
            return response;
        }
    };
    response.map(|body| Body::from_stream(body.into_data_stream().take_until(Box::pin(gone))))
}

/// Returns a future that completes when the client hangs up.
pub(crate) fn gone(
    socket: Arc<OwnedFd>,
) -> std::io::Result<impl Future<Output = std::io::Result<()>>> {
    // Register for priority data, which never occurs on a unix socket. The only wake-up is then the
    // hang-up, which is always reported. SAFETY: an owned descriptor behind a shared pointer stays
    // open, and stays the same descriptor, for as long as the pointer lives.
    let watched = unsafe { AsyncFd::register_with_interest(socket, Interest::PRIORITY) };
    let socket = watched.map_err(|err| err.into_parts().1)?;
    Ok(async move { socket.ready(Interest::PRIORITY).await.map(drop) })
}
