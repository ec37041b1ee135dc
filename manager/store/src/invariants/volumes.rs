//! For each volume name, a slot is bound to one node, and a task that occupies a node has all its
//! volumes on that node. So only the primary node has writers, and it has none from the final
//! incremental transfer of an operation until the new data is in place.

use crate::state::State;
use crate::tasks::holds_node;
use shoal_model::Volume;
use shoal_model::spec::OnPartition;
use shoal_model::volume::Step;
use std::collections::BTreeMap;

pub(super) fn check(state: &State) -> Vec<String> {
    let mut broken = Vec::new();
    let mut homes = BTreeMap::new();
    for volume in state.volumes() {
        broken.extend(faults(state, volume).map(|fault| format!("`{}` {fault}", volume.id)));
        for slot in &volume.bound_slots {
            if let Some(other) = homes.insert((*slot, volume.name.clone()), volume.id) {
                broken.push(format!("{slot:?} is bound to `{other}` and `{}`", volume.id));
            }
            if state.service(slot.service_id).is_none() {
                broken.push(format!("`{}` is bound to a service that no longer exists", volume.id));
            }
        }
    }
    for task in state.tasks().filter(|task| holds_node(task)) {
        for name in task.spec.named_volumes() {
            let attached = task.volumes.iter().find(|used| used.name == name);
            let home =
                attached.and_then(|used| state.volume(used.volume_id)).map(|volume| volume.node_id);
            if home.is_none() || home != task.node_id {
                broken.push(format!("task `{}` is missing its volume `{name}`", task.id));
            }
        }
    }
    broken
}

fn faults(state: &State, volume: &Volume) -> impl Iterator<Item = &'static str> {
    let status = &volume.status;
    let step = status.operation.as_ref().map(|operation| operation.step);
    let target = status.operation.as_ref().map(|operation| operation.target);
    let is_shut = status.awaits_data || step > Some(Step::Stopping);
    let is_unfenced =
        state.volume_tasks(volume.id).any(|task| task.on_partition != OnPartition::Stop);
    let faults = [
        (is_shut && state.volume_user(volume).is_some(), "has a writer while its data is replaced"),
        (status.is_failover_armed && is_unfenced, "is armed for failover with an unfenced task"),
        (
            step == Some(Step::Activating) && target != Some(volume.node_id),
            "has switched to a node that is not its primary node",
        ),
        (
            volume.epoch == 0
                || (!status.is_discarded
                    && status.former.iter().any(|former| former.epoch >= volume.epoch)),
            "has an epoch that is not newer than all of its former data",
        ),
        (
            status.copies.iter().any(|copy| copy.node_id == volume.node_id),
            "has a standby copy on its primary node",
        ),
        (
            state.name_rival(volume.node_id, &volume.name).is_some(),
            "shares its name on its primary node with the data of another volume",
        ),
    ];
    faults.into_iter().filter_map(|(is_there, fault)| is_there.then_some(fault))
}
