//! Chooses the slots in which a planned replacement may proceed, within the update parallelism.
//!
//! Replacements caused by a drain, a label change or a move share that parallelism with a running
//! update. The update's delay does not apply to them, and a paused update does not block them.

use super::budget;
use super::desired::{start, stop, stop_unless_changed};
use super::inputs::{Inputs, is_serving};
use super::reason::Reason;
use super::slot::{Gap, Slot, is_unproven_trial};
use super::version::is_updating;
use crate::Pass;
use crate::task::in_rotation;
use shoal_model::spec::UpdateOrder;
use shoal_model::{Task, TaskState};

/// Returns how many slots may be replaced at the same time.
pub(super) fn parallelism(inputs: &Inputs<'_>) -> usize {
    match inputs.service.rollout().parallelism {
        0 => usize::MAX,
        count => usize::try_from(count).unwrap_or(usize::MAX),
    }
}

/// A task that is due for a planned replacement, and its successor.
struct Replacement<'a, 's> {
    slot: &'s Slot<'a>,
    old: &'a Task,
    new: &'a Task,
    starts_first: bool,
}

/// Lets the replacement proceed in slots whose successors are prepared. The slots must already be
/// settled.
pub(super) fn plan<'a: 's, 's>(
    inputs: &Inputs<'a>,
    slots: impl Iterator<Item = &'s Slot<'a>> + Clone,
    pass: &mut Pass,
) {
    let (started, waiting): (Vec<_>, Vec<_>) = (slots.clone())
        .filter_map(|slot| replacement(inputs, slot))
        .partition(|it| it.new.desired == TaskState::Running);
    let prepared =
        Vec::from_iter(waiting.iter().filter(|it| it.new.status.state == TaskState::Ready));
    if prepared.is_empty() {
        return;
    }
    let proofs = inputs.proofs();
    let is_empty = |slot: &Slot<'_>| {
        slot.gap(proofs).is_some_and(|gap| gap == Gap::Move || is_updating(inputs.service))
    };
    let serves = |slot: &Slot<'_>| {
        let is_proven = |task| proofs.has_passed(task) || proofs.has_served(task);
        slot.live().any(|task| in_rotation(inputs.state, task) && is_proven(task))
    };
    let (mut empty, mut serving, mut starting) = (0, 0, 0);
    for slot in slots {
        slot.live().for_each(|task| proofs.watch(task, pass));
        empty += usize::from(is_empty(slot));
        serving += usize::from(serves(slot));
        starting += usize::from(!serves(slot) && slot.is_starting(inputs));
    }
    let mut in_flight = started.len();
    for it in prepared {
        if (!it.starts_first || !is_serving(it.old)) && budget::holds(inputs, it.old, pass) {
            // Wait, because another member of the task's replica group is unavailable.
        } else if !is_serving(it.old) || (!it.starts_first && is_empty(it.slot)) {
            // The old task or its slot is not serving anyway, so stopping the task causes no
            // further downtime.
            pass.actions.push(stop_unless_changed(it.old));
        } else if it.starts_first && in_flight < parallelism(inputs) {
            in_flight += 1;
            pass.actions.push(start(it.new));
        } else if !it.starts_first && is_unproven_trial(it.old) {
            // Wait until the task has proved healthy. Until then, the gap in its slot would be
            // attributed to the update, and such a gap blocks nothing while the update is paused.
        } else if !it.starts_first && in_flight + empty < parallelism(inputs) {
            // The last serving slot waits while another slot is starting, for example after a
            // failover.
            let is_last = serves(it.slot) && serving == 1 && starting > 0;
            if (!is_last || parallelism(inputs) == usize::MAX) && !it.slot.is_blocked(inputs, pass)
            {
                in_flight += 1;
                serving -= usize::from(serves(it.slot));
                pass.actions.push(stop(inputs, it.old));
            }
        }
    }
}

fn replacement<'a, 's>(inputs: &Inputs<'a>, slot: &'s Slot<'a>) -> Option<Replacement<'a, 's>> {
    slot.live().nth(1)?;
    let planned = |task| Some((task, Reason::of(inputs, task).filter(|it| it.is_planned())?));
    let (old, reason) = slot.live().find_map(planned)?;
    let staying = slot.live().filter(|task| Reason::of(inputs, task).is_none());
    let new = staying.min_by_key(|task| inputs.generation(task) != inputs.generation(old))?;
    // A rebalance should cause no downtime, so it starts the new task first, unless the user has
    // explicitly chosen stop-first.
    let may_overlap = reason == Reason::Rebalance
        && inputs.service.update_config().stated_order() != Some(UpdateOrder::StopFirst);
    let starts_first = may_overlap || slot.starts_first(inputs.service);
    Some(Replacement { slot, old, new, starts_first })
}
