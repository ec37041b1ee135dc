//! Whether a task has data on its node, which a replacement would lack or write a second time.

use crate::data::uploaded_mounts::placement;
use shoal_model::Task;
use shoal_model::spec::{Mount, MountKind, OnPartition};
use shoal_store::State;

/// Whether the task may have data on its node: a named or an anonymous volume, a path of the host
/// that it writes, or an uploaded bind mount that it writes.
pub fn may_have_data(state: &State, task: &Task) -> bool {
    let (spec, status) = (&task.spec, &task.status);
    let is_volume = |mount: &Mount| matches!(mount.kind, MountKind::Volume { .. });
    spec.container.mounts.iter().any(is_volume)
        || spec.writes_data()
        || spec.linking_paths().next().is_some()
        || !status.anonymous_volumes.is_empty()
        || status.container.as_ref().is_some_and(|container| container.has_volumes)
        || task.node_id.is_some_and(|id| placement::has_written_copy(state, spec, id))
}

/// Whether the task can't be killed, and nothing has to wait for it to exit.
pub fn is_abandoned(state: &State, task: &Task) -> bool {
    task.status.is_unkillable
        && task.on_partition == OnPartition::Keep
        && !may_have_data(state, task)
}
