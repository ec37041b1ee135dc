//! A QUIC endpoint on one UDP socket, which both serves and makes calls.
//!
//! A lost peer is detected in two ways. A restarted daemon responds to packets of its former
//! connections with a stateless reset, whose key derives from the node's key. Calls then fail at
//! once, and the next call dials again. A host that is cut off sends nothing, so timeouts apply.
//! Callers have deadlines ([`crate::call`]). After [`EndpointOptions::silence_max`] without a
//! packet, the next call dials a new connection, which fails after
//! [`EndpointOptions::dial_timeout`]. (A live peer responds to keep-alives more often than that.)
//! Streams that are waiting for the peer end after [`EndpointOptions::idle_timeout`].

use crate::congestion::BoundedConfig;
use crate::identity::{Identity, IdentityHandle};
use crate::limits::{Budget, CallLimits};
use crate::pool::{Link, Pool};
use crate::rpc::{Connector, Expect, RpcHandler, TransportError};
use crate::send_half::SendHalf;
use crate::server::{
    ANONYMOUS_STREAMS_MAX, ANONYMOUS_WINDOW_BYTES, GREETING, Server, peer_identity,
};
use crate::stream::RpcStream;
use crate::timers::QuietRuntime;
use crate::tls;
use async_trait::async_trait;
use futures_util::FutureExt as _;
use nix::sys::socket::{setsockopt, sockopt};
use parking_lot::Mutex;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{
    ClientConfig, ConnectionError, ConnectionId, ConnectionIdGenerator, EndpointConfig,
    IdleTimeout, ReadExactError, ServerConfig, TransportConfig, VarInt,
};
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};
use shoal_model::NodeRole;
use shoal_model::Opaque;
use shoal_model::cluster::SLOWDOWN_MAX;
use shoal_model::rpc::{Access, Method};
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::error;

pub use crate::congestion::WindowBounds;
pub use crate::server::PeerLimits;

/// Round-trip time that is assumed before the first measurement; the first retransmission comes
/// after three of them.
const INITIAL_RTT: Duration = Duration::from_millis(100);

/// Cubic's initial window: a burst that fits into default socket buffers.
const INITIAL_CONGESTION_WINDOW_BYTES: u64 = 64 << 10;

/// The bounds of the congestion window on control connections. At the lowest rate, the largest
/// secret arrives in four seconds. The queueing delay is shorter than Raft's election timeout, even
/// if the smallest windows to two followers share 256 kbit/s.
const CONTROL_WINDOW: WindowBounds = WindowBounds {
    bytes_per_second_min: 128 << 10,
    queue_max: Duration::from_millis(100),
    packets_min: 3,
    packets_at_first: 6,
    packets_after_pause: 8,
};

/// The bounds of the congestion window on bulk connections. A transfer accepts a longer queue than
/// `CONTROL_WINDOW` does, so that it still gets its share of a link that other programs use.
const BULK_WINDOW: WindowBounds = WindowBounds {
    bytes_per_second_min: 0,
    queue_max: Duration::from_millis(400),
    packets_min: 16,
    packets_at_first: 24,
    packets_after_pause: 48,
};

/// The largest packet size that is tried, for networks with jumbo frames and for the loopback
/// interface: 9000 bytes minus the IPv6 and UDP headers.
const PACKET_BYTES_MAX: u16 = 8_952;

/// The size that QUIC may use on every path.
const PACKET_BYTES_MIN: u16 = 1_200;

/// A peer acknowledges immediately after this many packets, and otherwise within [`ACK_DELAY_MAX`].
/// Acknowledgements are piggybacked on responses, which avoids most acknowledgement-only packets.
const PACKETS_PER_ACK: u32 = 10;

/// How long an acknowledgement is delayed in the hope of piggybacking it on a response, as in TCP.
const ACK_DELAY_MAX: Duration = Duration::from_millis(20);

/// Buffer space for packets that wait until the endpoint's thread runs. The system's default 208
/// KiB hold some ten of the largest packets, fewer than one full message to a follower of Raft.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;

/// The maximum number of incoming connection attempts queued for their handshake. In a longer
/// queue, they would wait until their callers have given up.
const DIALS_WAITING_MAX: usize = 512;

