//! Automatic failover: fences the volume's tasks in place, arms it once the holder has acknowledged that, and begins it once
//! the fence has run out. See docs/explanations/task-model.md.

use super::scene::Scene;
use crate::loops::orchestrator::{DownNodes, NodePresence};
use crate::loops::runner::Pass;
use crate::store::State;
use crate::volumes::changes::operation;
use crate::volumes::placement::{check_storage, check_tasks, companions};
use shoal_model::spec::OnPartition;
use shoal_model::volume::{Operation, Source};
use shoal_model::{Node, NodeId, Task, TaskState, Timestamp, Volume};
use std::time::Duration;

/// The wait after a failover that was given up.
const RETRY: Duration = Duration::from_secs(5);

/// The task with the fence that its volumes ask for, if it has another.
///
/// The record follows what the node can know. A holder that falls silent before it has acknowledged the fence may run the
/// task for ever, and one that has not heard of the end of failover still stops it.
pub(super) fn refenced(scene: &Scene<'_>, task: &Task) -> Option<Task> {
    let state = scene.state;
    let (node, service) = (state.node(task.node_id?)?, state.service(task.service_id)?);
    let local = || state.volumes_of(task).filter(|volume| volume.has_local_data());
    let on_partition = if local().any(|volume| volume.status.is_failover_armed) {
        OnPartition::Stop
    } else if state.fails_over(task) {
        match node.is_down() {
            true => state.own_on_partition(service, task),
            false if scene.answers(node.id) => OnPartition::Stop,
            false => return None,
        }
    } else {
        let has_heard = local().all(|volume| scene.held(volume).is_some_and(|it| !it.is_fenced));
        // An older task has the fence of its own spec, and an update replaces it.
        let is_free = has_heard && task.spec_version >= service.spec_version;
        let own = state.own_on_partition(service, task);
        (is_free && own == OnPartition::Keep).then_some(own)?
    };
    (on_partition != task.on_partition).then(|| Task { on_partition, ..task.clone() })
}

pub(super) fn arm(scene: &Scene<'_>, volume: &mut Volume) {
    if let Some(held) = scene.held(volume).filter(|_| scene.answers(volume.node_id)) {
        volume.status.is_failover_armed = held.is_fenced
            && volume.failover_within().is_some()
            && scene.state.volume_tasks(volume.id).all(|it| it.on_partition == OnPartition::Stop);
    }
}

/// Fails over to the youngest copy whose node can run the tasks and gets the other volumes that they mount.
pub(super) fn begin(scene: &Scene<'_>, volume: &mut Volume, pass: &mut Pass) {
    if !is_due(scene, volume, pass) {
        return;
    }
    if let Some(target) = target(scene.state, volume, scene.now) {
        let begun = operation(scene.new_id(), Source::Copy, target, scene.now);
        volume.status.operation = Some(Operation { is_holder_off: true, ..begun });
    }
}

/// The node to which the volume fails over once its holder is lost, if there is one.
pub(crate) fn target(state: &State, volume: &Volume, now: Timestamp) -> Option<NodeId> {
    let mut all = companions(state, volume);
    all.push(volume);
    let is_bound_for = |it: &Volume, node: &Node| {
        it.node_id == node.id || it.status.operation.as_ref().is_some_and(|it| it.target == node.id)
    };
    // All of these volumes come to the same choice, as it depends only on the whole group.
    let choices = volume.whole_copies().filter_map(|(node_id, _)| {
        let node = state.ready_node(node_id)?;
        let mut waiting = all.iter().filter(|it| !is_bound_for(it, node));
        let oldest = waiting.try_fold(Timestamp(i64::MAX), |oldest, it| {
            Some(oldest.min(usable_copy(state, it, node, now)?))
        });
        Some((oldest?, node_id))
    });
    choices.max().map(|(_, target)| target)
}

/// The time of the volume's copy on the node, if the leader may fail over to it.
fn usable_copy(state: &State, volume: &Volume, node: &Node, now: Timestamp) -> Option<Timestamp> {
    let (_, as_of) = volume.whole_copies().find(|(id, _)| *id == node.id)?;
    let is_usable = volume.status.is_failover_armed
        && now.since(as_of) <= volume.failover_within()?
        && check_storage(state, volume, node).is_ok()
        && check_tasks(state, volume, node).is_ok();
    is_usable.then_some(as_of)
}

/// Whether a task waits for the volume, and none on the holder runs or will ever start again. A task that is unwanted in
/// the store can't start again, because its node learns of that before it gets a new lease.
fn is_due(scene: &Scene<'_>, volume: &Volume, pass: &mut Pass) -> bool {
    let state = scene.state;
    // A holder that was removed is no longer counted, so its fence may not have run out.
    if !volume.status.is_failover_armed || !scene.down_for.contains_key(&volume.node_id) {
        return false;
    }
    let claimants = state.volume_claimants(volume);
    let fences = claimants.iter().map(|(service, task)| {
        let fenced = Task {
            node_id: Some(volume.node_id),
            on_partition: OnPartition::Stop,
            ..Task::clone(task)
        };
        match DownNodes::new(state, service, scene.now, scene.down_for).of(&fenced) {
            NodePresence::Lost => Duration::ZERO,
            NodePresence::Awaited(left) => left,
            NodePresence::Present => RETRY,
        }
    });
    let failed = volume
        .status
        .last_operation
        .iter()
        .filter(|it| it.source == Source::Copy && it.error.is_some());
    let left = fences.chain(failed.map(|it| RETRY.saturating_sub(scene.now.since(it.at)))).max();
    if let Some(left) = left.filter(|left| !left.is_zero()) {
        pass.wake_after(left);
        return false;
    }
    claimants.iter().any(|(_, task)| task.desired <= TaskState::Running && task.node_id.is_none())
        && state.volume_tasks(volume.id).all(|task| task.desired > TaskState::Running)
}
