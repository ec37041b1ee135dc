//! Ending a one-off task.

use crate::Failure;
use shoal_model::TaskId;
use shoal_model::access::Access;
use shoal_model::store::command::StoreAction;
use shoal_store::State;

/// Ends a one-off task. A task that the caller can't see counts as already ended.
pub fn one_off_removal(
    state: &State,
    id: TaskId,
    access: &Access,
) -> Result<Vec<StoreAction>, Failure> {
    match state.task(id).filter(|task| access.sees(task.stack())) {
        Some(task) if task.one_off.is_none() => Err(Failure::not_found("one-off task", id)),
        task => Ok(Vec::from_iter(task.and_then(|task| crate::orchestrator::remove(task)))),
    }
}