/// A peer that has responded is alive, but may have a high latency. So the rest of its handshake,
/// which takes further round trips and may lose packets, may take this multiple of
/// [`EndpointOptions::dial_timeout`].
const HANDSHAKE_PATIENCE: u32 = 3;

/// How long [`Endpoint::shutdown`] waits for peers to learn of it.
const SHUTDOWN_LIMIT: Duration = Duration::from_millis(500);

/// How an endpoint behaves. Start from [`Self::control`], [`Self::outgoing`] or [`Self::bulk`].
#[derive(Debug, Clone)]
pub struct EndpointOptions {
    /// A connection that is silent for this long is closed.
    pub idle_timeout: Duration,
    /// A packet is sent at least this often.
    pub keep_alive: Duration,
    /// For a worker, `idle_timeout`, `keep_alive`, `silence_max` and `dial_timeout` may be
    /// stretched by up to this factor: see [`RpcHandler::slowdown`].
    pub slowdown_max: u32,
    /// A connection that has received nothing for this long is not used for new calls.
    pub silence_max: Duration,
    /// Longest wait for the first answer of a peer that is dialled. The rest of the handshake may
    /// take three times as long.
    pub dial_timeout: Duration,
    /// A connection that this endpoint has dialled is closed when it has carried no call for this
    /// long. Closing may take up to twice this time.
    pub unused_max: Duration,
    /// Whether connections to managers stay open without calls, so that an election need not wait
    /// for a handshake.
    pub keeps_managers: bool,
    /// Both ends of a connection search for the largest packet that gets through, up to this size
    /// in bytes.
    pub packet_bytes_max: u16,
    /// The maximum number of bytes in flight on one stream. If heartbeats share the connection, the
    /// connection's window must be several times larger, or a long message would leave no capacity
    /// for them.
    pub stream_window_bytes: u32,
    pub window: WindowBounds,
    /// The limits for a manager's connection. The window in these limits also applies to the
    /// responses to this node's own calls.
    pub manager: PeerLimits,
    /// The limits for a worker's connection.
    pub worker: PeerLimits,
    /// The secret that keeps stateless resets recognisable after a restart. It comes from
    /// [`crate::NodeKey::derive_secret`], with a label for this endpoint. If it is `None`, the
    /// secret is derived from the identity at startup, or is random if there is no identity.
    pub reset_secret: Option<[u8; 32]>,
}

impl EndpointOptions {
    /// Returns the options for Raft, sessions and calls: messages are small, and a dead peer is
    /// noticed quickly.
    pub fn control() -> Self {
        Self {
            idle_timeout: Duration::from_secs(2),
            // This is longer than a session's heartbeat period, so heartbeats make keep-alives
            // unnecessary.
            keep_alive: Duration::from_millis(600),
            slowdown_max: SLOWDOWN_MAX,
            silence_max: Duration::from_secs(1),
            dial_timeout: Duration::from_secs(1),
            unused_max: Duration::from_secs(60),
            keeps_managers: true,
            packet_bytes_max: PACKET_BYTES_MAX,
            stream_window_bytes: 1 << 20,
            window: CONTROL_WINDOW,
            manager: PeerLimits { streams_max: 4096, window_bytes: 64 << 20 },
            worker: PeerLimits { streams_max: 64, window_bytes: 4 << 20 },
            reset_secret: None,
        }
    }

    /// Returns the options for a node's own calls, such as its session. MTU discovery is disabled,
    /// because it takes about 150 packets for each connection, and thousands of nodes may connect
    /// at once.
    pub fn outgoing() -> Self {
        Self {
            packet_bytes_max: PACKET_BYTES_MIN,
            // The window allows more packets than `CONTROL_WINDOW`, because packets are smaller
            // here, and only the connection to the leader carries much traffic.
            window: WindowBounds { packets_min: 4, packets_after_pause: 12, ..CONTROL_WINDOW },
            stream_window_bytes: 4 << 20,
            // The search for the leader leaves a connection to every manager, so unused ones are
            // closed soon.
            unused_max: Duration::from_secs(5),
            keeps_managers: false,
            ..Self::control()
        }
    }

