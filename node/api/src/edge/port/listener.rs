//! Accepts connections on the access port, terminates their TLS, and closes those that are no
//! longer permitted.
//!
//! All of this runs on one dedicated thread, which exists only while the port is open. So a flood
//! of handshakes can't delay the threads that serve the daemon's sockets and send the node's
//! heartbeats.

use super::peer::Peer;
use super::requests::Requests;
use super::tls::Tls;
use crate::edge::tls_relay;
use nix::sys::socket::{setsockopt, sockopt};
use shoal_model::access::CredentialDigest;
use shoal_transport::unauthenticated::{PeerGuard, Unauthenticated};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixStream};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The maximum number of connections that have not logged in. Beyond that, the address with the
/// most such connections loses its oldest. A completed handshake does not protect a connection from
/// eviction. Otherwise anybody could fill all slots with completed handshakes, and every new
/// connection would be evicted, including those of legitimate users.
const STRANGERS_MAX: usize = 256;

/// How many connections one legitimate client may open at once: a browser opens six, and `shoal`
/// two.
const CONNECTIONS_OF_A_CLIENT: usize = 8;
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);
/// How long an unauthenticated client has after the handshake to send a request and read the
/// answer. A login may wait for a provider.
const STRANGER_TIME_MAX: Duration = Duration::from_secs(30);
/// The grace period before a connection is cut, so that a client that has logged out or closed the
/// port still gets the answer to that request.
const LAST_ANSWER_TIME_MAX: Duration = Duration::from_secs(1);
/// The kernel's buffer size in each direction between the relay and the server.
const PAIR_BUFFER_BYTES: usize = 32 << 10;
const BACKLOG: u32 = 1_024;
/// The pause after a failure to accept a connection, for example because file descriptors have run
/// out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The listener of the access port. Dropping it closes all its connections.
pub(super) struct Listener {
    /// The TLS settings for future handshakes.
    pub(super) tls: watch::Sender<Arc<Tls>>,
    closing: DropGuard,
    /// Cancelled once the socket is closed.
    released: CancellationToken,
}

/// State shared by the connections of one listener.
struct Shared {
    requests: Arc<Requests>,
    tls: watch::Receiver<Arc<Tls>>,
    strangers: Unauthenticated,
    closed: CancellationToken,
    /// The daemon's ordinary runtime, on which requests are answered.
    runtime: Handle,
}

impl Listener {
    /// Listens at all addresses of the machine.
    pub(super) fn open(number: u16, tls: Tls, requests: Arc<Requests>) -> io::Result<Self> {
        let socket = bind(number)?.into_std()?;
        let (tls, current) = watch::channel(Arc::new(tls));
        let (closed, released) = (CancellationToken::new(), CancellationToken::new());
        let shared = Arc::new(Shared {
            requests,
            tls: current,
            strangers: Unauthenticated::default(),
            closed: closed.clone(),
            runtime: Handle::current(),
        });
        let releasing = released.clone().drop_guard();
        let (started, outcome) = std::sync::mpsc::sync_channel(1);
        std::thread::Builder::new().name("shoal-access".to_owned()).spawn(move || {
            let runtime = shoal_spawn::runtime::current_thread().build();
            let prepared = runtime.and_then(|runtime| {
                let socket = runtime.block_on(async { TcpListener::from_std(socket) })?;
                Ok((runtime, socket))
            });
            match prepared {
                Ok((runtime, socket)) => {
                    drop(started.send(Ok(())));
                    runtime.block_on(shared.run(socket, releasing));
                }
                Err(err) => drop(started.send(Err(err))),
            }
        })?;
        outcome.recv().map_err(io::Error::other)??;
        Ok(Self { tls, closing: closed.drop_guard(), released })
    }

    /// Closes the listener, and returns once the port is free. The connections end a moment later.
    pub(super) async fn close(self) {
        drop(self.closing);
        self.released.cancelled().await;
    }
}

