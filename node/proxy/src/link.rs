//! One connection to a backend, which carries one request at a time.
//!
//! An HTTP/1.1 connection has no tokio task of its own. It is driven by the request that uses it,
//! so no request crosses threads.

use crate::login::Owner;
use crate::task_tls::{NameId, TaskTls};
use crate::upload::Upload;
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use socket2::{SockRef, TcpKeepalive};
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// The buffer size for each direction of one request. This is also the maximum size of a head.
pub(crate) const BUFFER_BYTES: usize = 64 * 1024;
/// How many headers a request or a response of HTTP/1 may have.
pub(crate) const HEADERS_MAX: usize = 500;
/// This many bytes of a request fit into the task's kernel buffer. Further bytes may have to wait
/// for a healthy task that reads slowly, and `TCP_USER_TIMEOUT` would count that wait too.
const UNREAD_BYTES_MAX: usize = 32 * 1024;

/// Spawns the tokio tasks that hyper needs for HTTP/2.
#[derive(Clone, Copy)]
pub(crate) struct Spawner;

impl<F: Future<Output: Send> + Send + 'static> hyper::rt::Executor<F> for Spawner {
    fn execute(&self, future: F) {
        drop(shoal_spawn::spawn(future));
    }
}

/// Connections to a task are interchangeable if they are of the same kind.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Kind {
    pub(crate) port: u16,
    pub(crate) is_http2: bool,
    /// The server name (SNI) of the connection, or `None` if it does not use TLS.
    pub(crate) tls_name: Option<NameId>,
    /// The only client that may use the connection, because that client has
    /// [logged in](crate::login) on it.
    pub(crate) owner: Option<Owner>,
}

enum Sender {
    One(http1::SendRequest<Upload>),
    Two(http2::SendRequest<Upload>),
}

type Driver = Pin<Box<dyn Future<Output = hyper::Result<()>> + Send>>;
pub(crate) type Sent = Result<Response<Incoming>, TrySendError<Request<Upload>>>;

pub(crate) struct Link {
    pub(crate) kind: Kind,
    sender: Sender,
    driver: Option<Driver>,
    orders: Arc<Orders>,
}

/// Shared state through which a [`Link`] controls its socket after hyper has taken ownership of the
/// socket.
#[derive(Default)]
struct Orders {
    /// The socket's `TCP_USER_TIMEOUT`. Zero means the kernel's default.
    ack_timeout_ms: AtomicU64,
    /// The bytes that were written for the present request.
    written_bytes: AtomicUsize,
    closes_gently: AtomicBool,
    /// Whether the connection was aborted, so that every further read and write fails.
    is_cut: AtomicBool,
    /// The waker of whatever is waiting on the socket. It is woken when the connection is aborted.
    waiter: Mutex<Option<Waker>>,
}

/// A handle that aborts a connection, no matter which request is using it. The handle does not keep
/// the connection open.
#[derive(Clone)]
pub(crate) struct Cutter {
    pub(crate) address: SocketAddr,
    orders: Weak<Orders>,
}

impl Cutter {
    pub(crate) fn is_open(&self) -> bool {
        self.orders.upgrade().is_some_and(|orders| !orders.is_cut.load(Relaxed))
    }

    /// Makes the connection fail in the same way as when the kernel times out on the peer.
    pub(crate) fn cut(&self) {
        let Some(orders) = self.orders.upgrade() else { return };
        orders.is_cut.store(true, Relaxed);
        orders.closes_gently.store(false, Relaxed);
        let waiter = orders.waiter.lock().take();
        waiter.into_iter().for_each(Waker::wake);
    }
}

