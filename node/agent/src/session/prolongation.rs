//! Sends heartbeats outside the session, for as long as the session's own heartbeats get no
//! response.
//!
//! A long message blocks everything behind it on its stream. These heartbeats use separate streams,
//! so the node stays in contact and its fenced tasks keep running.

use crate::tasks::Tasks;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use shoal_model::SessionId;
use shoal_model::messages::session::{LeaseProlonged, ProlongLease};
use shoal_model::rpc::Method;
use shoal_transport::{Connector, Expect, call};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::debug;

/// The response timeout, in heartbeat periods. This is therefore also the maximum number of
/// concurrent calls.
const WAIT_PERIODS_MAX: u32 = 10;

/// The heartbeats that are sent on separate streams while those within one session get no answer.
pub(super) struct Prolongation {
    /// `None` until the leader has welcomed this node.
    pub(super) heartbeat: Option<Heartbeat>,
    /// When the next heartbeat is sent outside the session, unless one within the session is
    /// answered first.
    pub(super) next_at: Instant,
    calls: FuturesUnordered<BoxFuture<'static, ()>>,
}

/// The destination of a heartbeat, and the session whose lease it extends.
#[derive(Clone)]
pub(super) struct Heartbeat {
    pub(super) connector: Arc<dyn Connector>,
    pub(super) addr: SocketAddr,
    pub(super) manager: Expect,
    pub(super) session_id: SessionId,
    pub(super) tasks: Tasks,
}

impl Prolongation {
    pub(super) fn new() -> Self {
        Self { heartbeat: None, next_at: Instant::now(), calls: FuturesUnordered::new() }
    }

    /// Sends the heartbeats that are due, and processes their responses. Cancel-safe. This runs
    /// only while the session is waiting for the network, so an agent that hangs elsewhere still
    /// loses its lease.
    pub(super) async fn run(&mut self, period: Duration) -> ! {
        let Some(heartbeat) = &self.heartbeat else { std::future::pending::<!>().await };
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(self.next_at) => {
                    self.next_at = Instant::now() + period;
                    self.calls.push(Box::pin(heartbeat.clone().send(period * WAIT_PERIODS_MAX)));
                }
                Some(()) = self.calls.next() => {}
            }
        }
    }
}

impl Heartbeat {
    async fn send(self, wait: Duration) {
        let Self { connector, addr, manager, session_id, tasks } = self;
        let request = ProlongLease { session_id };
        let asked_at_ns = tasks.shared().clock.boottime_ns();
        match call(&*connector, addr, manager, Method::ProlongLease, &request, wait).await {
            Ok(LeaseProlonged { fence_timeout_ms }) => {
                tasks.prolong_lease(asked_at_ns, Duration::from_millis(fence_timeout_ms)).await;
            }
            Err(err) => debug!(%addr, %err, "failed to extend the lease"),
        }
    }
}
