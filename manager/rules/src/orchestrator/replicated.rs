//! Replicated services: keeps one occupied slot for each replica.

use super::desired::remove;
use super::inputs::{Inputs, ReplicaKey};
use super::new_task::TaskFactory;
use super::planner::{Occupancy, settle};
use super::slot::{Slot, Vacancy, slots};
use super::turns;
use super::version::keeps_versions;
use crate::Pass;
use crate::task::in_rotation;
use shoal_model::spec::replica_group::{DETECTED_MEMBERS_MIN, Membership};
use shoal_model::task::proof::Proof;
use shoal_model::{NodeId, Task};
use std::collections::{BTreeMap, BTreeSet};

/// Examines the tasks of every slot, then removes slots or fills them.
pub(super) fn plan(inputs: &Inputs<'_>, replicas: u64) -> Pass {
    let mut pass = Pass::default();
    let places = slots(inputs.service, inputs.tasks());
    let mut taken: BTreeMap<u64, &Slot<'_>> = BTreeMap::new();
    let mut holes = VacantSlots::default();
    for (place, tasks) in &places {
        let slot = place.slot();
        match settle(inputs, tasks, &mut pass) {
            Occupancy::Taken => {
                taken.insert(slot, tasks);
            }
            Occupancy::Vacant(vacancy) => {
                holes.vacant.insert(slot, Start::With(vacancy));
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
    let highest = highest_slots(inputs, &taken, &holes, replicas);
    if !highest.is_empty() {
        let tasks = places.values().filter(|slot| highest.contains(&slot.key.slot()));
        pass.actions.extend(tasks.flat_map(Slot::all).filter_map(remove));
    } else if count > replicas {
        shrink(inputs, &taken, count - replicas, &mut pass);
    } else {
        let capacity = inputs.service.spec.job.map_or(u64::MAX, |job| {
            let active = taken.values().filter(|place| place.best().is_some()).count();
            job.max_concurrent.saturating_sub((active + holes.closing.len()) as u64)
        });
        fill(inputs, &taken, holes, capacity.min(replicas - count), &mut pass);
    }
    if pass.actions.is_empty() {
        turns::plan(inputs, places.values(), &mut pass);
    }
    pass
}

/// Returns the surplus slots of a replica group. Members identify each other by slot number, so the
/// highest slots are removed, even if a lower one is not serving.
fn highest_slots(
    inputs: &Inputs<'_>,
    taken: &BTreeMap<u64, &Slot<'_>>,
    holes: &VacantSlots<'_>,
    replicas: u64,
) -> BTreeSet<u64> {
    let Inputs { state, service, .. } = *inputs;
    let blocked = holes.vacant.iter().filter(|(_, start)| matches!(start, Start::Blocked));
    let all = BTreeSet::from_iter(taken.keys().chain(blocked.map(|(slot, _)| slot)).copied());
    let surplus = all.iter().skip(usize::try_from(replicas).unwrap_or(usize::MAX));
    let surplus = BTreeSet::from_iter(surplus.copied());
    // Also count the surplus slots, because the scale-down may leave fewer replicas than are needed
    // to detect a replica group.
    let was_group = || {
        all.len() >= DETECTED_MEMBERS_MIN
            && service.spec.replica_group == Membership::Auto
            && service.spec.job.is_none()
            && state.has_volume_per_replica(service)
    };
    if !surplus.is_empty() && (inputs.members.is_some() || was_group()) {
        surplus
    } else {
        BTreeSet::new()
    }
}

/// Removes `surplus` slots, in this order of preference: slots that are not serving, slots in which
/// a start-first update is still trying the new version, slots on the nodes that have the most, and
/// the highest numbers.
fn shrink(inputs: &Inputs<'_>, taken: &BTreeMap<u64, &Slot<'_>>, surplus: u64, pass: &mut Pass) {
    let mut per_node: BTreeMap<Option<NodeId>, u64> = BTreeMap::new();
    let mut candidates = Vec::with_capacity(taken.len());
    // Prefer to remove unproven new tasks only with start-first. With stop-first, the update would
    // then empty the slot that remains.
    let is_trusted = |task: &Task| {
        !(keeps_versions(inputs.service) && inputs.service.starts_first())
            || inputs.generation(task) != u64::MAX
            || inputs.proofs().of(task) == Proof::Window
    };
    for (&slot, place) in taken {
        let best = place.best();
        let node = per_node.entry(best.and_then(|task| task.node_id)).or_default();
        *node += 1;
        let serving = place.live().filter(|task| in_rotation(inputs.state, task));
        candidates.push((serving.map(is_trusted).max(), *node, slot));
    }
    candidates.sort_by_key(|&(serving, nth, slot)| (serving, std::cmp::Reverse((nth, slot))));
    let surplus = usize::try_from(surplus).unwrap_or(usize::MAX);
    for (_, _, slot) in candidates.into_iter().take(surplus) {
        let tasks = taken.get(&slot).map_or(&[][..], |place| &place.tasks);
        pass.actions.extend(tasks.iter().filter_map(|task| remove(task)));
    }
}

/// Whether a new task can be created in a slot.
#[derive(Debug, Clone, Copy)]
enum Start<'a> {
    With(Vacancy<'a>),
    /// The slot's last task is still stopping, so no new task can be created yet.
    Blocked,
}

/// Slots without a task.
#[derive(Debug, Default)]
struct VacantSlots<'a> {
    /// The slots that lost their task and need a new one.
    vacant: BTreeMap<u64, Start<'a>>,
    /// The slots that were scaled away, in which a task may still be running.
    closing: BTreeSet<u64>,
}

/// Fills `missing` slots. Slots that lost their task come first, so that their volumes are reused;
/// then the lowest free numbers.
fn fill(
    inputs: &Inputs<'_>,
    taken: &BTreeMap<u64, &Slot<'_>>,
    holes: VacantSlots<'_>,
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
        (slot, if blocked { Start::Blocked } else { Start::With(Vacancy::default()) })
    });
    let missing = usize::try_from(missing).unwrap_or(usize::MAX);
    for (slot, start) in vacant.into_iter().chain(free).take(missing) {
        // If a slot's old task is still stopping, wait for it instead of filling another slot.
        if let Start::With(vacancy) = start {
            pass.actions.extend(factory.fill(ReplicaKey::Slot(slot), vacancy));
        }
    }
}