    /// Returns the options for blobs, logs and volumes: there are few streams, with much data in
    /// flight.
    pub fn bulk() -> Self {
        Self {
            idle_timeout: Duration::from_secs(10),
            keep_alive: Duration::from_secs(2),
            slowdown_max: 1,
            silence_max: Duration::from_secs(5),
            dial_timeout: Duration::from_secs(3),
            unused_max: Duration::from_secs(60),
            keeps_managers: false,
            packet_bytes_max: PACKET_BYTES_MAX,
            stream_window_bytes: 8 << 20,
            window: BULK_WINDOW,
            manager: PeerLimits { streams_max: 256, window_bytes: 64 << 20 },
            // A small window is enough, because a worker sends only requests here. Blob data
            // travels in responses.
            worker: PeerLimits { streams_max: 256, window_bytes: 256 << 10 },
            reset_secret: None,
        }
    }
}

/// Why an endpoint could not be made.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The address is taken, or not of this host.
    #[error("failed to bind UDP {addr}")]
    Bind {
        addr: SocketAddr,
        #[source]
        err: io::Error,
    },
    /// An option is out of its range.
    #[error("endpoint option `{option}` is out of range")]
    Option { option: &'static str },
    /// The operating system gives no random bytes.
    #[error("failed to generate random bytes")]
    Random,
    /// The identity can't be used for TLS.
    #[error("failed to set up TLS")]
    Tls(#[source] rustls::Error),
}

/// A UDP socket that serves calls of other nodes and makes calls to them. Cheap to clone.
#[derive(Clone)]
pub struct Endpoint(Opaque<Inner>);

struct Inner {
    quic: quinn::Endpoint,
    local_addr: SocketAddr,
    identity: IdentityHandle,
    options: EndpointOptions,
    /// From [`RpcHandler::slowdown`] or [`Connector::set_slowdown`].
    slowdown: watch::Sender<u32>,
    /// The client's TLS settings, with the identity that they were made for.
    client: Mutex<Option<(Identity, ClientConfig)>>,
    pool: Pool,
    tracker: TaskTracker,
    cancel: CancellationToken,
}

impl std::fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Endpoint").field("local_addr", &self.0.local_addr).finish_non_exhaustive()
    }
}

impl Endpoint {
    /// Binds `addr`. Must be called inside a tokio runtime, which then drives this endpoint.
    /// Without an identity, every incoming packet is dropped until [`IdentityHandle::swap`] sets
    /// one.
    ///
    /// # Errors
    /// See [`BindError`].
    pub fn bind(
        addr: SocketAddr,
        identity: IdentityHandle,
        options: EndpointOptions,
    ) -> Result<Self, BindError> {
        let transport = transport_config(&options, 1);
        IdleTimeout::try_from(options.idle_timeout.saturating_mul(options.slowdown_max))
            .map_err(|_| BindError::Option { option: "idle_timeout" })?;
        let current = identity.current();
        let secret = match (options.reset_secret, &current) {
            (Some(secret), _) => secret,
            (None, Some(identity)) => {
                identity.key().derive_secret(&format!("stateless reset, port {}", addr.port()))
            }
            (None, None) => random_secret()?,
        };
        let server = match &current {
            Some(identity) => Some(server_config(identity, transport).map_err(BindError::Tls)?),
            None => None,
        };
        let bind = |err| BindError::Bind { addr, err };
        let socket = bind_socket(addr).map_err(bind)?;
        enlarge_receive_buffer(&socket).map_err(bind)?;
        let quic = quinn::Endpoint::new(
            endpoint_config(&secret, &options)?,
            server,
            socket,
            Arc::new(QuietRuntime),
        )
        .map_err(bind)?;
        let local_addr = quic.local_addr().map_err(bind)?;
        let endpoint = Self(Opaque::new(Inner {
            quic,
            local_addr,
            identity,
            options,
            slowdown: watch::Sender::new(1),
            client: Mutex::new(None),
            pool: Pool::default(),
            tracker: TaskTracker::new(),
            cancel: CancellationToken::new(),
        }));
        endpoint.follow_identity(current);
        Ok(endpoint)
    }

