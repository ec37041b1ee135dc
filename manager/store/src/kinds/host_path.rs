//! The host paths that tasks bind-mount. The entry that assigns a task also records which node has
//! the task's data.

use crate::rules::Rules;
use crate::state::State;
use crate::table::{Indexed, Name};
use crate::transaction::Transaction;
use shoal_model::storage::host_path::HostPath;
use shoal_model::{NodeId, Task, TaskSpec};
use shoal_scheduler::PathLimit;
use std::sync::Arc;

impl Indexed for HostPath {
    fn unique_name(&self) -> Option<Name<'_>> {
        Some(Name::in_cluster(&self.path))
    }
}

impl Rules for HostPath {}

impl State {
    /// Returns the record of a host path.
    pub fn host_path_at(&self, path: &str) -> Option<&Arc<HostPath>> {
        self.host_paths().find(|record| record.is_at(path))
    }

    /// The placement restrictions that the bind mounts of `spec` impose on this slot of a service.
    pub fn path_limits<'a>(&self, spec: &'a TaskSpec, slot: (&str, u64)) -> Vec<PathLimit<'a>> {
        if spec.host_binds().next().is_none() {
            return Vec::new();
        }
        let records: Vec<_> = self.host_paths().cloned().collect();
        PathLimit::all(&records, spec, slot, &|id| self.node(id).map(|node| &**node))
    }
}

impl Transaction<'_> {
    /// Records that the node has the data of the host paths that the task bind-mounts, for those
    /// paths that have a record. No path has a record below feature level 10, so managers of all
    /// versions get the same result.
    pub(crate) fn hold_paths(&mut self, task: &Task, node_id: NodeId) {
        for bind in task.spec.host_binds() {
            let Some(record) = self.state.host_path_at(bind.source) else { continue };
            let id = record.id;
            let holder = record.new_holder(bind, (&task.service_name, task.slot), node_id);
            self.change(id, |record: &mut HostPath| record.holders.extend(holder));
        }
    }
}
