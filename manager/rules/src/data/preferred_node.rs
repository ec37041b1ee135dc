//! Finds the node that a new task prefers because it has files that the task would lack elsewhere:
//! its slot's anonymous volumes, or a modified uploaded bind mount. A task never waits for that
//! node.

use crate::data::colocation::tie_of;
use crate::data::uploaded_mounts::placement;
use crate::data::volumes::anonymous;
use crate::task::placement_admits;
use shoal_model::{NodeId, Task, TaskState};
use shoal_store::{State, check_fit, holds_node};

/// Returns the task's preferred node. Also returns `None` if that node has already failed to start
/// this version.
pub fn of(state: &State, task: &Task) -> Option<NodeId> {
    let home = anonymous::home(state, task).or_else(|| placement::home(state, task))?;
    let has_failed_there = state.tasks_beside(task).any(|other| {
        (other.node_id, other.spec_version) == (Some(home), task.spec_version)
            && matches!(other.status.state, TaskState::Failed | TaskState::Rejected)
            && other.status.container.is_none()
    });
    (!has_failed_there).then_some(home)
}

/// Returns the task's preferred node if only the old task blocks it there, for example by using a
/// host port. The update then stops the old task first.
pub fn cramped(state: &State, task: &Task) -> Option<NodeId> {
    let node = state.node(of(state, task)?)?;
    let old = state.tasks_beside(task).find(|it| holds_node(it) && it.node_id == Some(node.id))?;
    // Unmodified files are not worth causing downtime in a start-first update.
    let is_worth_it =
        has_data(state, task, node.id) || !state.service(task.service_id)?.starts_first();
    let is_cramped = is_worth_it
        && placement_admits(node, &task.spec.placement)
        && check_fit(state, task, node.id, None).is_err()
        && check_fit(state, task, node.id, Some(old)).is_ok()
        && tie_of(state, task).is_none_or(|tie| tie.nodes.contains(&node.id));
    is_cramped.then_some(node.id)
}

/// Whether the task would lack anything other than unmodified files on another node.
pub fn has_data(state: &State, task: &Task, home: NodeId) -> bool {
    anonymous::home(state, task).is_some() || placement::has_written_copy(state, &task.spec, home)
}