    /// Returns an endpoint for calling bulk ports, which shares this socket but not its
    /// connections. The stream windows of all concurrent calls to such a port together fit into the
    /// connection's window. So a log stream that is not being read can't block other responses.
    pub fn for_questions(&self) -> Self {
        let mut options = self.0.options.clone();
        // A quarter of the connection's window stays free, because QUIC grants new flow control
        // credit only in large steps.
        let shared_bytes = options.manager.window_bytes / 4 * 3;
        options.stream_window_bytes = shared_bytes / EndpointOptions::bulk().manager.streams_max;
        Self(Opaque::new(Inner {
            quic: self.0.quic.clone(),
            local_addr: self.0.local_addr,
            identity: self.0.identity.clone(),
            options,
            slowdown: self.0.slowdown.clone(),
            client: Mutex::new(None),
            pool: Pool::default(),
            tracker: self.0.tracker.clone(),
            cancel: self.0.cancel.clone(),
        }))
    }

    /// Applies each new identity, and each new slowdown factor, to the connections that peers open
    /// from then on.
    fn follow_identity(&self, mut presented: Option<Identity>) {
        let mut changes = self.0.identity.subscribe();
        let mut slowdowns = self.0.slowdown.subscribe();
        let quic = self.0.quic.clone();
        let options = self.0.options.clone();
        let mut presented_slowdown = 1;
        let follow = async move {
            loop {
                let wanted = changes.borrow_and_update().clone();
                let slowdown = *slowdowns.borrow_and_update();
                let same = match (&wanted, &presented) {
                    (Some(wanted), Some(presented)) => wanted.is_same(presented),
                    (None, None) => true,
                    (Some(_), None) | (None, Some(_)) => false,
                };
                if !same || slowdown != presented_slowdown {
                    let config = |new| server_config(new, transport_config(&options, slowdown));
                    match wanted.as_ref().map(config).transpose() {
                        Ok(config) => quic.set_server_config(config),
                        Err(err) => error!(
                            err = &err as &dyn std::error::Error,
                            "failed to present the new certificate"
                        ),
                    }
                    (presented, presented_slowdown) = (wanted, slowdown);
                }
                tokio::select! {
                    changed = changes.changed() => if changed.is_err() { return },
                    Ok(()) = slowdowns.changed() => {}
                }
            }
        };
        self.0.tracker.spawn(self.0.cancel.clone().run_until_cancelled_owned(follow).boxed());
    }

    /// Serves calls with `handler` until [`Self::shutdown`].
    pub fn serve(&self, handler: Arc<dyn RpcHandler>) -> JoinHandle<()> {
        let EndpointOptions { manager, worker, .. } = self.0.options;
        let identity = self.identity().clone();
        let tracker = self.0.tracker.clone();
        let slowdown = self.0.slowdown.clone();
        let server = Arc::new(Server::new(handler, identity, manager, worker, slowdown, tracker));
        self.0.tracker.spawn(server.run(self.0.quic.clone()).boxed())
    }

    /// Rebinds to a free port, releases the old port, and returns the new one. Incoming calls that
    /// are in progress end. Must be called inside the runtime that drives this endpoint.
    ///
    /// # Errors
    /// Fails if no socket can be opened.
    pub fn move_away(&self) -> io::Result<u16> {
        let any_port = SocketAddr::new(self.0.local_addr.ip(), 0);
        let socket = bind_socket(any_port)?;
        enlarge_receive_buffer(&socket)?;
        // quinn keeps the previous socket open after a rebind, so it takes two rebinds to free the
        // old port.
        self.0.quic.rebind(bind_socket(any_port)?)?;
        self.0.quic.rebind(socket)?;
        Ok(self.0.quic.local_addr()?.port())
    }

    /// Returns the address that the endpoint was originally bound to.
    pub fn local_addr(&self) -> SocketAddr {
        self.0.local_addr
    }

    /// The identity that this endpoint shows.
    pub fn identity(&self) -> &IdentityHandle {
        &self.0.identity
    }

