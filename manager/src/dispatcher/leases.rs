//! Which nodes may still hold a lease, for callers that wait for them.

use super::live::Live;
use super::lock::lock;
use super::quorum::CONFIRMED_FOR;
use crate::netfeed::Leases;
use crate::store::State;
use shoal_model::{ClusterSpec, Node, NodeId, NodeState};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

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
        let lease = lease(state);
        let now = Instant::now();
        let live = lock(&self.live);
        let is_live = |node: &&Arc<Node>| {
            let silence = live.liveness.silence(node.id, now);
            if live.liveness.was_heard(node.id) {
                silence < lease
            } else {
                // The manager that led before may have renewed leases for a while.
                may_have_lease(node) && silence < lease + CONFIRMED_FOR
            }
        };
        state.nodes().filter(is_live).map(|node| node.id).collect()
    }
}

/// Returns how long after its last heartbeat a node is still waited for.
pub(super) fn lease(state: &State) -> Duration {
    let lease_ms = state
        .cluster()
        .map_or_else(|| ClusterSpec::default().lease_ms, |cluster| cluster.spec.lease_ms);
    Duration::from_millis(lease_ms)
}

fn may_have_lease(node: &Node) -> bool {
    match node.status.state {
        NodeState::Ready | NodeState::Unknown => node.description.is_some(),
        NodeState::Down | NodeState::Disconnected => false,
    }
}
