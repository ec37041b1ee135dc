//! Distinguishes a proxy that can't reach its tasks from an application that fails. Only the former
//! is a reason to send clients elsewhere.

use crate::ingress::ports::IngressFindings;
use shoal_model::route::proxy::Outage;
use shoal_model::{NodeId, TaskState};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};

/// For each node, the peers that do not answer its probes through the mesh.
pub(crate) type Suspects = BTreeMap<NodeId, BTreeSet<NodeId>>;

/// Whether a broken path of the mesh explains the outage that the proxy of this node reports.
pub fn lacks_path(state: &State, suspects: &Suspects, node_id: NodeId, outage: &Outage) -> bool {
    let is_suspect =
        |from: NodeId, to: NodeId| suspects.get(&from).is_some_and(|peers| peers.contains(&to));
    let tasks = state.tasks_by_service(outage.service_id);
    let running = tasks.filter(|task| task.status.state == TaskState::Running);
    let mut homes =
        running.filter_map(|task| task.node_id).filter(|id| state.ready_node(*id).is_some());
    !outage.is_refused && homes.any(|home| is_suspect(node_id, home) || is_suspect(home, node_id))
}

/// Whether the node has no path to the tasks of a route that one of the nodes in `serving` can
/// still serve.
pub fn is_cut_off(
    state: &State,
    standings: &IngressFindings,
    suspects: &Suspects,
    serving: &BTreeSet<NodeId>,
    node_id: NodeId,
) -> bool {
    let is_answered_elsewhere = |outage: &Outage| {
        let is_same =
            |other: &Outage| (other.service_id, other.port) == (outage.service_id, outage.port);
        let mut others = serving.iter().filter_map(|id| standings.get(id));
        others.any(|standing| !standing.outages.iter().any(is_same))
    };
    let mut outages = standings.get(&node_id).into_iter().flat_map(|standing| &standing.outages);
    outages
        .any(|outage| lacks_path(state, suspects, node_id, outage) && is_answered_elsewhere(outage))
}