    /// Closes every connection and waits briefly for the peers to be notified.
    pub async fn shutdown(&self) {
        self.0.cancel.cancel();
        self.0.quic.close(VarInt::from_u32(0), &[]);
        self.0.tracker.close();
        let gone = async {
            self.0.quic.wait_idle().await;
            self.0.tracker.wait().await;
        };
        if tokio::time::timeout(SHUTDOWN_LIMIT, gone).await.is_err() {
            tracing::debug!("calls or peer connections were still open after the shutdown timeout");
        }
    }

    /// Opens a stream for a method that needs no authentication, without presenting a certificate.
    /// The peer's root must have `root_digest`.
    pub(crate) async fn open_anonymous(
        &self,
        addr: SocketAddr,
        root_digest: [u8; 32],
        expect: Expect,
        method: Method,
    ) -> Result<RpcStream, TransportError> {
        assert_eq!(method.access(), Access::Open);
        let config = tls::anonymous_client(root_digest)
            .and_then(|config| self.client_config(config, 1))
            .map_err(TransportError::Tls)?;
        let connection = self.connect(addr, config, false).await?;
        let peer = read_peer(&connection, addr)?;
        if !expect.admits(&peer) {
            return Err(TransportError::WrongPeer {
                addr,
                expected: expect,
                found: Box::new(peer),
            });
        }
        let (send, recv) =
            connection.open_bi().await.map_err(|err| TransportError::Handshake { addr, err })?;
        Ok(RpcStream::caller(Box::new(recv), Box::new(send), method))
    }

    async fn dial(&self, addr: SocketAddr, identity: &Identity) -> Result<Link, TransportError> {
        let config = self.client_config_for(identity).map_err(TransportError::Tls)?;
        let connection = self.connect(addr, config, true).await?;
        let peer = read_peer(&connection, addr)?;
        if peer.cluster_id != identity.cluster_id() {
            let expected = Expect::AnyNode;
            let found = Box::new(peer);
            return Err(TransportError::WrongPeer { addr, expected, found });
        }
        // With the small window of an unauthenticated peer, one unread response would block all
        // others.
        connection.set_receive_window(VarInt::from_u32(self.0.options.manager.window_bytes));
        let is_kept = self.0.options.keeps_managers && peer.role == NodeRole::Manager;
        Ok(Link {
            unused_max: (!is_kept).then_some(self.0.options.unused_max),
            users: Arc::default(),
            budget: (peer.role == NodeRole::Worker).then(Budget::of_worker),
            connection,
            peer,
            shown: identity.clone(),
        })
    }

    async fn connect(
        &self,
        addr: SocketAddr,
        config: ClientConfig,
        greeted: bool,
    ) -> Result<quinn::Connection, TransportError> {
        let mut connecting = self
            .0
            .quic
            .connect_with(config, addr, tls::SERVER_NAME)
            .map_err(|err| TransportError::Connect { addr, err })?;
        let limit = self.slowed(self.0.options.dial_timeout);
        let failed = |err: ConnectionError| {
            if tls::is_other_protocol(&err) {
                TransportError::Incompatible { addr }
            } else {
                TransportError::Handshake { addr, err }
            }
        };
        let answered = async { connecting.handshake_data().await.map(drop) };
        tokio::time::timeout(limit, answered)
            .await
            .map_err(|_| TransportError::TimedOut { addr, limit })?
            .map_err(failed)?;
        let limit = limit * HANDSHAKE_PATIENCE;
        let established = async {
            let connection = connecting.await?;
            if greeted {
                await_greeting(&connection).await?;
            }
            Ok(connection)
        };
        tokio::time::timeout(limit, established)
            .await
            .map_err(|_| TransportError::TimedOut { addr, limit })?
            .map_err(failed)
    }

    /// Scales a timeout with which a worker waits for a manager. If thousands of workers timed out
    /// and dialled again, none of them would be served.
    fn slowed(&self, time: Duration) -> Duration {
        let is_worker = self.0.identity.current().is_some_and(|own| own.role() == NodeRole::Worker);
        let slowdown = (*self.0.slowdown.borrow()).min(self.0.options.slowdown_max).max(1);
        if is_worker { time * slowdown } else { time }
    }

