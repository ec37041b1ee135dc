//! Determines which nodes are responsible for broken network paths in the mesh.

use shoal_model::NodeId;
use shoal_store::{State, holds_node};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the fewest nodes that explain all broken paths between nodes that are up. `suspects`
/// lists, for each node, the peers that do not respond to its probes.
///
/// A probe does not show which end of a path is at fault, so the node with the most broken paths is
/// blamed. Ties go to the node that is already blamed, then to a worker, then to the node with
/// fewer tasks.
pub fn unreachable(
    state: &State,
    suspects: &BTreeMap<NodeId, BTreeSet<NodeId>>,
) -> BTreeSet<NodeId> {
    let paths = suspects.iter().flat_map(|(id, peers)| peers.iter().map(move |peer| [*id, *peer]));
    let paths = paths.filter(|ends| ends.iter().all(|id| state.ready_node(*id).is_some()));
    let mut paths = BTreeSet::from_iter(paths.map(|[one, other]| [one.min(other), one.max(other)]));
    let mut blamed = BTreeSet::new();
    loop {
        let mut counts: BTreeMap<NodeId, usize> = BTreeMap::new();
        paths.iter().flatten().for_each(|id| *counts.entry(*id).or_default() += 1);
        let nodes = counts.iter().filter_map(|(id, count)| Some((state.node(*id)?, count)));
        let worst = nodes.max_by_key(|(node, count)| {
            let tasks = state.tasks_by_node(node.id).filter(|task| holds_node(task)).count();
            (*count, node.is_unreachable, node.manager.is_none(), Reverse(tasks))
        });
        let Some((node, _)) = worst else { return blamed };
        blamed.insert(node.id);
        paths.retain(|ends| !ends.contains(&node.id));
    }
}
