//! Jobs: each slot runs until one task has completed. A run is a `spec_version`, and the next run
//! stops it at once.
//!
//! The completed task stays wanted and keeps its place taken, so neither a new leader nor a short
//! history repeats it.

use super::desired::remove;
use super::inputs::Inputs;
use shoal_model::store::command::StoreAction;

/// Removes the tasks of earlier runs. Their places stay blocked until they have stopped.
pub(super) fn end_earlier_runs(inputs: &Inputs<'_>) -> Vec<StoreAction> {
    let tasks = inputs.state.tasks_by_service(inputs.service.id);
    tasks
        .filter(|task| task.spec_version < inputs.service.spec_version)
        .filter_map(|task| remove(task))
        .collect()
}