    fn client_config_for(&self, identity: &Identity) -> Result<ClientConfig, rustls::Error> {
        let mut cached = self.0.client.lock();
        if let Some((shown, config)) = &*cached
            && shown.is_same(identity)
        {
            return Ok(config.clone());
        }
        // QUIC uses the shorter idle timeout of the two ends. So a worker lets its peer choose the
        // timeout, because the peer's keep-alives match that choice.
        let is_worker = identity.peer().role == NodeRole::Worker;
        let slowdown = if is_worker { self.0.options.slowdown_max } else { 1 };
        let config = self.client_config(tls::client(identity)?, slowdown)?;
        *cached = Some((identity.clone(), config.clone()));
        Ok(config)
    }

    fn client_config(
        &self,
        config: rustls::ClientConfig,
        slowdown: u32,
    ) -> Result<ClientConfig, rustls::Error> {
        let crypto = QuicClientConfig::try_from(config)
            .map_err(|err| rustls::Error::General(err.to_string()))?;
        let mut config = ClientConfig::new(Arc::new(crypto));
        config.transport_config(transport_config(&self.0.options, slowdown));
        Ok(config)
    }
}

/// Binds a UDP socket. A socket at `[::]` serves IPv4 too, regardless of the sysctl
/// `net.ipv6.bindv6only`.
fn bind_socket(addr: SocketAddr) -> io::Result<UdpSocket> {
    if addr.is_ipv4() {
        return UdpSocket::bind(addr);
    }
    let socket = Socket::new(Domain::IPV6, Type::DGRAM, None)?;
    socket.set_only_v6(false)?;
    socket.bind(&addr.into())?;
    Ok(socket.into())
}

/// Enlarges the socket's receive buffer: beyond the system's limit if the process has the
/// privilege, and otherwise up to that limit.
fn enlarge_receive_buffer(socket: &UdpSocket) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    if setsockopt(socket, sockopt::RcvBufForce, &RECEIVE_BUFFER_BYTES).is_ok() {
        return Ok(());
    }
    Ok(setsockopt(socket, sockopt::RcvBuf, &RECEIVE_BUFFER_BYTES)?)
}

#[async_trait]
impl Connector for Endpoint {
    fn own_identity(&self) -> IdentityHandle {
        self.0.identity.clone()
    }

    fn set_slowdown(&self, slowdown: u32) {
        self.0.slowdown.send_replace(slowdown);
    }

    async fn open(
        &self,
        addr: SocketAddr,
        expect: Expect,
        method: Method,
    ) -> Result<RpcStream, TransportError> {
        let mut last = None;
        // Try twice, because a pooled connection may have died since its last use. That shows when
        // a stream is opened, before anything is sent, so the retry is safe.
        for _attempt in 0..2 {
            let identity = self.0.identity.current().ok_or(TransportError::NoIdentity)?;
            let silence_max = self.slowed(self.0.options.silence_max);
            let mut dialled = false;
            let link = self
                .0
                .pool
                .link(addr, &identity, silence_max, || {
                    dialled = true;
                    let (endpoint, identity) = (self.clone(), identity.clone());
                    async move { endpoint.dial(addr, &identity).await }
                })
                .await?;
            if !expect.admits(&link.peer) {
                let found = Box::new(link.peer.clone());
                last = Some(TransportError::WrongPeer { addr, expected: expect, found });
                if dialled {
                    break;
                }
                // The peer may have been promoted since this connection was made. Only a new
                // connection shows its new certificate, so the old one is dropped.
                self.0.pool.forget(addr, &link);
                continue;
            }
            match link.connection.open_bi().await {
                Ok((send, recv)) => {
                    let send = link.in_use(SendHalf::new(send));
                    let stream = RpcStream::caller(link.in_use(recv), send, method)
                        .with_callee(link.peer.node_id, link.peer.public_key_digest);
                    let limits = link.budget.map(CallLimits::for_answers);
                    return Ok(stream.with_limits(limits));
                }
                Err(err) => {
                    self.0.pool.forget(addr, &link);
                    last = Some(TransportError::Handshake { addr, err });
                }
            }
        }
        Err(last.unwrap_or(TransportError::NoIdentity))
    }
}

