//! Ends responses whose client has gone.
//!
//! A client that is gone is noticed when something is written to it. Logs, events and statistics
//! may have nothing to write for days. Requests are never aborted: once begun, they succeed or fail
//! as a whole.

use axum::body::Body;
use axum::response::Response;
use futures_util::StreamExt as _;
use hyper::body::Body as _;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Gives a body of unknown length an end when the client at the other end of `socket` hangs up. One
/// that only has nothing more to send is still there.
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

/// The future ends when the client hangs up.
pub(crate) fn gone(
    socket: Arc<OwnedFd>,
) -> std::io::Result<impl Future<Output = std::io::Result<()>>> {
    // Nothing is ever of priority on a unix socket, so that only the hang-up wakes us: it can't be
    // left out.
    // SAFETY: an owned descriptor behind a shared pointer is open, and the same one, for as long as
    // the pointer lives.
    let watched = unsafe { AsyncFd::register_with_interest(socket, Interest::PRIORITY) };
    let socket = watched.map_err(|err| err.into_parts().1)?;
    Ok(async move { socket.ready(Interest::PRIORITY).await.map(drop) })
}
