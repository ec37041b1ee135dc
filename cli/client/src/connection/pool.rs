//! Connections that serve one request after another, for a client that runs long. Over ssh each new one is a login.
//!
//! *Invariant:* no request is sent to a daemon that has not confirmed the pool's [`Limit`] on that same connection.

use super::dial::{Dialer, Stream};
use crate::error::{CliError, Result};
use http_body_util::BodyExt as _;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{HOST, HeaderValue};
use hyper::{Request, Response, Uri};
use hyper_util::rt::TokioIo;
use parking_lot::{Mutex, MutexGuard};
use shoal_model::error::chain;
use shoal_wire::v1::limit::{LIMIT_HEADER, Limit};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

const IDLE_CONNECTIONS_MAX: usize = 8;
/// Well below the time after which the daemon closes an idle connection, so that no request crosses that close.
const IDLE_TIME_MAX: Duration = Duration::from_secs(90);
/// By default sshd refuses logins while ten others are under way.
const DIALS_AT_ONCE_MAX: usize = 6;

pub(crate) type Body = UnsyncBoxBody<Bytes, io::Error>;

/// Begins HTTP on a connection.
pub(crate) async fn handshake(stream: Box<dyn Stream>) -> hyper::Result<SendRequest<Body>> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // Ends with the sender or with the peer; its error reaches the request that is under way.
    shoal_spawn::spawn(connection.with_upgrades());
    Ok(sender)
}

/// The connections to one daemon.
pub(crate) struct Pool {
    dialer: Arc<Dialer>,
    limit: Limit,
    /// Each with the time since when it is idle, the longest first.
    idle: Mutex<Vec<(SendRequest<Body>, Instant)>>,
    dials: Semaphore,
}

impl Pool {
    pub(crate) fn new(dialer: Arc<Dialer>, limit: Limit) -> Self {
        Self { dialer, limit, idle: Mutex::default(), dials: Semaphore::new(DIALS_AT_ONCE_MAX) }
    }

    /// Sends a request with the pool's limit. It is repeated only if none of it was sent.
    pub(crate) async fn send(
        self: &Arc<Self>,
        mut request: Request<Body>,
    ) -> Result<Response<Incoming>> {
        request.headers_mut().insert(LIMIT_HEADER, self.limit_value());
        loop {
            let known = self.take_idle();
            let is_new = known.is_none();
            let mut sender = match known {
                Some(sender) => sender,
                None => self.connect().await?,
            };
            match sender.try_send_request(request).await {
                Ok(response) => {
                    shoal_spawn::spawn(Arc::clone(self).keep(sender));
                    return Ok(response);
                }
                Err(mut err) => match err.take_message().filter(|_| !is_new) {
                    Some(unsent) => request = unsent,
                    None => return Err(CliError::Protocol(chain(&err.into_error()))),
                },
            }
        }
    }

    fn limit_value(&self) -> HeaderValue {
        HeaderValue::from_static(self.limit.as_str())
    }

    fn idle(&self) -> MutexGuard<'_, Vec<(SendRequest<Body>, Instant)>> {
        self.idle.lock()
    }

    fn take_idle(&self) -> Option<SendRequest<Body>> {
        let mut idle = self.idle();
        idle.retain(|(sender, since)| sender.is_ready() && since.elapsed() < IDLE_TIME_MAX);
        idle.pop().map(|(sender, _)| sender)
    }

    /// Waits until the answer was read to its end. One that is abandoned or upgraded closes the sender instead.
    async fn keep(self: Arc<Self>, mut sender: SendRequest<Body>) {
        if sender.ready().await.is_ok() {
            let mut idle = self.idle();
            idle.push((sender, Instant::now()));
            if idle.len() > IDLE_CONNECTIONS_MAX {
                idle.remove(0);
            }
        }
    }

    /// Asks with a ping, because an older daemon would carry out a real request before its answer gives it away.
    async fn connect(&self) -> Result<SendRequest<Body>> {
        // Acquiring fails only if the semaphore is closed, and nothing closes it.
        let _turn = self.dials.acquire().await;
        let host = &self.dialer.host;
        let failed = |cause| CliError::Connect { socket: host.clone(), cause };
        let lost = |err: hyper::Error| failed(chain(&err));
        let mut sender = handshake(self.dialer.connect().await?).await.map_err(lost)?;
        let mut ping = Request::new(Body::default());
        *ping.uri_mut() = Uri::from_static("/_ping");
        ping.headers_mut().insert(HOST, HeaderValue::from_static("shoal"));
        ping.headers_mut().insert(LIMIT_HEADER, self.limit_value());
        let (answer, mut body) = sender.send_request(ping).await.map_err(lost)?.into_parts();
        if !answer.status.is_success() {
            return Err(failed(format!("it answers a ping with {}", answer.status)));
        }
        if answer.headers.get(LIMIT_HEADER) != Some(&self.limit_value()) {
            return Err(CliError::Refused(format!(
                "the daemon at `{host}` can't limit what the dashboard may do: upgrade it"
            )));
        }
        while body.frame().await.transpose().map_err(lost)?.is_some() {}
        sender.ready().await.map_err(lost)?;
        Ok(sender)
    }
}
