//! The serving side: access control for connections and calls, and concurrency limits.

use crate::caller::Caller;
use crate::identity::{Identity, IdentityHandle, PeerIdentity};
use crate::rpc::{Peer, RpcHandler};
use crate::stream::{Refused, RpcStream, StreamError, read_header};
use crate::unauthenticated::Unauthenticated;
use crate::workers::{Holder, Workers};
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use quinn::{Connection, Incoming, RecvStream, SendStream, VarInt};
use rustls_pki_types::{CertificateDer, UnixTime};
use shoal_model::NodeRole;
use shoal_model::rpc::Access;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;
use tracing::{debug, info, warn};

/// Maximum number of incoming connections.
const CONNECTIONS_MAX: usize = 16_384;

/// The maximum number of connections from peers without a certificate. The same limit applies
/// separately to peers whose key is not a node's.
const UNAUTHENTICATED_PEERS_MAX: usize = 64;

/// With this many concurrent handshakes or more, a caller must prove that it can receive at its
/// address.
const HANDSHAKES_WITHOUT_RETRY_MAX: usize = 256;

/// Maximum number of handshakes at a time.
const HANDSHAKES_MAX: usize = 2_048;

/// The longest time for an incoming handshake, which normally takes one round trip and about a
/// millisecond of work.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a peer that is not a node may stay connected. It only wants one certificate, or one
/// answer.
const UNAUTHENTICATED_LIFETIME: Duration = Duration::from_secs(30);

/// The connection of a peer that has lost rights stays open this long, so that the peer can be
/// notified and renew its certificate. Meanwhile, no frame that needs those rights is accepted.
const REVOCATION_GRACE: Duration = Duration::from_millis(200);

/// Maximum number of concurrent streams of a peer that is not known to be a node.
pub(crate) const ANONYMOUS_STREAMS_MAX: u32 = 2;

/// Maximum bytes in flight from a peer that is not known to be a node.
pub(crate) const ANONYMOUS_WINDOW_BYTES: u32 = 64 << 10;

/// The longest wait for a new stream's header. It can be short, because a stream only appears with
/// its first bytes, which are the header.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// The minimum time between two log lines about the same kind of refusal.
const REPORT_PERIOD: Duration = Duration::from_secs(60);

/// The slowdown factor is read from the handler before each handshake, and at least this often.
const SLOWDOWN_PERIOD: Duration = Duration::from_secs(10);

/// After the slowdown factor changes, the closing of workers' connections is spread over this time,
/// so that the workers don't all reconnect at once.
const RENEWAL_SPREAD: Duration = Duration::from_secs(20);

/// Sent to a peer with a certificate, to confirm that its handshake is complete and that its calls
/// are accepted.
pub(crate) const GREETING: &[u8] = &[1];

/// Limits for one connection of a node.
#[derive(Debug, Clone, Copy)]
pub struct PeerLimits {
    /// Maximum number of concurrent calls. More of them wait at the caller.
    pub streams_max: u32,
    /// Maximum bytes in flight.
    pub window_bytes: u32,
}

impl PeerLimits {
    fn apply(self, connection: &Connection) {
        connection.set_receive_window(VarInt::from_u32(self.window_bytes));
        connection.set_max_concurrent_bi_streams(VarInt::from_u32(self.streams_max));
    }
}

pub(crate) struct Server {
    handler: Arc<dyn RpcHandler>,
    identity: IdentityHandle,
    manager_limits: PeerLimits,
    worker_limits: PeerLimits,
    /// The factor by which the timeouts of workers' new connections are multiplied.
    slowdown: watch::Sender<u32>,
    tracker: TaskTracker,
    connections: AtomicUsize,
    handshakes: Unauthenticated,
    anonymous: Unauthenticated,
    /// Peers with a certificate whose key is not a node's, or is not known here yet.
    unknown: Unauthenticated,
    workers: Workers,
    evictions: ThrottledCounter,
    refusals: ThrottledCounter,
}

/// Counts an event that peers can trigger at will, and rate-limits its log lines so that peers
/// can't flood the log.
#[derive(Default)]
struct ThrottledCounter(Mutex<(u64, Option<Instant>)>);

