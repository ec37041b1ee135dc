//! Replicated services: as many taken slots as replicas.

use super::inputs::{Inputs, ReplicaKey};
use super::new_task::TaskFactory;
use super::places::{Occupancy, PlaceTasks, end, places};
use crate::Pass;
use crate::task::in_rotation;
use shoal_model::{NodeId, Task, TaskState, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// Examines the tasks of every slot, then removes slots or fills them.
pub(super) fn plan(inputs: &Inputs<'_>, replicas: u64) -> Pass {
    let mut pass = Pass::default();
    let places = places(inputs.service, inputs.tasks());
    let mut taken: BTreeMap<u64, &PlaceTasks<'_>> = BTreeMap::new();
    let mut holes = VacantSlots::default();
    for (place, tasks) in &places {
        let slot = place.slot();
        match tasks.settle(inputs, &mut pass) {
            Occupancy::Taken => {
                taken.insert(slot, tasks);
            }
            Occupancy::Vacant(not_before) => {
                holes.vacant.insert(slot, Start::At(not_before));
            }
            Occupancy::Leaving => {
                holes.vacant.insert(slot, Start::Blocked);
            }
            Occupancy::Closing => {
                holes.closing.insert(slot);
            }
            Occupancy::Gone => {}
        }
    }
    let count = taken.len() as u64;
    if count > replicas {
        shrink(inputs, &taken, count - replicas, &mut pass);
    } else {
        let room = inputs.service.spec.job.map_or(u64::MAX, |job| {
            let active = taken.values().filter(|place| place.best().is_some()).count();
            job.max_concurrent.saturating_sub((active + holes.closing.len()) as u64)
        });
        fill(inputs, &taken, holes, room.min(replicas - count), &mut pass);
    }
    pass
}

/// Takes `surplus` slots away: first those that are not serving, then from the nodes with most of
/// them, then the highest.
fn shrink(
    inputs: &Inputs<'_>,
    taken: &BTreeMap<u64, &PlaceTasks<'_>>,
    surplus: u64,
    pass: &mut Pass,
) {
    let mut per_node: BTreeMap<Option<NodeId>, u64> = BTreeMap::new();
    let mut candidates: Vec<(bool, u64, u64)> = Vec::with_capacity(taken.len());
    for (&slot, place) in taken {
        let best = place.best();
        let node = per_node.entry(best.and_then(|task| task.node_id)).or_default();
        *node += 1;
        candidates.push((best.is_some_and(|task| in_rotation(inputs.state, task)), *node, slot));
    }
    candidates.sort_by_key(|&(serving, nth, slot)| (serving, std::cmp::Reverse((nth, slot))));
    let surplus = usize::try_from(surplus).unwrap_or(usize::MAX);
    for (_, _, slot) in candidates.into_iter().take(surplus) {
        let tasks = taken.get(&slot).map_or(&[][..], |place| &place.tasks);
        let unmarked = |task: &&&std::sync::Arc<Task>| task.desired < TaskState::Remove;
        let ends = tasks.iter().filter(unmarked);
        pass.actions.extend(ends.map(|task| end(task, TaskState::Remove)));
    }
}

/// Whether a slot can have a new task.
#[derive(Debug, Clone, Copy)]
enum Start {
    /// Yes, but the task does not start before the given time.
    At(Option<Timestamp>),
    /// No, because its last task is still stopping.
    Blocked,
}

/// Slots without a task.
#[derive(Debug, Default)]
struct VacantSlots {
    /// The slots that lost their task and need a new one.
    vacant: BTreeMap<u64, Start>,
    /// The slots that were scaled away, in which a task may still be running.
    closing: BTreeSet<u64>,
}

/// Fills `missing` slots: those that lost their task first, for their volumes; then the lowest free
/// numbers.
fn fill(
    inputs: &Inputs<'_>,
    taken: &BTreeMap<u64, &PlaceTasks<'_>>,
    holes: VacantSlots,
    missing: u64,
    pass: &mut Pass,
) {
    if missing == 0 {
        return;
    }
    let factory = TaskFactory::new(inputs);
    let VacantSlots { vacant, closing } = holes;
    let known: BTreeSet<u64> = taken.keys().chain(vacant.keys()).copied().collect();
    let free = (1..).filter(|slot| !known.contains(slot)).map(|slot| {
        let blocked = closing.contains(&slot);
        (slot, if blocked { Start::Blocked } else { Start::At(None) })
    });
    let missing = usize::try_from(missing).unwrap_or(usize::MAX);
    for (slot, start) in vacant.into_iter().chain(free).take(missing) {
        // A slot whose old task still stops is waited for; no other slot takes its place.
        if let Start::At(not_before) = start {
            pass.actions.extend(factory.create(ReplicaKey::Slot(slot), not_before));
        }
    }
}
