//! Serves a client connection, from `accept` until it closes.

use crate::activity::Activity;
use crate::client_body::ClientBody;
use crate::client_stream::ClientStream;
use crate::headers::{Peer, is_in};
use crate::http1_stream::Http1Stream;
use crate::limits::Permit;
use crate::link::{BUFFER_BYTES, HEADERS_MAX, Spawner};
use crate::login::Login;
use crate::reply::Ticket;
use crate::shared::{Connection, Shared};
use crate::{preamble, request};
use hyper::Version;
use hyper::body::{Body, Incoming};
use hyper::server::conn::{http1, http2};
use hyper_util::rt::TokioIo;
use shoal_model::ingress::READY_PATH;
use socket2::SockRef;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_rustls::TlsAcceptor;

const STREAMS_MAX: u32 = 128;
const STREAM_WINDOW_BYTES: u32 = 512 * 1024;
/// The HTTP/2 flow-control window of a connection. It is larger than a stream's window, so that an
/// upload which a backend does not read can't block the other streams.
const CONNECTION_WINDOW_BYTES: u32 = 2 * STREAM_WINDOW_BYTES;
const HEADER_LIST_BYTES_MAX: u32 = 32 * 1024;
/// While the proxy is stopping, a connection is closed only after it has been idle for this long. A
/// busy client is told to disconnect in its next response instead, so that no request races with
/// the close.
const IDLE_WHILE_STOPPING: Duration = Duration::from_secs(5);
/// Timeout for the graceful shutdown of an HTTP/2 connection that the proxy is terminating.
const FAREWELL: Duration = Duration::from_secs(1);

pub(crate) async fn accept(
    shared: Arc<Shared>,
    listener: TcpListener,
    tls: Option<TlsAcceptor>,
    mut is_stopping: watch::Receiver<bool>,
) {
    loop {
        let accepted = tokio::select! {
            biased;
            () = stopping(&mut is_stopping) => return,
            accepted = listener.accept() => accepted,
        };
        let Ok((stream, from)) = accepted else {
            // The process is out of descriptors or memory. The connection waits in the kernel's
            // queue in the meantime.
            sleep(Duration::from_millis(50)).await;
            continue;
        };
        let address = from.ip().to_canonical();
        let table = shared.table();
        let is_trusted = is_in(&table.settings.trusted_proxies, address);
        if let Some(permit) = shared.connections.take((!is_trusted).then_some(address)) {
            let arrival = Arrival {
                shared: Arc::clone(&shared),
                address,
                permit,
                is_only_for_checks: false,
                has_preamble: is_trusted && table.settings.proxy_protocol,
                is_stopping: is_stopping.clone(),
                activity: Activity::new(),
            };
            drop(shoal_spawn::spawn(arrival.greet(stream, tls.clone())));
        }
    }
}

async fn stopping(is_stopping: &mut watch::Receiver<bool>) {
    drop(is_stopping.wait_for(|is_stopping| *is_stopping).await);
}

struct Arrival {
    shared: Arc<Shared>,
    address: IpAddr,
    permit: Permit,
    has_preamble: bool,
    is_only_for_checks: bool,
    is_stopping: watch::Receiver<bool>,
    activity: Arc<Activity>,
}

impl Arrival {
    /// Does the handshake, and then serves the connection in a new tokio task, whose future need
    /// not be as large as the handshake's.
    async fn greet(mut self, stream: TcpStream, tls: Option<TlsAcceptor>) {
        let deadline = self.activity.last_move() + self.shared.limits.handshake;
        let is_tls = tls.is_some();
        let is_from_here =
            stream.local_addr().is_ok_and(|own| own.ip().to_canonical() == self.address);
        let is_client = !is_from_here && !self.address.is_loopback();
        let Ok(Some((stream, is_http2))) = timeout_at(deadline, self.handshake(stream, tls)).await
        else {
            return;
        };
        self.shared.arrivals[usize::from(is_tls)].fetch_add(is_client.into(), Relaxed);
        let Self { shared, address, permit, is_stopping, activity, is_only_for_checks, .. } = self;
        let connection = Arc::new(Connection {
            shared,
            peer: Peer::new(address, is_tls),
            activity,
            is_stopping,
            permit,
            login: Login::default(),
            is_only_for_checks,
        });
        drop(match is_http2 {
            true => shoal_spawn::spawn(serve_http2(connection, stream)),
            false => shoal_spawn::spawn(serve_http1(connection, stream)),
        });
    }

    /// Reads the PROXY header and does the TLS handshake, where they apply. Returns the stream, and
    /// whether the client speaks HTTP/2.
    async fn handshake(
        &mut self,
        mut stream: TcpStream,
        tls: Option<TlsAcceptor>,
    ) -> Option<(Box<dyn ClientStream>, bool)> {
        stream.set_nodelay(true).ok()?;
        // This limits the unsent bytes. Otherwise the kernel buffers megabytes for a slow reader,
        // who then appears inactive for minutes.
        SockRef::from(&stream).set_tcp_notsent_lowat(BUFFER_BYTES as u32).ok()?;
        self.is_only_for_checks = self.has_preamble && preamble::is_missing(&stream).await?;
        if self.has_preamble && !self.is_only_for_checks {
            self.address = preamble::read(&mut stream, self.address).await?.to_canonical();
            if !is_in(&self.shared.table().settings.trusted_proxies, self.address) {
                self.permit = self.shared.connections.take(Some(self.address))?;
            }
        }
        let Some(tls) = tls else {
            let mut start = [0; 4];
            stream.peek(&mut start).await.ok().filter(|count| *count > 0)?;
            return Some((Box::new(stream), start == *b"PRI "));
        };
        let stream = tls.accept(stream).await.ok()?;
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(&b"h2"[..]);
        Some((Box::new(stream), is_http2))
    }
}

