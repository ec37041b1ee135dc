//! The state that the dispatcher's loops and sessions share while this manager leads.

use super::gate_loop::SharedGate;
use super::live::{Live, Session};
use super::outbox::Outbox;
use super::writer::{Receipt, Writer};
use crate::context::Context;
use parking_lot::Mutex;
use shoal_model::primitives::id::BootId;
use shoal_model::{NodeId, SessionId, Task};
use shoal_store::State;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The dispatcher's state for one term of leadership. It is dropped when the term ends.
pub(super) struct Term {
    pub(super) context: Context,
    pub(super) live: Arc<Mutex<Live>>,
    pub(super) gate: SharedGate,
    pub(super) writer: Writer,
    /// The number of liveness checks (roll calls) that were sent so far.
    pub(super) roll_calls: AtomicU64,
    /// Wakes the watchdog when a node that the store does not show as ready is heard from.
    pub(super) revival: Notify,
    pub(super) cancel: CancellationToken,
}

impl Term {
    /// Opens a session and signals the node's previous one to end.
    pub(super) fn open(
        &self,
        node_id: NodeId,
        ip: IpAddr,
        boot: Option<BootId>,
    ) -> (SessionId, Arc<Outbox>) {
        let id = SessionId::from_bits(self.context.ids.bits());
        let outbox = Arc::new(Outbox::default());
        self.context.is_reached.send_replace(true);
        let state = self.context.store.view();
        let was_present =
            state.node(node_id).is_some_and(|node| node.description.is_some() && !node.is_down());
        let mut live = self.live.lock();
        // Thousands of nodes take a while to connect to a new leader. As long as nodes keep
        // arriving, the rest may just be queued, so extend their timeout.
        if state.slowdown() > 1 && was_present && !live.liveness.knows(node_id) {
            live.liveness.extend_grace(Instant::now());
        }
        live.liveness.record_contact(node_id, Instant::now());
        let session = Session { id, ip, boot, answered: 0, outbox: Arc::clone(&outbox) };
        if let Some(former) = live.sessions.insert(node_id, session) {
            former.outbox.close("the node has opened a newer session".to_owned());
        }
        (id, outbox)
    }

    /// Sends a liveness check over the node's session, and returns the number that the response
    /// will carry. A heartbeat is not enough proof, because it may have been sent before a reboot.
    pub(super) fn call_roll(&self, node_id: NodeId) -> u64 {
        let live = self.live.lock();
        let number = self.roll_calls.fetch_add(1, Ordering::Relaxed) + 1;
        if let Some(session) = live.sessions.get(&node_id).filter(|it| it.boot.is_some()) {
            session.outbox.roll_call(number);
        }
        number
    }

    /// Records that session `id` has answered the liveness check (roll call) with this number.
    pub(super) fn record_answer(&self, node_id: NodeId, id: SessionId, number: u64) {
        let mut live = self.live.lock();
        if let Some(session) = live.sessions.get_mut(&node_id).filter(|it| it.id == id) {
            session.answered = number;
        }
    }

    /// Whether the operator has chosen a different machine for the node than the one with this boot
    /// id.
    pub(super) fn is_replaced(&self, node_id: NodeId, boot: Option<BootId>) -> bool {
        let state = self.context.store.view();
        state.node(node_id).zip(boot).is_some_and(|(node, boot)| node.choice_about(boot).is_some())
    }

    /// Whether the decision that the node is down is being committed. The node gets no lease during
    /// that time, because the wait for its fenced tasks assumes that its last lease began a node
    /// timeout before the decision. Call this before taking a view; otherwise a decision that
    /// commits in between is missed by both.
    pub(super) fn is_going_down(&self, node_id: NodeId) -> bool {
        self.live.lock().down_reports.get(&node_id).is_some_and(Receipt::is_pending)
    }

    /// Whether the drain gate is delaying the request to stop the task.
    pub(super) fn holds(&self, state: &State, task: &Task) -> bool {
        self.gate.with(|gate| gate.holds(state, task, Instant::now()))
    }

    /// Forgets a session unless a newer one has taken its place.
    pub(super) fn close(&self, node_id: NodeId, id: SessionId) {
        let mut live = self.live.lock();
        if live.sessions.get(&node_id).is_some_and(|session| session.id == id) {
            live.sessions.remove(&node_id);
        }
    }

    /// Records that the node was heard from in session `id`. Returns false if that session was
    /// replaced.
    pub(super) fn record_contact(&self, node_id: NodeId, id: SessionId) -> bool {
        let mut live = self.live.lock();
        let current = live.sessions.get(&node_id).is_some_and(|session| session.id == id);
        if current {
            live.liveness.record_contact(node_id, Instant::now());
        }
        current
    }
}