/// Binds one dual-stack socket, or an IPv4 socket if the kernel has no IPv6.
fn bind(number: u16) -> io::Result<TcpListener> {
    let (socket, everywhere) = match TcpSocket::new_v6() {
        Ok(socket) => {
            setsockopt(&socket, sockopt::Ipv6V6Only, &false)?;
            (socket, IpAddr::from(Ipv6Addr::UNSPECIFIED))
        }
        Err(_) => (TcpSocket::new_v4()?, IpAddr::from(Ipv4Addr::UNSPECIFIED)),
    };
    socket.set_reuseaddr(true)?;
    socket.bind(SocketAddr::new(everywhere, number))?;
    socket.listen(BACKLOG)
}

impl Shared {
    /// Runs the accept loop. Each connection is a task on this thread's runtime, and ends when that
    /// runtime does.
    async fn run(self: Arc<Self>, socket: TcpListener, releasing: DropGuard) {
        while let Some(accepted) = self.closed.run_until_cancelled(socket.accept()).await {
            let Ok((stream, from)) = accepted else {
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let from = SocketAddr::new(from.ip().to_canonical(), from.port());
            let this = Arc::clone(&self);
            shoal_spawn::spawn(async move {
                if let Err(err) = this.serve(stream, from).await {
                    tracing::debug!(%from, %err, "a connection to the access port has failed");
                }
            });
            // Yielding lets the new connection's task evict any unauthenticated clients beyond the
            // limit before the next connection is accepted.
            tokio::task::yield_now().await;
        }
        drop(socket);
        drop(releasing);
        sleep(LAST_ANSWER_TIME_MAX).await;
    }

    async fn serve(&self, stream: TcpStream, from: SocketAddr) -> io::Result<()> {
        let place = self.strangers.enter(from.ip());
        self.strangers.evict_beyond(STRANGERS_MAX, CONNECTIONS_OF_A_CLIENT);
        let tls = Arc::clone(&self.tls.borrow());
        let handshake = timeout(HANDSHAKE_TIME_MAX, tls.accept(stream));
        let Some(stream) = place.evicted.run_until_cancelled(handshake).await else {
            return Ok(());
        };
        let stream = stream??;
        let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let certificate = certificate.map(|der| CredentialDigest::of_certificate(der));
        let peer = Arc::new(Peer::new(from, certificate));
        let (ours, _ending) = self.start_server(&peer)?;
        tokio::select! {
            ended = tls_relay::relay(stream, ours, peer.logged_in.cancelled()) => ended,
            () = self.must_go(&peer, place) => Ok(()),
        }
    }

    /// Starts a server for one connection. Returns a stream to that server, and a guard that
    /// notifies the server when the connection has ended.
    fn start_server(&self, peer: &Arc<Peer>) -> io::Result<(UnixStream, DropGuard)> {
        let (ours, theirs) = UnixStream::pair()?;
        for end in [&ours, &theirs] {
            setsockopt(end, sockopt::SndBuf, &PAIR_BUFFER_BYTES)?;
        }
        let theirs = theirs.into_std()?;
        let (requests, peer) = (Arc::clone(&self.requests), Arc::clone(peer));
        let (closed, ended) = (self.closed.clone(), CancellationToken::new());
        let ending = ended.clone().drop_guard();
        shoal_spawn::spawn_on(&self.runtime, async move {
            let Ok(theirs) = UnixStream::from_std(theirs) else { return };
            let logged_in = peer.logged_in.clone();
            let mut serving = requests.serve(theirs, peer, closed);
            // When the connection ends, a request in progress is completed only if the client has
            // logged in. An unauthenticated request is aborted, because it would no longer count
            // against the limit for unauthenticated clients.
            if ended.run_until_cancelled(&mut serving).await.is_none() && logged_in.is_cancelled() {
                serving.await;
            }
        });
        Ok((ours, ending))
    }

    /// Completes when an unauthenticated client is evicted or times out, or when a login is no
    /// longer valid.
    async fn must_go(&self, peer: &Peer, place: PeerGuard<'_>) {
        tokio::select! {
            biased;
            () = peer.logged_in.cancelled() => {}
            () = place.evicted.cancelled() => return,
            () = sleep(STRANGER_TIME_MAX) => return,
        }
        drop(place);
        peer.login_ended(&*self.requests.api.control).await;
        sleep(LAST_ANSWER_TIME_MAX).await;
    }
}
