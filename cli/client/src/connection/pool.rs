//! Runs HTTP on a connection, and pools idle connections.
//!
//! Reuse matters where a new connection costs round trips: for the dashboard, whose [`Limit`] must
//! be confirmed on each connection; at an access port; and where each connection is an ssh session.

use super::relay::SESSIONS_MAX;
use super::stream::{Stream, Unreached};
use crate::error::{CliError, Result};
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use shoal_model::primitives::error::chain;
use shoal_wire::v1::limit::Limit;
use std::error::Error as _;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

const IDLE_CONNECTIONS_MAX: usize = SESSIONS_MAX;
/// How long an idle connection is kept for reuse. That is well below the daemon's idle timeout, so
/// that no request races with the daemon closing the connection.
const IDLE_TIME_MAX: Duration = Duration::from_secs(90);

pub(crate) type Body = UnsyncBoxBody<Bytes, io::Error>;

/// Sends one request on a connection that serves no other. `host` names the daemon in errors.
pub(crate) async fn exchange(
    host: &str,
    stream: Box<dyn Stream>,
    request: Request<Body>,
) -> Result<Response<Incoming>> {
    let mut sender = handshake(stream).await.map_err(|err| failure(host, &err))?;
    sender.send_request(request).await.map_err(|err| failure(host, &err))
}

/// Begins HTTP on a connection.
pub(super) async fn handshake(stream: Box<dyn Stream>) -> hyper::Result<SendRequest<Body>> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // The task ends when the sender is dropped or the peer closes. Its error is reported to the
    // request in progress.
    shoal_spawn::spawn(connection.with_upgrades());
    Ok(sender)
}

/// Returns the error for a request that got no response. It is [`CliError::Connect`] only if no
/// part of the request reached the daemon.
pub(super) fn failure(host: &str, err: &hyper::Error) -> CliError {
    match (Unreached::behind(err), err.source()) {
        (Some(cause), _) => CliError::Connect { socket: host.to_owned(), cause: cause.to_string() },
        // The request body failed, because a local file could not be read.
        (None, Some(cause)) if err.is_user() => CliError::Refused(chain(cause)),
        (None, _) => CliError::Protocol(chain(err)),
    }
}

/// The idle connections to one daemon.
#[derive(Default)]
pub(super) struct Pool {
    /// The idle connections, with the longest-idle one first.
    idle: Mutex<Vec<Idle>>,
    returned: Notify,
}

struct Idle {
    sender: SendRequest<Body>,
    /// The limit that the daemon has confirmed on this connection.
    limit: Option<Limit>,
    since: Instant,
}

impl Pool {
    pub(super) fn take(&self, limit: Option<Limit>) -> Option<SendRequest<Body>> {
        let mut all = self.idle.lock();
        all.retain(|idle| idle.sender.is_ready() && idle.since.elapsed() < IDLE_TIME_MAX);
        let index = all.iter().rposition(|idle| limit.is_none() || idle.limit == limit)?;
        Some(all.remove(index).sender)
    }

    /// Waits until an idle connection is available, and takes it from the pool.
    pub(super) async fn next(&self, limit: Option<Limit>) -> SendRequest<Body> {
        loop {
            let mut returned = pin!(self.returned.notified());
            returned.as_mut().enable();
            if let Some(sender) = self.take(limit) {
                return sender;
            }
            returned.await;
        }
    }

    /// Returns the connection to the pool once its response has been read completely. A response
    /// that is dropped or upgraded closes the sender instead.
    pub(super) async fn keep(self: Arc<Self>, mut sender: SendRequest<Body>, limit: Option<Limit>) {
        if sender.ready().await.is_ok() {
            let mut all = self.idle.lock();
            all.push(Idle { sender, limit, since: Instant::now() });
            if all.len() > IDLE_CONNECTIONS_MAX {
                all.remove(0);
            }
            self.returned.notify_waiters();
        }
    }
}