async fn await_greeting(connection: &quinn::Connection) -> Result<(), ConnectionError> {
    let mut greeting = connection.accept_uni().await?;
    let mut bytes = [0; GREETING.len()];
    match greeting.read_exact(&mut bytes).await {
        Ok(()) => Ok(()),
        Err(ReadExactError::ReadError(quinn::ReadError::ConnectionLost(err))) => Err(err),
        Err(_) => Err(connection.close_reason().unwrap_or(ConnectionError::LocallyClosed)),
    }
}

fn read_peer(
    connection: &quinn::Connection,
    addr: SocketAddr,
) -> Result<crate::PeerIdentity, TransportError> {
    peer_identity(connection).ok().flatten().ok_or(TransportError::UnreadablePeer { addr })
}

fn random_secret() -> Result<[u8; 32], BindError> {
    let mut secret = [0; 32];
    SystemRandom::new().fill(&mut secret).map_err(|_| BindError::Random)?;
    Ok(secret)
}

/// Bytes of a connection id.
const CONNECTION_ID_BYTES: usize = 8;

/// Generates random connection ids. quinn's own generator treats the ids of a previous process as
/// foreign and ignores their packets, but a restarted daemon must respond to them with a stateless
/// reset.
#[derive(Debug)]
struct RandomIds;

impl ConnectionIdGenerator for RandomIds {
    fn generate_cid(&mut self) -> ConnectionId {
        ConnectionId::new(&rand::random::<[u8; CONNECTION_ID_BYTES]>())
    }

    fn cid_len(&self) -> usize {
        CONNECTION_ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

fn endpoint_config(
    secret: &[u8; 32],
    options: &EndpointOptions,
) -> Result<EndpointConfig, BindError> {
    let reset_key = hmac::Key::new(hmac::HMAC_SHA256, secret);
    let mut config = EndpointConfig::new(Arc::new(reset_key));
    config.cid_generator(|| Box::new(RandomIds));
    config
        .max_udp_payload_size(options.packet_bytes_max)
        .map_err(|_| BindError::Option { option: "packet size" })?;
    Ok(config)
}

fn server_config(
    identity: &Identity,
    transport: Arc<TransportConfig>,
) -> Result<ServerConfig, rustls::Error> {
    let crypto = QuicServerConfig::try_from(tls::server(identity)?)
        .map_err(|err| rustls::Error::General(err.to_string()))?;
    let mut config = ServerConfig::with_crypto(Arc::new(crypto));
    config.transport_config(transport).max_incoming(DIALS_WAITING_MAX);
    Ok(config)
}

fn transport_config(options: &EndpointOptions, slowdown: u32) -> Arc<TransportConfig> {
    let slowdown = slowdown.min(options.slowdown_max).max(1);
    let idle = IdleTimeout::try_from(options.idle_timeout.saturating_mul(slowdown));
    let mut congestion = quinn::congestion::CubicConfig::default();
    congestion.initial_window(INITIAL_CONGESTION_WINDOW_BYTES);
    let mut discovery = quinn::MtuDiscoveryConfig::default();
    discovery.upper_bound(options.packet_bytes_max);
    let mut acks = quinn::AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(VarInt::from_u32(PACKETS_PER_ACK))
        .max_ack_delay(Some(ACK_DELAY_MAX));
    let mut config = TransportConfig::default();
    config
        .mtu_discovery_config(Some(discovery))
        .ack_frequency_config(Some(acks))
        .max_idle_timeout(idle.ok())
        .keep_alive_interval(Some(options.keep_alive.saturating_mul(slowdown)))
        .initial_rtt(INITIAL_RTT)
        // These limits are raised once the peer is known to be a node.
        .max_concurrent_bidi_streams(VarInt::from_u32(ANONYMOUS_STREAMS_MAX))
        .receive_window(VarInt::from_u32(ANONYMOUS_WINDOW_BYTES))
        // The only unidirectional stream carries the greeting.
        .max_concurrent_uni_streams(VarInt::from_u32(1))
        .stream_receive_window(VarInt::from_u32(options.stream_window_bytes))
        .datagram_receive_buffer_size(None)
        .congestion_controller_factory(Arc::new(BoundedConfig {
            cubic: Arc::new(congestion),
            bounds: options.window,
        }));
    Arc::new(config)
}
