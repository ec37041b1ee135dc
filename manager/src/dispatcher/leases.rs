//! When a lease may be renewed, and which nodes may still hold one, for callers that wait for them.

use super::live::Live;
use super::liveness::Liveness;
use crate::netfeed::Leases;
use parking_lot::Mutex;
use shoal_model::{Node, NodeId, NodeState};
use shoal_store::State;
use shoal_store::consensus::Consensus;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A heartbeat is acknowledged only if it arrived at most this long after a majority of managers
/// was last heard from. This is less than [`shoal_model::primitives::fencing::MARGIN`].
pub(super) const CONFIRMED_FOR: Duration = Duration::from_millis(700);

/// How often a session with waiting heartbeats checks whether the majority has been heard from
/// again.
const CONFIRMATION_PERIOD: Duration = Duration::from_millis(25);

/// The maximum number of unanswered heartbeats per session. A node abandons its session before it
/// sends more.
const UNANSWERED_MAX: usize = 16;

/// Decides whether the heartbeats of one session renew its node's lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SessionLease {
    /// The node counted as down at its last heartbeat, or else at its hello.
    was_down: bool,
}

/// The answer to a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    Granted,
    /// The lease is granted once the node has been sent all of its assignments.
    AfterAssignments,
    Refused,
}

impl SessionLease {
    /// Begins a session. `is_going_down`: the decision that the node is down is being stored.
    pub fn new(state: &State, node_id: NodeId, is_going_down: bool) -> Self {
        Self { was_down: is_refused(state, node_id, is_going_down) }
    }

    /// Decides whether a heartbeat renews the lease. While the store shows the node as down, the
    /// orchestrator may replace its fenced tasks at any moment. The node must learn of every such
    /// decision before a new lease lets it restart those tasks.
    pub fn heartbeat(&mut self, state: &State, node_id: NodeId, is_going_down: bool) -> Renewal {
        let is_down = is_refused(state, node_id, is_going_down);
        match (std::mem::replace(&mut self.was_down, is_down), is_down) {
            (_, true) => Renewal::Refused,
            (true, false) => Renewal::AfterAssignments,
            (false, false) => Renewal::Granted,
        }
    }
}

/// Whether the node gets no lease, because it is down or was removed.
pub(super) fn is_refused(state: &State, node_id: NodeId, is_going_down: bool) -> bool {
    is_going_down || state.node(node_id).is_none_or(|node| node.is_down())
}

/// The unanswered heartbeats of one session, oldest first, each with its number and arrival time.
///
/// A partitioned leader does not know immediately that there is a new leader. If it kept answering
/// heartbeats, the nodes on its side would keep running `stop` tasks that the new leader replaces.
/// The new leader starts after the majority's last response to the old one, and waits for the fence
/// timeout plus its margin. By then, all leases that began up to [`CONFIRMED_FOR`] after that
/// response have expired.
///
/// A lease begins when the node sends its heartbeat, so it doesn't matter when the response is
/// sent. A heartbeat can therefore wait for managers that are far away, or whose links are
/// congested.
#[derive(Default)]
pub(super) struct Unanswered(VecDeque<(u64, Instant)>);

impl Unanswered {
    /// A single heartbeat that has just arrived.
    pub(super) fn one() -> Self {
        Self(VecDeque::from([(0, Instant::now())]))
    }

    pub(super) fn push(&mut self, sequence: u64) {
        if self.0.len() == UNANSWERED_MAX {
            self.0.pop_front();
        }
        self.0.push_back((sequence, Instant::now()));
    }

    /// Removes the heartbeats that may be answered, and returns the newest. The response to that
    /// one covers all of them.
    pub(super) fn take_confirmed(&mut self, consensus: &dyn Consensus) -> Option<u64> {
        let count = self.count_confirmed(consensus);
        self.0.drain(..count).next_back().map(|(sequence, _)| sequence)
    }

    /// Waits until a heartbeat may be answered.
    pub(super) async fn confirmed(&self, consensus: &dyn Consensus) {
        if self.0.is_empty() {
            return std::future::pending().await;
        }
        while self.count_confirmed(consensus) == 0 {
            tokio::time::sleep(CONFIRMATION_PERIOD).await;
        }
    }

    fn count_confirmed(&self, consensus: &dyn Consensus) -> usize {
        // The clock is read first. A pause between these two lines then makes the majority's answer
        // seem older, not newer.
        let now = Instant::now();
        let Some(silence) = consensus.majority_silence() else { return 0 };
        self.0.partition_point(|(_, arrival)| silence < now - *arrival + CONFIRMED_FOR)
    }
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
    fn live(&self, state: &State) -> BTreeSet<NodeId> {
        let now = Instant::now();
        let live = self.live.lock();
        let leased = state.nodes().filter(|node| holds_lease(state, &live.liveness, node, now));
        leased.map(|node| node.id).collect()
    }
}

/// Whether the node may still be routing connections by its last network state.
///
/// A lease ends at most one lease length after the last contact with the node. A new leader has had
/// no contact yet, so it treats every node as alive for as long as its predecessor's leases may
/// last, except those already given up.
pub fn holds_lease(state: &State, liveness: &Liveness, node: &Node, now: Instant) -> bool {
    let (lease, silence) = (state.heartbeats().lease, liveness.silence(node.id, now));
    // This includes a node that has announced its shutdown, because it still forwards connections
    // until its networks are removed.
    if liveness.knows(node.id) {
        silence < lease
    } else {
        // Add `CONFIRMED_FOR`, because the previous leader may have kept renewing leases for that
        // long.
        may_have_lease(node) && silence < lease + CONFIRMED_FOR
    }
}

fn may_have_lease(node: &Node) -> bool {
    match node.status.state {
        NodeState::Ready | NodeState::Unknown => node.description.is_some(),
        NodeState::Down | NodeState::Disconnected => false,
    }
}
