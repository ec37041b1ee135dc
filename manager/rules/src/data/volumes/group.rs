//! Consistency groups. A database consists of all the volumes that its task writes, so these are
//! copied, backed up, restored and failed over as one crash-consistent set. An independent volume
//! (`apart`) is in no group.

use shoal_model::Volume;
use shoal_store::{State, slot_of};
use std::collections::BTreeMap;

/// Maximum number of volumes in a group, not counting the volume itself.
pub(crate) const OTHERS_MAX: usize = 64;

/// The other volumes of this one's group, sorted by their ids.
///
/// Two volumes are in one group if a task writes both, or if each is in a group with a third.
/// Volumes that no service uses keep the group that they last had.
pub fn others<'a>(state: &'a State, volume: &Volume) -> Vec<&'a Volume> {
    if volume.policy.apart {
        return Vec::new();
    }
    let mut found = BTreeMap::new();
    let mut open = neighbours(state, volume);
    while let Some(next) = open.pop().filter(|_| found.len() < OTHERS_MAX) {
        let is_member = next.id != volume.id && next.has_local_data() && !next.policy.apart;
        if is_member && found.insert(next.id, next).is_none() {
            open.extend(neighbours(state, next));
        }
    }
    found.into_values().collect()
}

/// Returns the volumes written by the tasks that write this volume.
fn neighbours<'a>(state: &'a State, volume: &Volume) -> Vec<&'a Volume> {
    let claimants = state.volume_claimants(volume);
    if claimants.is_empty() {
        let former = volume.status.together.iter().filter_map(|id| state.volume(*id));
        let unused = former.filter(|other| state.volume_claimants(other).is_empty());
        return unused.map(|other| &**other).collect();
    }
    let mut found = Vec::new();
    for (_, task) in claimants.into_iter().filter(|(_, task)| task.spec.writes(&volume.name)) {
        // Look at both the slot's volumes and the task's own, because a pending task has no volumes
        // yet, and the task of a global service has no slot.
        let given = task.volumes.iter().filter_map(|used| state.volume(used.volume_id));
        let mounted = state.volumes_bound_to(slot_of(task)).chain(given);
        found.extend(mounted.filter(|other| task.spec.writes(&other.name)).map(|other| &**other));
    }
    found
}