impl ThrottledCounter {
    /// Counts one event. Returns the total so far if a log line is due.
    fn count(&self) -> Option<u64> {
        let (total, reported) = &mut *self.0.lock();
        *total += 1;
        reported.is_none_or(|at| at.elapsed() >= REPORT_PERIOD).then(|| {
            *reported = Some(Instant::now());
            *total
        })
    }
}

struct Counted<'a>(&'a AtomicUsize);

impl<'a> Counted<'a> {
    fn new(counter: &'a AtomicUsize) -> Self {
        counter.fetch_add(1, Ordering::Relaxed);
        Self(counter)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Server {
    pub(crate) fn new(
        handler: Arc<dyn RpcHandler>,
        identity: IdentityHandle,
        manager_limits: PeerLimits,
        worker_limits: PeerLimits,
        slowdown: watch::Sender<u32>,
        tracker: TaskTracker,
    ) -> Self {
        Self {
            handler,
            identity,
            manager_limits,
            worker_limits,
            slowdown,
            tracker,
            connections: AtomicUsize::new(0),
            handshakes: Unauthenticated::default(),
            anonymous: Unauthenticated::default(),
            unknown: Unauthenticated::default(),
            workers: Workers::default(),
            evictions: ThrottledCounter::default(),
            refusals: ThrottledCounter::default(),
        }
    }

    /// Accepts connections until the endpoint is closed, and keeps the slowdown up to date for
    /// them.
    pub(crate) async fn run(self: Arc<Self>, quic: quinn::Endpoint) {
        while let Some(dial) =
            tokio::time::timeout(SLOWDOWN_PERIOD, quic.accept()).await.transpose()
        {
            let present = self.handler.slowdown();
            self.slowdown.send_if_modified(|known| std::mem::replace(known, present) != present);
            let Ok(incoming) = dial else { continue };
            // Yields between handshakes, so that Raft's messages on this thread are still handled
            // when thousands of peers dial at once.
            tokio::task::yield_now().await;
            let ip = canonical(incoming.remote_address()).ip();
            let handshakes = self.handshakes.count();
            let connections = self.connections.load(Ordering::Relaxed);
            if !self.handshakes.has_space_for(ip, HANDSHAKES_MAX) || connections >= CONNECTIONS_MAX
            {
                // The packet is dropped without an answer. The caller retransmits it, which serves
                // as its retry.
                incoming.ignore();
            } else if handshakes >= HANDSHAKES_WITHOUT_RETRY_MAX && incoming.may_retry() {
                if let Err(err) = incoming.retry() {
                    err.into_incoming().ignore();
                }
            } else {
                let server = Arc::clone(&self);
                self.tracker.spawn(async move { server.connection(incoming).await }.boxed());
            }
        }
    }

    async fn connection(self: Arc<Self>, incoming: Incoming) {
        let _counted = Counted::new(&self.connections);
        let addr = canonical(incoming.remote_address());
        // Subscribe before the handshake, so that no change of identity during the handshake is
        // missed.
        let own = self.identity.subscribe();
        let trusted = own.borrow().clone();
        let slowdown = self.slowdown.subscribe();
        let Some(connection) = self.handshake(incoming, addr).await else {
            return;
        };
        let cluster_id = own.borrow().as_ref().map(|own| own.cluster_id());
        match peer_identity(&connection) {
            // The cluster id is checked too, because a user may have given two clusters the same
            // root.
            Ok(Some(identity)) if Some(identity.cluster_id) != cluster_id => {
                debug!(%addr, "peer belongs to another cluster");
                close(&connection);
            }
            Ok(identity) => {
                let caller = Caller::new(Arc::clone(&self.handler), identity);
                let is_worker = caller.identity().is_some_and(|it| it.role == NodeRole::Worker);
                tokio::select! {
                    biased;
                    () = loses_its_root(&connection, own, trusted), if caller.identity().is_some() => {}
                    () = outlives_its_timeouts(slowdown), if is_worker => {}
                    () = self.serve(&connection, &caller) => {}
                }
                close(&connection);
            }
            Err(err) => {
                warn!(%addr, err = &err as &dyn std::error::Error, "peer has a certificate that does not identify a node");
                close(&connection);
            }
        }
    }

    /// Serves a connection within the limits of its peer's rights, until it ends or the peer loses
    /// any of them.
    async fn serve(self: &Arc<Self>, connection: &Connection, caller: &Caller) {
        let mut is_greeted = false;
        loop {
            let rights = caller.rights();
            let changed = async {
                loop {
                    let news = self.handler.rights_changed(rights);
                    match caller.rights() {
                        now if now == rights => news.await,
                        now => return now,
                    }
                }
            };
            tokio::select! {
                biased;
                now = changed => if now < rights {
                    return drop(tokio::time::timeout(REVOCATION_GRACE, self.streams(connection, caller, &|| ())).await);
                },
                () = self.serve_as(rights, connection, caller, &mut is_greeted) => return,
            }
        }
    }

    async fn serve_as(
        self: &Arc<Self>,
        rights: Access,
        connection: &Connection,
        caller: &Caller,
        is_greeted: &mut bool,
    ) {
        let streams = async |is_greeted: &mut bool, on_call: &(dyn Fn() + Sync)| {
            if caller.identity().is_some() && !std::mem::replace(is_greeted, true) {
                greet(connection).await?;
            }
            self.streams(connection, caller, on_call).await
        };
        let ended = match (rights, caller.identity()) {
            (Access::Manager | Access::Member, _) => {
                self.manager_limits.apply(connection);
                Some(streams(is_greeted, &|| ()).await)
            }
            (Access::Node, Some(identity)) => {
                let holder = if self.handler.knows_workers() {
                    Holder::Key(identity.public_key_digest)
                } else {
                    Holder::Address(canonical(connection.remote_address()).ip())
                };
                let guard = self.workers.enter(holder, connection.stable_id());
                caller.share_budget(&guard.budget);
                self.worker_limits.apply(connection);
                guard.evicted.run_until_cancelled(streams(is_greeted, &|| ())).await
            }
            (Access::Open | Access::Certificate | Access::Node, identity) => {
                let unauthenticated =
                    if identity.is_some() { &self.unknown } else { &self.anonymous };
                let place = unauthenticated.enter(canonical(connection.remote_address()).ip());
                if let Some(ip) = unauthenticated.evict_beyond(UNAUTHENTICATED_PEERS_MAX, 1)
                    && let Some(total) = self.evictions.count()
                {
                    warn!(%ip, total, "too many unauthenticated peers; closing connections from \
                         the address that has the most");
                }
                let note_call = || place.note_call();
                let served = place.evicted.run_until_cancelled(streams(is_greeted, &note_call));
                tokio::time::timeout(UNAUTHENTICATED_LIFETIME, served).await.ok().flatten()
            }
        };
        let addr = connection.remote_address();
        match ended {
            Some(Err(err)) => {
                debug!(%addr, err = &err as &dyn std::error::Error, "connection ended")
            }
            None => debug!(%addr, "connection was evicted or timed out"),
        }
    }

    async fn handshake(&self, incoming: Incoming, addr: SocketAddr) -> Option<Connection> {
        let _place = self.handshakes.enter(addr.ip());
        let connecting = match incoming.accept() {
            Ok(connecting) => connecting,
            Err(err) => {
                debug!(%addr, err = &err as &dyn std::error::Error, "connection attempt was malformed");
                return None;
            }
        };
        match tokio::time::timeout(HANDSHAKE_TIMEOUT, connecting).await {
            Ok(Ok(connection)) => Some(connection),
            Ok(Err(err)) => {
                debug!(%addr, err = &err as &dyn std::error::Error, "handshake failed");
                None
            }
            Err(_) => {
                debug!(%addr, "handshake took too long");
                None
            }
        }
    }

    /// Accepts calls until the connection is lost.
    async fn streams(
        self: &Arc<Self>,
        connection: &Connection,
        caller: &Caller,
        on_call: &(dyn Fn() + Sync),
    ) -> std::io::Result<!> {
        loop {
            let (send, recv) = connection.accept_bi().await?;
            on_call();
            let server = Arc::clone(self);
            let connection = connection.clone();
            let caller = caller.clone();
            self.tracker.spawn(
                async move { server.stream(&connection, &caller, send, recv).await }.boxed(),
            );
        }
    }

    async fn stream(
        &self,
        connection: &Connection,
        caller: &Caller,
        mut send: SendStream,
        mut recv: RecvStream,
    ) {
        // The peer's address may have changed since it connected.
        let addr = canonical(connection.remote_address());
        let header = tokio::time::timeout(HEADER_TIMEOUT, read_header(&mut recv)).await;
        let refused = match header {
            Ok(Ok(method)) if caller.may_call(method) => {
                let stream = RpcStream::new(Box::new(recv), Box::new(send));
                let peer = Peer { addr, identity: caller.identity().cloned() };
                return self.handler.handle(peer, method, caller.guard(method, stream)).await;
            }
            Ok(Ok(_)) => Refused::Access,
            Ok(Err(StreamError::Refused(refused))) => refused,
            Ok(Err(_)) | Err(_) => return debug!(%addr, "stream without a header"),
        };
        match caller.identity() {
            Some(identity) => {
                if let Some(total) = self.refusals.count() {
                    // This is not logged as a warning, because the leader calls each new manager a
                    // moment before that manager is ready.
                    info!(%addr, node_id = %identity.node_id, reason = %refused, total, "call refused");
                }
                refuse(&mut send, &mut recv, refused);
            }
            // A peer without a certificate is told nothing, not even why the call was refused.
            None => close(connection),
        }
    }
}

/// Notifies the peer that its certificate was accepted. A QUIC client considers its handshake
/// complete before the server has seen the certificate. Without this notice, the client would learn
/// of a rejection only on its first call.
async fn greet(connection: &Connection) -> std::io::Result<()> {
    let mut greeting = connection.open_uni().await?;
    greeting.write_all(GREETING).await?;
    Ok(greeting.finish()?)
}

fn refuse(send: &mut SendStream, recv: &mut RecvStream, refused: Refused) {
    let code = VarInt::from_u32(refused.code());
    // Both calls fail only if the peer has already closed that direction, in which case it is not
    // waiting for the response.
    if send.reset(code).is_err() || recv.stop(code).is_err() {
        debug!("peer abandoned a refused call");
    }
}

fn close(connection: &Connection) {
    connection.close(VarInt::from_u32(0), &[]);
}

/// Turns an IPv4-mapped address, which IPv4 callers of a dual-stack socket have, into plain IPv4.
fn canonical(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}

/// Returns after the slowdown factor has changed, with a random delay. The connection must then be
/// replaced, because QUIC fixes its timeouts in the handshake.
async fn outlives_its_timeouts(mut slowdown: watch::Receiver<u32>) {
    if slowdown.changed().await.is_ok() {
        tokio::time::sleep(RENEWAL_SPREAD.mul_f64(rand::random())).await;
    }
}

/// Returns when the root of the peer's certificate is retired. A certificate is otherwise checked
/// only in the handshake, so someone with a stolen key could keep a connection open through a
/// rotation. Legitimate peers simply reconnect.
async fn loses_its_root(
    connection: &Connection,
    mut own: watch::Receiver<Option<Identity>>,
    mut before: Option<Identity>,
) {
    while own.changed().await.is_ok() {
        let Some(now) = own.borrow_and_update().clone() else { continue };
        let is_retired = |root: &[u8]| now.roots().all(|kept| kept != root);
        if before.as_ref().is_some_and(|before| before.roots().any(is_retired)) {
            let chain = connection.peer_identity();
            let chain =
                chain.and_then(|chain| chain.downcast::<Vec<CertificateDer<'static>>>().ok());
            if chain
                .is_none_or(|chain| crate::tls::check_chain(&now, &chain, UnixTime::now()).is_err())
            {
                return;
            }
        }
        before = Some(now);
    }
    std::future::pending().await
}

/// The identity in the peer's certificate; `None` without a certificate.
pub(crate) fn peer_identity(
    connection: &Connection,
) -> Result<Option<PeerIdentity>, crate::identity::IdentityError> {
    let Some(presented) = connection.peer_identity() else {
        return Ok(None);
    };
    let Ok(chain) = presented.downcast::<Vec<CertificateDer<'static>>>() else {
        return Ok(None);
    };
    match chain.first() {
        Some(certificate) => PeerIdentity::from_certificate(certificate).map(Some),
        None => Ok(None),
    }
}
