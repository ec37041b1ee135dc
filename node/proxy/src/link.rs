//! One connection to a backend, which carries one request at a time.
//!
//! A connection of HTTP/1.1 has no task of its own. The request that holds it drives it, so no request crosses threads.

use crate::upload::Upload;
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use socket2::{SockRef, TcpKeepalive};
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// The most that is buffered for one direction of one request, and so the longest head.
pub(crate) const BUFFER_BYTES: usize = 64 * 1024;
/// A machine that does not acknowledge a request for so long is taken for dead, if the request can be repeated.
const HASTE: Duration = Duration::from_secs(3);

/// Starts the tasks of hyper's HTTP/2.
#[derive(Clone, Copy)]
pub(crate) struct Spawner;

impl<F: Future<Output: Send> + Send + 'static> hyper::rt::Executor<F> for Spawner {
    fn execute(&self, future: F) {
        drop(shoal_spawn::spawn(future));
    }
}

/// Which connections to a task can stand in for each other.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Kind {
    pub(crate) port: u16,
    pub(crate) is_http2: bool,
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
    is_hasty: Arc<AtomicBool>,
}

impl Link {
    pub(crate) async fn connect(address: SocketAddr, kind: Kind) -> io::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        // A silent stream ends 25 s after its machine has died.
        let probes = TcpKeepalive::new().with_time(Duration::from_secs(10));
        let probes = probes.with_interval(Duration::from_secs(5)).with_retries(3);
        SockRef::from(&stream).set_tcp_keepalive(&probes)?;
        let is_hasty = Arc::new(AtomicBool::new(false));
        let wire = TokioIo::new(Wire { stream, wanted: Arc::clone(&is_hasty), is_hasty: false });
        let (sender, driver): (_, Option<Driver>) = if kind.is_http2 {
            let mut builder = http2::Builder::new(Spawner);
            builder
                .initial_stream_window_size(4 * BUFFER_BYTES as u32)
                .max_send_buf_size(BUFFER_BYTES);
            builder.max_header_list_size(BUFFER_BYTES as u32);
            let (sender, connection) = builder.handshake(wire).await.map_err(io::Error::other)?;
            drop(shoal_spawn::spawn(connection));
            (Sender::Two(sender), None)
        } else {
            let mut builder = http1::Builder::new();
            builder.max_buf_size(BUFFER_BYTES);
            let (sender, connection) = builder.handshake(wire).await.map_err(io::Error::other)?;
            (Sender::One(sender), Some(Box::pin(connection.with_upgrades())))
        };
        Ok(Self { kind, sender, driver, is_hasty })
    }

    /// Whether a short silence of the other machine ends the connection.
    pub(crate) fn set_hasty(&self, is_hasty: bool) {
        self.is_hasty.store(is_hasty, Relaxed);
    }

    /// Moves bytes in both directions. Errors reach the response or its body.
    pub(crate) fn drive(&mut self, context: &mut Context<'_>) {
        if self.driver.as_mut().is_some_and(|driver| driver.as_mut().poll(context).is_ready()) {
            self.driver = None;
        }
    }

    /// Whether the last exchange is complete in both directions, and the backend has since sent nothing, not even an end.
    pub(crate) fn is_reusable(&mut self) -> bool {
        self.drive(&mut Context::from_waker(Waker::noop()));
        match &self.sender {
            Sender::One(sender) => self.driver.is_some() && sender.is_ready(),
            Sender::Two(sender) => sender.is_ready(),
        }
    }

    pub(crate) async fn send(&mut self, request: Request<Upload>) -> Sent {
        match &mut self.sender {
            Sender::One(sender) => {
                let response = sender.try_send_request(request);
                self.driving(response).await
            }
            Sender::Two(sender) => sender.try_send_request(request).await,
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

/// A socket that follows [`Link::set_hasty`] after hyper has taken it. Only a change costs a system call.
struct Wire {
    stream: TcpStream,
    wanted: Arc<AtomicBool>,
    is_hasty: bool,
}

impl Wire {
    fn stream(self: Pin<&mut Self>) -> io::Result<Pin<&mut TcpStream>> {
        let wire = self.get_mut();
        if wire.wanted.load(Relaxed) != wire.is_hasty {
            wire.is_hasty = !wire.is_hasty;
            SockRef::from(&wire.stream).set_tcp_user_timeout(wire.is_hasty.then_some(HASTE))?;
        }
        Ok(Pin::new(&mut wire.stream))
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream()?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_shutdown(context)
    }
}