impl Link {
    pub(crate) async fn connect(
        address: SocketAddr,
        kind: Kind,
        tls: Option<&TaskTls>,
    ) -> io::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        // With these keepalive settings, an idle stream ends 24 s after the task's machine has
        // died. The keepalive probes are frequent, so that several also fit into a shorter
        // `TCP_USER_TIMEOUT`.
        let probes = TcpKeepalive::new().with_time(Duration::from_secs(10));
        let probes = probes.with_interval(Duration::from_secs(2)).with_retries(7);
        SockRef::from(&stream).set_tcp_keepalive(&probes)?;
        let orders = Arc::new(Orders::default());
        let wire = Wire {
            stream,
            orders: Arc::clone(&orders),
            ack_timeout_ms: 0,
            is_http2: kind.is_http2,
        };
        let (sender, driver) = match tls {
            Some(tls) => begin_http(tls.secure(wire, kind.is_http2), kind.is_http2).await?,
            None => begin_http(wire, kind.is_http2).await?,
        };
        Ok(Self { kind, sender, driver, orders })
    }

    /// Returns a handle that aborts this connection. `address` is the connection's peer address.
    pub(crate) fn cutter(&self, address: SocketAddr) -> Cutter {
        Cutter { address, orders: Arc::downgrade(&self.orders) }
    }

    /// Sets how long sent data may stay unacknowledged by the peer. The timeout applies only while
    /// the request is small.
    pub(crate) fn set_ack_timeout(&self, ack_timeout: Option<Duration>) {
        self.orders
            .ack_timeout_ms
            .store(ack_timeout.unwrap_or_default().as_millis() as u64, Relaxed);
    }

    /// Makes the connection close gracefully if it ends before the next request. At other times it
    /// is reset, because a graceful close ties up the local port for a minute, and a client that
    /// cancels requests could exhaust all ports.
    pub(crate) fn close_gently(&self) {
        self.orders.closes_gently.store(true, Relaxed);
    }

    /// Moves bytes in both directions. Errors are reported through the response or its body.
    pub(crate) fn drive(&mut self, context: &mut Context<'_>) {
        if self.driver.as_mut().is_some_and(|driver| driver.as_mut().poll(context).is_ready()) {
            self.driver = None;
        }
    }

    /// Whether the last exchange is complete in both directions, and the backend has since neither
    /// sent data nor closed the connection.
    pub(crate) fn is_reusable(&mut self) -> bool {
        self.drive(&mut Context::from_waker(Waker::noop()));
        match &self.sender {
            Sender::One(sender) => self.driver.is_some() && sender.is_ready(),
            Sender::Two(sender) => sender.is_ready(),
        }
    }

    /// Sends a request over this connection. The request is boxed, because otherwise each `async
    /// fn` in the call chain would keep a copy of it.
    #[expect(clippy::result_large_err, reason = "hyper's error returns the unsent request")]
    pub(crate) async fn send(&mut self, request: Box<Request<Upload>>) -> Sent {
        self.orders.closes_gently.store(false, Relaxed);
        self.orders.written_bytes.store(0, Relaxed);
        match &mut self.sender {
            Sender::One(sender) => {
                let response = sender.try_send_request(*request);
                self.driving(response).await
            }
            Sender::Two(sender) => sender.try_send_request(*request).await,
        }
    }

    pub(crate) async fn driving<T>(&mut self, future: impl Future<Output = T>) -> T {
        let mut future = std::pin::pin!(future);
        std::future::poll_fn(|context| {
            self.drive(context);
            future.as_mut().poll(context)
        })
        .await
    }
}

