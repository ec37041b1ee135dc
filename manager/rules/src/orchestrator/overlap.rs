//! Whether a successor that should start first has enough free memory next to the old task.

use super::inputs::{Inputs, is_wanted};
use crate::task::capacity::{self, Compromise};
use shoal_model::store::command::StoreAction;
use shoal_model::{Task, TaskState};
use shoal_store::holds_node;
use std::time::Duration;

/// How long a successor waits for memory that other replacements on its node are about to free.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// How often a waiting successor checks for free memory. Polling is needed because changes to other
/// services' tasks don't trigger a pass for this service.
pub(super) const LOOK_PERIOD: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Overlap {
    Fits,
    /// Memory is about to be freed, and the old task serves meanwhile.
    Later,
    Lacks(Compromise),
}

/// Decides whether the prepared task `new` can run beside the old one. Successors on a node get
/// their memory in a fixed order, so two decisions in one pass never count on the same memory.
pub(super) fn of(inputs: &Inputs<'_>, new: &Task) -> Overlap {
    let Inputs { state, service, now, .. } = *inputs;
    let Some(node_id) = new.node_id else { return Overlap::Fits };
    let turn = |task: &Task| (task.meta.created_at, task.id);
    let is_ahead = |task: &Task| task.desired != TaskState::Ready || turn(task) < turn(new);
    let spare = capacity::spare_among(state, node_id, is_ahead);
    let lack = spare.map_or(0, |spare| capacity::need(state, service.id).saturating_sub(spare));
    if lack <= 0 {
        return Overlap::Fits;
    }
    let is_leaving = |old: &Task| {
        let replaces = |other: &Task| {
            is_wanted(other) && holds_node(other) && turn(other) > turn(old) && is_ahead(other)
        };
        holds_node(old) && (!is_wanted(old) || state.tasks_beside(old).any(replaces))
    };
    let leaving = state.tasks_by_node(node_id).filter(|task| is_leaving(task));
    let coming =
        leaving.map(|task| capacity::need(state, task.service_id)).fold(0, i64::saturating_add);
    // The wait must not make the update miss its deadline.
    let deadline_ms = service.spec.update_deadline_ms.filter(|ms| *ms > 0);
    let wait = deadline_ms.map_or(WAIT_MAX, |ms| WAIT_MAX.min(Duration::from_millis(ms / 2)));
    if coming >= lack && now.age(new.meta.updated_at) < wait {
        Overlap::Later
    } else if capacity::node_of_replaced(state, new) != Some(node_id) {
        Overlap::Lacks(Compromise::Starts)
    } else if capacity::may_stop_first(service) {
        Overlap::Lacks(Compromise::StopsFirst)
    } else {
        Overlap::Lacks(Compromise::StartsFirst)
    }
}

/// Records a note for the user the first time that an update has to compromise for lack of memory.
pub(super) fn note(inputs: &Inputs<'_>, new: &Task, overlap: Overlap) -> Option<StoreAction> {
    let Inputs { state, service, now, .. } = *inputs;
    let Overlap::Lacks(compromise) = overlap else { return None };
    if capacity::note_since(service, service.update_status.as_ref()?.started_at).is_some() {
        return None;
    }
    Some(capacity::note(state, service, new.node_id?, compromise, now.wall))
}
