//! Tracks how long nodes have been down, by a monotonic clock.

use shoal_model::NodeId;
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// When a loop first saw each down node as down. A new leader starts counting from zero.
#[derive(Debug, Clone, Default)]
pub(super) struct Silence(BTreeMap<NodeId, Duration>);

impl Silence {
    /// Returns how long each down node has been down. `now` is the time by the loop's own clock.
    pub(super) fn watch(&mut self, state: &State, now: Duration) -> BTreeMap<NodeId, Duration> {
        let down: BTreeSet<NodeId> = state.nodes_down().collect();
        self.0.retain(|id, _| down.contains(id));
        for id in down {
            self.0.entry(id).or_insert(now);
        }
        self.0.iter().map(|(id, since)| (*id, now.saturating_sub(*since))).collect()
    }

    /// Like [`Self::watch`] for a single node. The count continues after the node is removed.
    pub(super) fn of(&mut self, node_id: NodeId, now: Duration) -> Duration {
        now.saturating_sub(*self.0.entry(node_id).or_insert(now))
    }

    /// Ends the count that [`Self::of`] has begun.
    pub(super) fn forget(&mut self, node_id: NodeId) {
        self.0.remove(&node_id);
    }
}
