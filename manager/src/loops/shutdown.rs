//! Which tasks are replaced while their machine is still shutting down.

use crate::store::{State, holds_node};
use shoal_model::spec::{Mount, MountKind, OnPartition};
use shoal_model::{Node, Task};

/// Whether the replacement of `task` may start now, although the task may still be stopping on `node`.
///
/// A task that is fenced, does a job, or writes to files that could be on shared storage must have exited first. It is
/// replaced when its node reports that, or is down.
pub(super) fn is_released(node: &Node, task: &Task) -> bool {
    let has_data = |mount: &Mount| match &mount.kind {
        MountKind::Volume { name, options, .. } => !name.is_empty() || !options.is_empty(),
        MountKind::Bind { .. } => !mount.read_only,
        MountKind::Tmpfs { .. } => false,
    };
    node.is_shutting_down()
        && task.on_partition == OnPartition::Keep
        && !task.of_job
        && !task.spec.container.mounts.iter().any(has_data)
}

/// A node that is shutting down counts as down for the tasks that need not wait for that.
pub(super) fn is_on_down_node(state: &State, task: &Task) -> bool {
    let node = task.node_id.and_then(|id| state.node(id));
    holds_node(task) && node.is_some_and(|node| node.is_down() || is_released(node, task))
}