/// Answers the requests of one connection.
struct Handler(Arc<Connection>);

/// An error that closes a connection without a response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HangUp {
    #[error("too many cancelled requests")]
    Abusive,
    #[error("a load balancer did not send the client's address")]
    NoPreamble,
}

impl hyper::service::Service<hyper::Request<Incoming>> for Handler {
    type Response = hyper::Response<crate::reply_body::Reply>;
    type Error = HangUp;
    /// The future is boxed, so that an idle connection does not hold the memory of a request.
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn call(&self, request: hyper::Request<Incoming>) -> Self::Future {
        let connection = Arc::clone(&self.0);
        if connection.activity.is_abusive() {
            return Box::pin(std::future::ready(Err(HangUp::Abusive)));
        }
        if connection.is_only_for_checks && request.uri().path() != READY_PATH {
            return Box::pin(std::future::ready(Err(HangUp::NoPreamble)));
        }
        let is_http2 = request.version() == Version::HTTP_2;
        let knows_chunks = request.version() != Version::HTTP_10;
        let request =
            Box::new(request.map(|body| ClientBody::new(body, is_http2, &connection.activity)));
        // The permit is acquired before any work, since even a redirect holds memory until the
        // client has read it.
        let permit = connection.shared.requests.take(connection.permit.address());
        let open = connection.activity.begin();
        let ticket = Ticket { open, permit, entry: None, cookies: Vec::new(), is_admitted: false };
        let without_chunks = (!knows_chunks).then(|| Arc::clone(&connection.activity));
        Box::pin(async move {
            let response = request::handle(connection, request, ticket).await;
            if let Some(activity) = without_chunks {
                activity.set_answer_ends_by_closing(response.body().size_hint().exact().is_none());
            }
            Ok(response)
        })
    }
}

async fn serve_http1(connection: Arc<Connection>, stream: Box<dyn ClientStream>) {
    let mut builder = http1::Builder::new();
    // The head and the body are copied into one buffer, so that they are sent in one TLS record.
    builder.max_buf_size(BUFFER_BYTES).header_read_timeout(None).writev(false);
    builder.max_headers(HEADERS_MAX).preserve_header_case(true).title_case_headers(true);
    let linger = connection.shared.limits.client_silence;
    let stream = Http1Stream::new(stream, &connection.activity, linger);
    let serving = builder.serve_connection(TokioIo::new(stream), Handler(Arc::clone(&connection)));
    run(&connection, std::pin::pin!(serving.with_upgrades()), |_| {}).await;
}

async fn serve_http2(connection: Arc<Connection>, stream: Box<dyn ClientStream>) {
    let mut builder = http2::Builder::new(Spawner);
    builder.max_concurrent_streams(STREAMS_MAX).max_header_list_size(HEADER_LIST_BYTES_MAX);
    builder
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    builder.max_send_buf_size(BUFFER_BYTES);
    let serving = builder.serve_connection(TokioIo::new(stream), Handler(Arc::clone(&connection)));
    let mut serving = std::pin::pin!(serving);
    if run(&connection, serving.as_mut(), |serving| serving.graceful_shutdown()).await == End::Cut {
        serving.as_mut().graceful_shutdown();
        drop(tokio::time::timeout(FAREWELL, serving).await);
    }
}

#[derive(PartialEq, Eq)]
enum End {
    Finished,
    Cut,
}

/// Serves until the connection ends, times out, or is abused. A single timer covers all of its
/// requests.
async fn run<F: Future>(
    connection: &Connection,
    mut serving: Pin<&mut F>,
    announce_stop: fn(Pin<&mut F>),
) -> End {
    let limits = &connection.shared.limits;
    let activity = &connection.activity;
    let mut is_stopping = connection.is_stopping.clone();
    let mut has_announced = false;
    loop {
        let idle = if has_announced { limits.idle.min(IDLE_WHILE_STOPPING) } else { limits.idle };
        let now = Instant::now();
        let deadline = activity.deadline(limits, idle);
        if deadline <= now {
            return End::Cut;
        }
        let served = std::future::poll_fn(|context| {
            if activity.is_abusive() {
                std::task::Poll::Ready(End::Cut)
            } else {
                serving.as_mut().poll(context).map(|_| End::Finished)
            }
        });
        tokio::select! {
            biased;
            end = served => return end,
            // Nothing wakes this loop when a shorter time limit begins to apply, so it wakes up
            // periodically to check.
            () = sleep_until(deadline.min(now + idle.min(limits.client_silence))) => {}
            () = stopping(&mut is_stopping), if !has_announced => {
                has_announced = true;
                announce_stop(serving.as_mut());
            }
        }
    }
}
