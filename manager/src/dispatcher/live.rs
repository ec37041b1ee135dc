//! The nodes that are in contact with this leader.

use super::liveness::Liveness;
use super::outbox::Outbox;
use super::writer::Receipt;
use parking_lot::Mutex;
use shoal_model::primitives::id::BootId;
use shoal_model::{NodeId, SessionId, TaskId};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use tracing::debug;

/// The open sessions, and when each node was last heard from. They share one lock, so that a node
/// can't be declared down between sending its hello and that hello being reported.
pub(super) struct Live {
    pub(super) sessions: BTreeMap<NodeId, Session>,
    pub(super) liveness: Liveness,
    /// For each node, the last report that declares it down. It is kept at least until it is
    /// written.
    pub(super) down_reports: BTreeMap<NodeId, Receipt>,
}

pub(super) struct Session {
    pub(super) id: SessionId,
    /// The IP address that the node connects from.
    pub(super) ip: IpAddr,
    pub(super) boot: Option<BootId>,
    /// The number of the last liveness check (roll call) that the node has answered.
    pub(super) answered: u64,
    pub(super) outbox: Arc<Outbox>,
}

/// Makes the sessions send the stored state of `tasks`.
pub(super) fn resend_drained(live: &Mutex<Live>, tasks: &[(NodeId, TaskId)]) {
    let live = live.lock();
    let mut filled = BTreeMap::new();
    for (node_id, task_id) in tasks {
        debug!(%node_id, %task_id, "task has drained");
        if let Some(session) = live.sessions.get(node_id) {
            session.outbox.task_quietly(*task_id);
            filled.insert(*node_id, Arc::clone(&session.outbox));
        }
    }
    drop(live);
    filled.values().for_each(|outbox| outbox.wake());
}
