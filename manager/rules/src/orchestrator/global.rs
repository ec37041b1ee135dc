//! Global services: one task on every node that fits.

use super::inputs::{Inputs, ReplicaKey};
use super::new_task::TaskFactory;
use super::places::{Occupancy, end, places};
use crate::Pass;
use crate::task::placement_admits;
use shoal_model::{Node, TaskState};

/// Settles the task of every node, and gives one to each node that fits and has none. Only a canary
/// is limited to `nodes_max` of them.
pub(super) fn plan(inputs: &Inputs<'_>, nodes_max: u64) -> Pass {
    let mut pass = Pass::default();
    let placement = &inputs.service.spec.task.placement;
    let places = places(inputs.service, inputs.tasks());
    let mut vacant = Vec::new();
    let mut room = usize::try_from(nodes_max).unwrap_or(usize::MAX);
    for (place, tasks) in &places {
        let node = match place {
            ReplicaKey::Node(id) => inputs.state.node(*id),
            ReplicaKey::Slot(_) => None,
        };
        if room == 0 || !node.is_some_and(|node| placement_admits(node, placement)) {
            // A job that is done here must not run again when the node fits again.
            let open =
                tasks.wanted().filter(|it| !(it.of_job && it.status.state == TaskState::Complete));
            let ends = open.map(|task| end(task, TaskState::Shutdown));
            pass.actions.extend(ends);
            continue;
        }
        match tasks.settle(inputs, &mut pass) {
            Occupancy::Vacant(not_before) => vacant.push((*place, not_before)),
            Occupancy::Gone => vacant.push((*place, None)),
            // A canary on a node that is down gets no requests, so another node may have one.
            Occupancy::Taken if node.is_some_and(|node| node.is_down()) => {}
            Occupancy::Taken | Occupancy::Leaving | Occupancy::Closing => room -= 1,
        }
    }
    let takes = |node: &Node| node.takes_tasks() && placement_admits(node, placement);
    let new = inputs
        .state
        .nodes()
        .map(|node| (ReplicaKey::Node(node.id), node))
        .filter(|(place, node)| !places.contains_key(place) && takes(node))
        .map(|(place, _)| (place, None));
    let factory = TaskFactory::new(inputs);
    let refill = vacant.into_iter().filter(|(place, _)| match place {
        ReplicaKey::Node(id) => inputs.state.node(*id).is_some_and(|node| takes(node)),
        ReplicaKey::Slot(_) => false,
    });
    for (place, not_before) in refill.chain(new).take(room) {
        pass.actions.extend(factory.create(place, not_before));
    }
    pass
}
