//! Automatic failover. It first enables fencing for the volume's running tasks, arms the failover
//! once the primary node has acknowledged that, and starts the failover once the fence has expired.
//! See docs/explanations/task-model.md.

use super::inputs::Inputs;
use shoal_model::spec::OnPartition;
use shoal_model::volume::{DataSource, Operation};
use shoal_model::{Task, TaskState, Volume, VolumeId};
use shoal_rules::Pass;
use shoal_rules::data::volumes::failover::automatic;
use shoal_rules::orchestrator::{DownNodes, NodePresence};
use std::time::Duration;

/// The wait after a failover that was given up.
const RETRY: Duration = Duration::from_secs(5);

/// Returns the task with the fencing mode that its volumes require, if its current mode differs.
///
/// The task's record reflects only what its node can know. A primary node that becomes unreachable
/// before acknowledging the fence may run the task for ever. A primary node that has not learnt
/// that failover was turned off still stops the task.
pub(super) fn refenced(inputs: &Inputs<'_>, task: &Task) -> Option<Task> {
    let state = inputs.state;
    let node = state.node(task.node_id?)?;
    let service = state.service(task.service_id)?;
    let local = || state.volumes_of(task).filter(|volume| volume.has_local_data());
    let on_partition = if local().any(|volume| volume.status.is_failover_armed) {
        OnPartition::Stop
    } else if state.fails_over(task) {
        match node.is_down() {
            true => state.own_on_partition(service, task),
            false if inputs.answers(node.id) => OnPartition::Stop,
            false => return None,
        }
    } else {
        let knows_of_the_end =
            local().all(|volume| inputs.held(volume).is_some_and(|it| !it.is_fenced));
        // An older task has the fence of its own spec, and an update replaces it.
        let is_free = knows_of_the_end && task.spec_version >= service.spec_version;
        let own = state.own_on_partition(service, task);
        (is_free && own == OnPartition::Keep).then_some(own)?
    };
    (on_partition != task.on_partition).then(|| Task { on_partition, ..task.clone() })
}

pub(super) fn arm(inputs: &Inputs<'_>, volume: &mut Volume) {
    if let Some(held) = inputs.held(volume).filter(|_| inputs.answers(volume.node_id)) {
        volume.status.is_failover_armed = held.is_fenced
            && volume.failover_within().is_some()
            && inputs
                .state
                .volume_tasks(volume.id)
                .all(|task| task.on_partition == OnPartition::Stop);
    }
}

/// Returns the failover operations that are due now, for this volume and for the volumes that fail
/// over with it.
pub(super) fn begin(
    inputs: &Inputs<'_>,
    volume: &Volume,
    pass: &mut Pass,
) -> Vec<(VolumeId, Operation)> {
    // The downtime of a removed primary node is no longer tracked, so its fence may not have
    // expired.
    if !inputs.down_for.contains_key(&volume.node_id) {
        return Vec::new();
    }
    let Ok(failover) = automatic(inputs.state, volume, inputs.now) else { return Vec::new() };
    if failover.parts.iter().any(|part| inputs.has_copy_gone_back(part.volume, failover.target)) {
        return Vec::new();
    }
    let is_pending = |task: &Task| task.desired <= TaskState::Running && task.node_id.is_none();
    let is_awaited = inputs.state.volume_claimants(volume).iter().any(|(_, task)| is_pending(task));
    if !failover.parts.iter().all(|part| is_given_up(inputs, part.volume, pass)) || !is_awaited {
        return Vec::new();
    }
    let begun = failover.parts.iter().map(|part| {
        let operation = failover.operation(part, inputs.new_id(), inputs.now);
        (part.volume.id, Operation { is_holder_off: true, ..operation })
    });
    begun.collect()
}

/// Whether no task on the primary node runs or will ever start again. A task that is unwanted in
/// the store can't start again, because its node learns of that before it gets a new lease.
fn is_given_up(inputs: &Inputs<'_>, volume: &Volume, pass: &mut Pass) -> bool {
    let state = inputs.state;
    let claimants = state.volume_claimants(volume);
    let fences = claimants.iter().map(|(service, task)| {
        let fenced = Task {
            node_id: Some(volume.node_id),
            on_partition: OnPartition::Stop,
            is_given_up: false,
            of_job: false,
            ..Task::clone(task)
        };
        match DownNodes::new(state, service, inputs.moment, inputs.down_for).of(&fenced) {
            NodePresence::Lost => Duration::ZERO,
            NodePresence::Awaited(left) => left,
            NodePresence::Present => RETRY,
        }
    });
    let failed = volume
        .status
        .last_operation
        .iter()
        .filter(|operation| operation.source == DataSource::Copy && operation.error.is_some());
    let left = fences
        .chain(failed.map(|operation| RETRY.saturating_sub(inputs.moment.age(operation.at))))
        .max();
    if let Some(left) = left.filter(|left| !left.is_zero()) {
        pass.wake_after(left);
        return false;
    }
    state.volume_tasks(volume.id).all(|task| task.desired > TaskState::Running)
}
