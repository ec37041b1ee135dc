//! Outgoing connections: one per address, dialled by one caller at a time.
//!
//! A connection that carries no calls is closed after a while. Otherwise its keep-alives would wake
//! both nodes forever.

use crate::identity::{Identity, PeerIdentity};
use crate::limits::Budget;
use crate::rpc::TransportError;
use parking_lot::Mutex;
use quinn::Connection;
use std::collections::HashMap;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// Once the pool has this many slots, the slots without a live connection are removed.
const SLOTS_SWEPT_FROM: usize = 1024;

/// An established connection.
#[derive(Debug, Clone)]
pub(crate) struct Link {
    pub(crate) connection: Connection,
    pub(crate) peer: PeerIdentity,
    /// The identity that this node presented to the peer.
    pub(crate) shown: Identity,
    /// The memory budget for the peer's answers, if it is a worker.
    pub(crate) budget: Option<Budget>,
    /// How long the connection stays open without a call. `None`: for ever.
    pub(crate) unused_max: Option<Duration>,
    /// Each clone of the link and each half of a call holds a reference.
    pub(crate) users: Arc<()>,
}

impl Link {
    /// Makes the connection count as used for as long as this half of a call exists.
    pub(crate) fn in_use<T>(&self, half: T) -> Box<InUse<T>> {
        Box::new(InUse { half, _user: Arc::clone(&self.users) })
    }
}

/// One half of a call, with a guard that counts it as a user for as long as it exists.
pub(crate) struct InUse<T, U = Arc<()>> {
    pub(crate) half: T,
    pub(crate) _user: U,
}

impl<T: AsyncRead + Unpin, U: Unpin> AsyncRead for InUse<T, U> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.half).poll_read(context, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for InUse<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.half).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.half).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.half).poll_shutdown(context)
    }
}

#[derive(Debug, Default)]
struct Slot {
    /// Held while dialling.
    dial: Arc<tokio::sync::Mutex<()>>,
    state: Mutex<SlotState>,
}

#[derive(Debug, Default)]
struct SlotState {
    link: Option<Link>,
    /// The number of datagrams received when that number last changed, and the time when the change
    /// was noticed.
    last_received: Option<(u64, Instant)>,
    failure: Option<(Instant, TransportError)>,
}

/// All outgoing connections of an endpoint.
#[derive(Debug, Default)]
pub(crate) struct Pool {
    slots: Mutex<HashMap<SocketAddr, Arc<Slot>>>,
}

impl Pool {
    /// Returns a live connection to `addr` on which `identity` was presented. If there is none,
    /// dials one with `dial`.
    ///
    /// Callers that wait for the same dial share its result, including a failure. If a connection
    /// has received nothing for `silence_max`, it is kept only for its existing streams, and a new
    /// one is dialled. The reason is that a peer that was cut off may be back long before the old
    /// connection's retransmission timer fires again.
    ///
    /// A dial continues if its caller is cancelled, so `dial` needs its own timeout. Otherwise
    /// callers that give up sooner than a handshake takes would never connect, and their repeated
    /// handshakes would congest a slow link further.
    pub(crate) async fn link<F>(
        &self,
        addr: SocketAddr,
        identity: &Identity,
        silence_max: Duration,
        dial: impl FnOnce() -> F,
    ) -> Result<Link, TransportError>
    where
        F: Future<Output = Result<Link, TransportError>> + Send + 'static,
    {
        let slot = self.slot(addr);
        if let Some(link) = slot.live(identity, silence_max) {
            return Ok(link);
        }
        let asked_at = Instant::now();
        let dialling = Arc::clone(&slot.dial).lock_owned().await;
        if let Some(link) = slot.live(identity, silence_max) {
            return Ok(link);
        }
        if let Some((failed_at, err)) = &slot.state.lock().failure
            && *failed_at > asked_at
        {
            return Err(err.clone());
        }
        let dial = dial();
        let dialled = shoal_spawn::spawn(async move {
            let _dialling = dialling;
            let result = dial.await;
            slot.record(&result);
            result
        });
        let stopped = |err| TransportError::Io { addr, err: Arc::new(io::Error::other(err)) };
        dialled.await.map_err(stopped)?
    }

    /// Drops a connection that turned out to be dead.
    pub(crate) fn forget(&self, addr: SocketAddr, link: &Link) {
        let slot = self.slot(addr);
        let mut state = slot.state.lock();
        if state
            .link
            .as_ref()
            .is_some_and(|held| held.connection.stable_id() == link.connection.stable_id())
        {
            state.link = None;
        }
    }

    fn slot(&self, addr: SocketAddr) -> Arc<Slot> {
        let mut slots = self.slots.lock();
        if let Some(slot) = slots.get(&addr) {
            return Arc::clone(slot);
        }
        if slots.len() >= SLOTS_SWEPT_FROM {
            slots.retain(|_, slot| Arc::strong_count(slot) > 1 || slot.is_alive());
        }
        let slot = Arc::<Slot>::default();
        slots.insert(addr, Arc::clone(&slot));
        slot
    }
}

/// Removes a link from its slot once it has no user and has sent no call data for `unused_max`.
/// That closes its connection. A link that is in use must stay, because the next call would dial
/// another connection, and a peer limits the number of connections.
async fn close_when_unused(slot: Weak<Slot>, users: Weak<()>, unused_max: Duration) {
    let mut frames_before = None;
    loop {
        shoal_spawn::beat::pause(unused_max).await;
        let Some(slot) = slot.upgrade() else { return };
        let mut state = slot.state.lock();
        let is_ours = |link: &&Link| Arc::downgrade(&link.users).ptr_eq(&users);
        let Some(link) = state.link.as_ref().filter(is_ours) else { return };
        let frames = link.connection.stats().frame_tx.stream;
        if frames_before.replace(frames) == Some(frames) && users.strong_count() == 1 {
            state.link = None;
            return;
        }
    }
}

impl Slot {
    /// Stores the result of a dial for later callers.
    fn record(self: &Arc<Self>, result: &Result<Link, TransportError>) {
        let mut state = self.state.lock();
        state.last_received = None;
        match result {
            Ok(link) => {
                state.link = Some(link.clone());
                state.failure = None;
                if let Some(unused_max) = link.unused_max {
                    let (slot, users) = (Arc::downgrade(self), Arc::downgrade(&link.users));
                    shoal_spawn::spawn(close_when_unused(slot, users, unused_max));
                }
            }
            Err(err) => {
                state.link = None;
                state.failure = Some((Instant::now(), err.clone()));
            }
        }
    }

    fn is_alive(&self) -> bool {
        self.state.lock().link.as_ref().is_some_and(|link| link.connection.close_reason().is_none())
    }

    fn live(&self, identity: &Identity, silence_max: Duration) -> Option<Link> {
        let mut state = self.state.lock();
        let link = state.link.as_ref()?;
        if link.connection.close_reason().is_some() || !link.shown.is_same(identity) {
            state.link = None;
            return None;
        }
        let link = link.clone();
        let received = link.connection.stats().udp_rx.datagrams;
        match state.last_received {
            Some((count, since)) if count == received => {
                if since.elapsed() >= silence_max {
                    state.link = None;
                    return None;
                }
            }
            _ => state.last_received = Some((received, Instant::now())),
        }
        Some(link)
    }
}
