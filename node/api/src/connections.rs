//! Bounds the connections of an HTTP server so that idle clients cannot lock others out.
//!
//! At the connection limit, the server closes the connection that has been idle longest. The limit
//! on concurrent requests is lower than the limit on connections, so there is always an idle
//! connection to close. A client that cannot be served gets a 503 instead of no response.

use crate::error::{ApiError, ApiResult};
use hyper::server::conn::http1;
use hyper_util::rt::TokioTimer;
use nix::sys::resource::{Resource, getrlimit};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How long a connection may take to send its next request. Common client pools drop theirs after
/// 90 s; closing sooner would race with their requests.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(120);
/// The maximum number of concurrent HTTP connections. Attached clients no longer use HTTP, and are
/// not counted.
const CONNECTIONS_MAX: u64 = 4096;

/// The most connections at a time under this process's limit of file descriptors. A connection
/// takes two descriptors, and a third of all descriptors is kept for the rest of the daemon.
pub(crate) fn connections_max() -> usize {
    let descriptors = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft);
    CONNECTIONS_MAX.min(descriptors / 3) as usize
}

/// Serves HTTP, and closes a connection that sends no complete headers within `idle_max`.
pub(crate) fn http(idle_max: Duration) -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(idle_max);
    builder
}

#[derive(Clone)]
pub(crate) struct Connections(Arc<Mutex<Table>>);

struct Table {
    connections_max: usize,
    requests: usize,
    /// The idle connections by ticket number, so that the one idle for longest comes first.
    idle: BTreeMap<u64, CancellationToken>,
    tickets: u64,
}

pub(crate) struct Connection {
    all: Connections,
    ticket: AtomicU64,
    /// Cancelled when the connection must close to free a slot for another.
    pub(crate) evicted: CancellationToken,
}

/// Protects a connection from eviction while a request is served.
pub(crate) struct Busy(Arc<Connection>);

impl Connections {
    pub(crate) fn new(connections_max: usize) -> Self {
        let table = Table { connections_max, requests: 0, idle: BTreeMap::new(), tickets: 0 };
        Self(Arc::new(Mutex::new(table)))
    }

    pub(crate) fn admit(&self) -> Arc<Connection> {
        let connection = Connection {
            all: self.clone(),
            ticket: AtomicU64::new(0),
            evicted: CancellationToken::new(),
        };
        let mut table = self.lock();
        if table.requests + table.idle.len() >= table.connections_max
            && let Some((_, oldest)) = table.idle.pop_first()
        {
            oldest.cancel();
        }
        table.mark_idle(&connection);
        Arc::new(connection)
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock()
    }
}

impl Table {
    fn mark_idle(&mut self, connection: &Connection) {
        self.tickets += 1;
        self.idle.remove(&connection.ticket.swap(self.tickets, Ordering::Relaxed));
        self.idle.insert(self.tickets, connection.evicted.clone());
    }
}

impl Connection {
    pub(crate) fn begin_request(self: &Arc<Self>) -> ApiResult<Busy> {
        let mut table = self.all.lock();
        let requests_max = table.connections_max - table.connections_max / 8;
        // An evicted connection is about to be dropped, and must not start work that would be cut
        // off.
        if table.requests >= requests_max || self.evicted.is_cancelled() {
            return Err(ApiError::unavailable(format!(
                "the daemon is at its limit of {requests_max} open requests: close clients that follow logs, events \
                 or stats, or try again later"
            )));
        }
        table.requests += 1;
        table.idle.remove(&self.ticket.load(Ordering::Relaxed));
        Ok(Busy(Arc::clone(self)))
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.all.lock().idle.contains_key(&self.ticket.load(Ordering::Relaxed))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.all.lock().idle.remove(self.ticket.get_mut());
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        let mut table = self.0.all.lock();
        table.requests -= 1;
        table.mark_idle(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper_util::rt::TokioIo;
    use tokio::io::AsyncWriteExt as _;

    #[test]
    fn the_longest_idle_connection_makes_space() {
        let all = Connections::new(8);
        let open: Vec<_> = (0..8).map(|_| all.admit()).collect();
        let _busy = open[0].begin_request().unwrap();
        drop(open[1].begin_request().unwrap());
        let _new = all.admit();
        let evicted: Vec<_> = (0..8).filter(|at| open[*at].evicted.is_cancelled()).collect();
        assert_eq!(evicted, [2]);
    }

    #[tokio::test]
    async fn silence_before_within_and_after_a_request_ends_the_connection() {
        for sent in ["", "GET / HT", "GET / HTTP/1.1\r\n\r\n"] {
            let (mut client, server) = tokio::net::UnixStream::pair().unwrap();
            client.write_all(sent.as_bytes()).await.unwrap();
            let service = hyper::service::service_fn(async |_| {
                ApiResult::Ok(http::Response::new(String::new()))
            });
            let served = http(Duration::from_millis(20))
                .half_close(true)
                .serve_connection(TokioIo::new(server), service);
            let ended = tokio::time::timeout(Duration::from_secs(30), served).await;
            assert!(ended.expect(sent).unwrap_err().is_timeout(), "{sent}");
        }
    }
}
