//! Jobs: each place runs until one task has completed. A run is a `spec_version`, and the next run ends it at once.
//!
//! The completed task stays wanted and keeps its place taken, so neither a new leader nor a short history repeats it.

use super::places::end;
use super::scene::Scene;
use shoal_model::TaskState;
use shoal_model::command::StoreAction;

/// Removes the tasks of earlier runs. Their places stay blocked until they have stopped.
pub(super) fn end_earlier_runs(scene: &Scene<'_>) -> Vec<StoreAction> {
    let tasks = scene.state.tasks_by_service(scene.service.id);
    tasks
        .filter(|task| task.spec_version < scene.service.spec_version)
        .filter(|task| task.desired < TaskState::Remove)
        .map(|task| end(task, TaskState::Remove))
        .collect()
}
