//! Jobs: each slot runs until one task has completed. Each `spec_version` is one run, and a new run
//! stops the previous one immediately.
//!
//! A completed task stays wanted and keeps occupying its slot, so neither a leader change nor a
//! short task history makes it run again.

use super::desired::remove;
use super::inputs::Inputs;
use shoal_model::store::command::StoreAction;

/// Removes the tasks of earlier runs. Their slots stay blocked until those tasks have stopped.
pub(super) fn end_earlier_runs(inputs: &Inputs<'_>) -> Vec<StoreAction> {
    let tasks = inputs.state.tasks_by_service(inputs.service.id);
    tasks
        .filter(|task| task.spec_version < inputs.service.spec_version)
        .filter_map(|task| remove(task))
        .collect()
}
