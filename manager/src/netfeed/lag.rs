//! Tracks which nodes lag behind in applying their network state, and which services are affected.
//! Does no I/O.

use super::records::{has_ingress, is_reachable};
use shoal_model::{Availability, NodeId, Service, Task, TaskState, Version};
use shoal_rules::ingress::runs_proxy;
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// A node that leaves one change unapplied for this long is stale.
const LAG_MAX: Duration = Duration::from_secs(5);

/// For each lagging node, a version that it has not applied, and since when. An entry outlives the
/// node's feed, because a state that can't be delivered terminates every new feed immediately.
#[derive(Default)]
pub(super) struct Lags(BTreeMap<NodeId, (Version, Instant)>);

impl Lags {
    /// Records the version that each node has applied, and returns the stale nodes. In a busy
    /// cluster, a node may be keeping up even though it never has the `newest` version.
    pub(super) fn observe(
        &mut self,
        applied: impl Iterator<Item = (NodeId, Version)>,
        newest: Version,
        now: Instant,
    ) -> BTreeSet<NodeId> {
        let earlier = std::mem::take(&mut self.0);
        for (node_id, version) in applied.filter(|(_, version)| *version < newest) {
            let lasting = earlier.get(&node_id).filter(|(awaited, _)| version < *awaited);
            self.0.insert(node_id, lasting.copied().unwrap_or((newest, now)));
        }
        let stale = self.0.iter().filter(|(_, (_, since))| now >= *since + LAG_MAX);
        stale.map(|(node_id, _)| *node_id).collect()
    }
}

/// The version that a node needs to reach the service. `None` if no task can be reached.
pub(super) fn needed_version(state: &State, service: &Service) -> Option<Version> {
    let tasks = state.tasks_by_service(service.id).filter(|task| runs(task) && is_reachable(task));
    Some(tasks.map(|task| task.meta.version).max()?.max(service.meta.version))
}

/// Whether the node runs the service, or may send it requests.
pub(super) fn concerns(state: &State, service: &Service, node_id: NodeId) -> bool {
    let Some(node) = state.node(node_id) else { return false };
    let is_own = |id| service.spec.task.networks.iter().any(|own| own.network_id == id);
    let is_peer = |task: &Task| {
        task.service_id == service.id || task.endpoints.iter().any(|end| is_own(end.network_id))
    };
    (has_ingress(service) && node.spec.availability != Availability::Drain)
        || (state.routes_of(service.id).next().is_some() && runs_proxy(state, node))
        || state.tasks_by_node(node_id).any(|task| runs(task) && is_peer(task))
}

fn runs(task: &Task) -> bool {
    task.desired == TaskState::Running && !task.status.state.is_terminal()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_always_a_little_behind_is_not_stale() {
        let (mut lags, start) = (Lags::default(), Instant::now());
        let [busy, stuck] = [1, 2].map(NodeId::from_bits);
        for second in 0..10 {
            let applied = [(busy, Version(second)), (stuck, Version(0))].into_iter();
            let now = start + Duration::from_secs(second);
            let stale = lags.observe(applied, Version(second + 2), now);
            assert_eq!(stale, BTreeSet::from_iter((second >= 5).then_some(stuck)));
        }
    }
}