async fn begin_http<S>(stream: S, is_http2: bool) -> io::Result<(Sender, Option<Driver>)>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let wire = TokioIo::new(stream);
    if is_http2 {
        let mut builder = http2::Builder::new(Spawner);
        builder.initial_stream_window_size(4 * BUFFER_BYTES as u32).max_send_buf_size(BUFFER_BYTES);
        builder.max_header_list_size(BUFFER_BYTES as u32);
        let (sender, connection) = builder.handshake(wire).await.map_err(io::Error::other)?;
        drop(shoal_spawn::spawn(connection));
        Ok((Sender::Two(sender), None))
    } else {
        let mut builder = http1::Builder::new();
        builder.max_buf_size(BUFFER_BYTES).max_headers(HEADERS_MAX);
        // Some programs treat header names as case-sensitive, so the case is preserved. A name
        // whose original case is unknown is sent in title case.
        builder.preserve_header_case(true).title_case_headers(true);
        // Folded headers and spaces after a header's name are accepted. The client gets them in
        // their proper form (RFC 9112, section 5).
        builder.allow_obsolete_multiline_headers_in_responses(true);
        builder.allow_spaces_after_header_name_in_responses(true);
        // Invalid header lines are ignored. Browsers skip them too, so some applications send them
        // without anyone noticing.
        builder.ignore_invalid_headers_in_responses(true);
        let (sender, connection) = builder.handshake(wire).await.map_err(io::Error::other)?;
        let driver: Driver = Box::pin(connection.with_upgrades());
        Ok((Sender::One(sender), Some(driver)))
    }
}

/// A socket that applies its [`Orders`]. It makes a system call for them only when they change.
struct Wire {
    stream: TcpStream,
    orders: Arc<Orders>,
    ack_timeout_ms: u64,
    is_http2: bool,
}

impl Wire {
    fn stream(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        let is_small = self.orders.written_bytes.load(Relaxed) <= UNREAD_BYTES_MAX;
        let wanted = if is_small { self.orders.ack_timeout_ms.load(Relaxed) } else { 0 };
        if std::mem::replace(&mut self.ack_timeout_ms, wanted) != wanted {
            let ack_timeout = (wanted > 0).then(|| Duration::from_millis(wanted));
            SockRef::from(&self.stream).set_tcp_user_timeout(ack_timeout)?;
        }
        Ok(Pin::new(&mut self.stream))
    }

    /// Fails if the connection was aborted. Otherwise registers the caller to be woken by a later
    /// abort.
    fn watch_for_cut(&self, context: &Context<'_>) -> io::Result<()> {
        // The lock orders this against `Cutter::cut`, which sets the flag before it takes the
        // waker.
        let mut waiter = self.orders.waiter.lock();
        if self.orders.is_cut.load(Relaxed) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        if waiter.as_ref().is_none_or(|waiter| !waiter.will_wake(context.waker())) {
            *waiter = Some(context.waker().clone());
        }
        Ok(())
    }

    /// A task that refuses an upload may respond and close immediately. hyper would give up at the
    /// failed write, and lose the response. So such a write stays pending forever, and the reading
    /// side then finds either the response or the end of the connection.
    fn wrote(&mut self, result: io::Result<usize>) -> Poll<io::Result<usize>> {
        use io::ErrorKind::{BrokenPipe, ConnectionReset};
        let is_closed = result
            .as_ref()
            .is_err_and(|error| matches!(error.kind(), BrokenPipe | ConnectionReset));
        // A tunnel, which has `closes_gently` set, must get the error, because it ends only when
        // both directions have ended.
        if is_closed && !self.is_http2 && !self.orders.closes_gently.load(Relaxed) {
            return Poll::Pending;
        }
        let count = result?;
        self.orders.written_bytes.fetch_add(count, Relaxed);
        Poll::Ready(self.stream().map(|_| count))
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        if !self.orders.closes_gently.load(Relaxed) {
            drop(SockRef::from(&self.stream).set_linger(Some(Duration::ZERO)));
        }
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.watch_for_cut(context)?;
        self.get_mut().stream()?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let wire = self.get_mut();
        wire.watch_for_cut(context)?;
        let result = ready!(wire.stream()?.poll_write(context, bytes));
        wire.wrote(result)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let wire = self.get_mut();
        wire.watch_for_cut(context)?;
        let result = ready!(wire.stream()?.poll_write_vectored(context, parts));
        wire.wrote(result)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.orders.closes_gently.load(Relaxed) {
            // No graceful close is sent, because the connection is about to be reset. If the task
            // responded to a graceful close before the reset, the local port would stay tied up.
            return Poll::Ready(Ok(()));
        }
        self.get_mut().stream()?.poll_shutdown(context)
    }
}
