//! Which nodes may still hold a lease, for callers that wait for them.

use super::live::Live;
use crate::consensus::Consensus;
use crate::netfeed::Leases;
use crate::store::State;
use parking_lot::Mutex;
use shoal_model::{Node, NodeId, NodeState};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Heartbeats are answered for this long after a majority of the managers was last heard: less than
/// [`shoal_model::fence::MARGIN`].
pub(super) const CONFIRMED_FOR: Duration = Duration::from_millis(700);

/// Whether this manager may renew leases now.
///
/// A leader that was cut off from the others does not know at once that there is a new one. If it went on answering
/// heartbeats, the nodes on its side would keep `stop` tasks running that the new leader replaces. The new leader
/// starts after the majority's last answer and waits for the fence timeout and its margin; leases that the old one
/// renewed until [`CONFIRMED_FOR`] after that answer have ended by then.
pub(super) fn may_renew(consensus: &dyn Consensus) -> bool {
    consensus.majority_silence().is_some_and(|silence| silence < CONFIRMED_FOR)
}

/// The dispatcher's record of contact with nodes.
pub(super) struct LeaseBook {
    live: Arc<Mutex<Live>>,
}

impl LeaseBook {
    pub(super) fn new(live: Arc<Mutex<Live>>) -> Self {
        Self { live }
    }
}

impl Leases for LeaseBook {
    /// A lease ends at most one lease length after the last contact with the node. A new leader has had no contact yet,
    /// so it treats every node as alive for as long as its predecessor's leases may last, except those already given
    /// up.
    fn live(&self, state: &State) -> BTreeSet<NodeId> {
        let lease = state.heartbeats().lease;
        let now = Instant::now();
        let live = self.live.lock();
        let is_live = |node: &&Arc<Node>| {
            let silence = live.liveness.silence(node.id, now);
            if live.liveness.is_in_contact(node.id) {
                silence < lease
            } else {
                // The manager that led before may have renewed leases for a while.
                may_have_lease(node) && silence < lease + CONFIRMED_FOR
            }
        };
        state.nodes().filter(is_live).map(|node| node.id).collect()
    }
}

fn may_have_lease(node: &Node) -> bool {
    match node.status.state {
        NodeState::Ready | NodeState::Unknown => node.description.is_some(),
        NodeState::Down | NodeState::Disconnected => false,
    }
}
