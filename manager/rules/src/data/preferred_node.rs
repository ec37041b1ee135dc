//! The node that a new task prefers, because files that it would miss elsewhere are there: the
//! anonymous volumes of its slot, or a modified uploaded bind mount. A task never waits for that
//! node.

use crate::data::colocation::tie_of;
use crate::data::uploaded_mounts::placement;
use crate::data::volumes::anonymous;
use crate::task::placement_admits;
use shoal_model::{NodeId, Task, TaskState};
use shoal_store::{State, check_fit, holds_node};

/// The task's home. `None` also if that node has already failed to start this version.
pub fn of(state: &State, task: &Task) -> Option<NodeId> {
    let home = anonymous::home(state, task).or_else(|| placement::home(state, task))?;
    let has_failed_there = state.tasks_beside(task).any(|other| {
        (other.node_id, other.spec_version) == (Some(home), task.spec_version)
            && matches!(other.status.state, TaskState::Failed | TaskState::Rejected)
            && other.status.container.is_none()
    });
    (!has_failed_there).then_some(home)
}

/// The task's home, if only the old task is in its way there, as with a port of the host. The
/// update then stops that one first.
pub fn cramped(state: &State, task: &Task) -> Option<NodeId> {
    let node = state.node(of(state, task)?)?;
    let old = state.tasks_beside(task).find(|it| holds_node(it) && it.node_id == Some(node.id))?;
    // Files that nobody has written to are not worth the gap in a release that starts first.
    let is_worth_it =
        has_data(state, task, node.id) || !state.service(task.service_id)?.starts_first();
    let is_cramped = is_worth_it
        && placement_admits(node, &task.spec.placement)
        && check_fit(state, task, node.id, None).is_err()
        && check_fit(state, task, node.id, Some(old)).is_ok()
        && tie_of(state, task).is_none_or(|tie| tie.nodes.contains(&node.id));
    is_cramped.then_some(node.id)
}

/// Whether the task would miss more on another node than files that nobody has written to.
pub fn has_data(state: &State, task: &Task, home: NodeId) -> bool {
    anonymous::home(state, task).is_some() || placement::has_written_copy(state, &task.spec, home)
}
