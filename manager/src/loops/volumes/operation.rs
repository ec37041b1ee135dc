//! The steps of a volume operation. Tasks stop only once the new data is staged. Any failure before
//! the switch to the new data aborts the operation, and reopens the volume on its primary node.

use super::inputs::Inputs;
use shoal_model::cluster::level;
use shoal_model::volume::feed::Progress;
use shoal_model::volume::status::{FormerData, PastFailover};
use shoal_model::volume::{DataSource, Fate, Operation, Step};
use shoal_model::{NodeId, Volume};
use shoal_rules::Pass;
use shoal_rules::data::volumes::changes::{end_operation, forget_history};
use shoal_rules::data::volumes::failover::instant;
use shoal_rules::data::volumes::placement::{UnfitNode, check_tasks, mates};
use shoal_rules::data::volumes::{group, markers, revert};
use shoal_rules::task::orphan;
use shoal_rules::validate::preview;
use shoal_store::RepositoryError;
use std::time::Duration;

/// Nodes report their own failures. Without such a report, the final transfer is given up only
/// after this time plus the time for reading the whole volume from a slow disk.
const FINISH_TIME_MIN: Duration = Duration::from_secs(120);
const SLOW_DISK_BYTES_PER_S: u64 = 10 << 20;

/// Why an operation on a volume is given up.
#[derive(Debug, thiserror::Error)]
enum OperationError {
    #[error("node `{node}`: {reason}")]
    Failed { node: String, reason: String },
    #[error(transparent)]
    Repository(#[from] RepositoryError),
    #[error(transparent)]
    Node(#[from] UnfitNode),
    #[error("node `{holder}` is back, with newer data than the standby copy")]
    HolderIsBack { holder: String },
    #[error(
        "the standby copy on node `{node}` is older than the node had reported; check its age, \
         and try again"
    )]
    CopyWentBack { node: String },
    #[error(
        "the standby copy on node `{node}` is newer than the managers had recorded; try again to \
         use the newer copy"
    )]
    CopyIsNewer { node: String },
    #[error(
        "tasks mount it together with volume `{name}`, which is not being moved{}",
        .why.as_ref().map(|why| format!(": {why}")).unwrap_or_default()
    )]
    MateStays { name: String, why: Option<String> },
    #[error("the final incremental transfer did not arrive within {seconds} s")]
    TooSlow { seconds: u64 },
}

pub(super) fn advance(inputs: &Inputs<'_>, volume: &mut Volume, pass: &mut Pass) {
    let Some(mut operation) = volume.status.operation.clone() else { return };
    if operation.step == Step::Activating {
        volume.status.problem = failure(inputs, volume, volume.node_id)
            .filter(|_| volume.status.awaits_data)
            .map(|err| err.to_string());
        if !volume.status.awaits_data {
            end_operation(volume, None, inputs.now);
        }
        return;
    }
    let others = mates(inputs.state, volume);
    // Find the other volumes that take part in the same operation. Volumes that a task mounts
    // together must stop and switch together.
    let is_fellow = |it: &Operation| {
        it.step < Step::Activating
            && it.target == operation.target
            && (it.started_at == operation.started_at || it.source == operation.source)
    };
    let fellows: Vec<&Volume> = others
        .iter()
        .copied()
        .filter(|volume| volume.status.operation.as_ref().is_some_and(is_fellow))
        .collect();
    let checked = check(inputs, volume, &others, pass)
        .and_then(|()| check_fellows(inputs, volume, &operation, &fellows, pass));
    // A pass can be split into several entries. Once one volume has switched, the others must
    // follow.
    let must_follow =
        may_switch(inputs, volume) && others.iter().any(|other| has_switched(other, &operation));
    if let (Err(err), false) = (checked, must_follow) {
        return end_operation(volume, Some(err.to_string()), inputs.now);
    }
    operation.is_holder_off &= must_follow || !inputs.answers(volume.node_id);
    volume.status.operation = Some(operation.clone());
    let all: Vec<&Volume> = fellows.into_iter().chain([&*volume]).collect();
    let nodes_answer = inputs.answers(operation.target)
        && (operation.is_holder_off || inputs.answers(volume.node_id));
    if nodes_answer && all.iter().all(|volume| may_switch(inputs, volume)) {
        let is_failover = all
            .iter()
            .filter_map(|volume| volume.status.operation.as_ref())
            .any(|operation| operation.source == DataSource::Copy);
        if is_failover && operation.source != DataSource::Holder {
            note_failover(inputs, volume, &operation);
        }
        return switch(inputs, volume, operation, pass);
    }
    let has_tasks = inputs.state.volume_user(volume).is_some();
    if operation.step == Step::Staging
        && nodes_answer
        && all.iter().all(|volume| is_staged(inputs, volume))
    {
        (operation.step, operation.stopped_at) = (Step::Stopping, Some(inputs.now));
    } else if operation.step == Step::Stopping
        && operation.source == DataSource::Holder
        && !has_tasks
    {
        operation.step = Step::Finishing;
        // A replica group's task may have waited for its turn to stop. That wait doesn't count as
        // downtime.
        let mut services =
            volume.bound_slots.iter().filter_map(|it| inputs.state.service(it.service_id));
        if services.any(|service| inputs.state.replica_group(service).is_some()) {
            operation.stopped_at = Some(inputs.now);
        }
    }
    volume.status.operation = Some(operation);
}

/// Checks that the volume's own operation can go on.
fn check(
    inputs: &Inputs<'_>,
    volume: &Volume,
    others: &[&Volume],
    pass: &mut Pass,
) -> Result<(), OperationError> {
    let Some(operation) = &volume.status.operation else { return Ok(()) };
    check_nodes(inputs, volume, operation)?;
    check_company(inputs, volume, operation, others)?;
    check_time(inputs, volume, operation, pass)
}

/// Aborts all operations of one request in the same pass, so that none of them switches without the
/// others.
fn check_fellows(
    inputs: &Inputs<'_>,
    volume: &Volume,
    operation: &Operation,
    fellows: &[&Volume],
    pass: &mut Pass,
) -> Result<(), OperationError> {
    let is_bound = |other: &Operation| {
        other.started_at == operation.started_at && !is_conversion(volume, operation)
    };
    for fellow in
        fellows.iter().filter(|volume| volume.status.operation.as_ref().is_some_and(is_bound))
    {
        check(inputs, fellow, &[], pass).map_err(|why| stays(fellow, Some(&why)))?;
    }
    Ok(())
}

fn stays(other: &Volume, why: Option<&impl ToString>) -> OperationError {
    OperationError::MateStays { name: other.name.clone(), why: why.map(ToString::to_string) }
}

fn is_conversion(volume: &Volume, operation: &Operation) -> bool {
    operation.source == DataSource::Holder && operation.target == volume.node_id
}

/// Whether `other` has made its switch for the request that began `operation`.
fn has_switched(other: &Volume, operation: &Operation) -> bool {
    let own = other.status.operation.as_ref();
    own.is_some_and(|own| own.step == Step::Activating && own.started_at == operation.started_at)
}

fn failure(inputs: &Inputs<'_>, volume: &Volume, node_id: NodeId) -> Option<OperationError> {
    match inputs.progress(volume, node_id)? {
        Progress::Failed(reason) => Some(OperationError::Failed {
            node: inputs.state.node_name(node_id),
            reason: reason.clone(),
        }),
        Progress::Staged | Progress::Finished => None,
    }
}

/// Checks that the nodes can still do their parts. `--node-is-off` is ignored once the primary node
/// answers again.
fn check_nodes(
    inputs: &Inputs<'_>,
    volume: &Volume,
    operation: &Operation,
) -> Result<(), OperationError> {
    let state = inputs.state;
    let holder = volume.node_id;
    if let Some(reason) =
        failure(inputs, volume, operation.target).or_else(|| failure(inputs, volume, holder))
    {
        return Err(reason);
    }
    if let (DataSource::Backup { repository, .. }, Step::Staging) =
        (&operation.source, operation.step)
    {
        state.volume_credentials(repository)?;
    }
    if operation.is_holder_off && inputs.answers(holder) && operation.source == DataSource::Copy {
        return Err(OperationError::HolderIsBack { holder: state.node_name(holder) });
    }
    if operation.source == DataSource::Copy && inputs.has_copy_gone_back(volume, operation.target) {
        return Err(OperationError::CopyWentBack { node: state.node_name(operation.target) });
    }
    if passes_over_newer_instant(inputs, volume, operation) {
        return Err(OperationError::CopyIsNewer { node: state.node_name(operation.target) });
    }
    let needed = [Some(operation.target), (!operation.is_holder_off).then_some(holder)];
    match needed.into_iter().flatten().find(|id| state.node(*id).is_none_or(|node| node.is_down()))
    {
        Some(lost) => Err(UnfitNode::Silent { node: state.node_name(lost) }.into()),
        None => Ok(()),
    }
}

/// Whether the target has a consistent copy of the whole group that is newer than the one that the
/// failover has chosen. The choice was based on the stored record, which can lag behind, or be
/// reverted along with a manager's disk. The report that ends the staging also lists the snapshots,
/// so every failover is checked here.
fn passes_over_newer_instant(inputs: &Inputs<'_>, volume: &Volume, operation: &Operation) -> bool {
    let Some(chosen) = operation.snapshot.filter(|_| operation.step == Step::Staging) else {
        return false;
    };
    let newest = |member: &Volume| {
        inputs.report(member, operation.target)?.copy.as_ref()?.snapshots.first().copied()
    };
    let Some(own) = newest(volume).filter(|own| *own != chosen) else { return false };
    group::others(inputs.state, volume).into_iter().all(|other| newest(other) == Some(own))
}

/// Checks the volumes that are mounted together with this one. The operation stops once the
/// operation of one of them has failed. A move must leave none of those volumes behind, and must
/// not stop tasks that could not start again.
fn check_company(
    inputs: &Inputs<'_>,
    volume: &Volume,
    operation: &Operation,
    others: &[&Volume],
) -> Result<(), OperationError> {
    if is_conversion(volume, operation) {
        return Ok(());
    }
    let is_move = operation.source == DataSource::Holder;
    let follows = |volume: &Volume| {
        volume.status.operation.as_ref().is_some_and(|it| it.target == operation.target)
    };
    for other in others.iter().filter(|other| other.node_id == volume.node_id && !follows(other)) {
        let ended = other.status.last_operation.as_ref().filter(|it| it.at >= operation.started_at);
        let why = ended.and_then(|operation| operation.error.as_ref());
        // With `--force` the user replaces volumes one after the other, so a volume whose operation
        // has not started is no obstacle.
        if is_move || why.is_some() {
            return Err(stays(other, why));
        }
    }
    // A temporary shortage during a long copy does not matter, so check only once the data is
    // staged.
    match inputs.state.ready_node(operation.target).filter(|_| is_move && is_staged(inputs, volume))
    {
        Some(target) => Ok(check_tasks(inputs.state, volume, target)?),
        None => Ok(()),
    }
}

fn check_time(
    inputs: &Inputs<'_>,
    volume: &Volume,
    operation: &Operation,
    pass: &mut Pass,
) -> Result<(), OperationError> {
    let is_late = operation.step == Step::Finishing && !may_switch(inputs, volume);
    let Some(stopped_at) = operation.stopped_at.filter(|_| is_late) else { return Ok(()) };
    let claimants = inputs.state.volume_claimants(volume).into_iter();
    let stop_grace =
        claimants.filter_map(|(_, task)| task.spec.container.stop_grace_period_ns).max();
    let reading =
        Duration::from_secs(volume.status.size_bytes.unwrap_or(0) / SLOW_DISK_BYTES_PER_S);
    let limit = FINISH_TIME_MIN + reading + Duration::from_nanos(stop_grace.unwrap_or(0));
    let left = limit.saturating_sub(inputs.moment.in_this_term().age(stopped_at));
    if left.is_zero() {
        return Err(OperationError::TooSlow { seconds: limit.as_secs() });
    }
    pass.wake_after(left);
    Ok(())
}

fn is_staged(inputs: &Inputs<'_>, volume: &Volume) -> bool {
    volume.status.operation.as_ref().is_some_and(|operation| {
        operation.step > Step::Staging
            || matches!(
                inputs.progress(volume, operation.target),
                Some(Progress::Staged | Progress::Finished)
            )
    })
}

/// Whether the target reports that it has all of the new data, and no task can write to the old
/// data.
fn may_switch(inputs: &Inputs<'_>, volume: &Volume) -> bool {
    let Some(operation) = &volume.status.operation else { return false };
    let progress = inputs.progress(volume, operation.target);
    match operation.source {
        DataSource::Holder => {
            operation.step == Step::Finishing && progress == Some(&Progress::Finished)
        }
        DataSource::Copy | DataSource::Backup { .. } | DataSource::Empty | DataSource::Local(_) => {
            operation.step == Step::Stopping
                && matches!(progress, Some(Progress::Staged | Progress::Finished))
                && (operation.is_holder_off || inputs.state.volume_user(volume).is_none())
        }
    }
}

/// Records the failover in `status`, where it stays until a user has acknowledged it.
fn note_failover(inputs: &Inputs<'_>, volume: &mut Volume, operation: &Operation) {
    // A failover to a copy that is newer than the primary node's data leaves no later writes
    // behind, so it is not noted.
    if inputs.state.feature_level() < level::V0_2 || volume.newer_copy() == Some(operation.target) {
        return;
    }
    let own = volume.whole_copy_on(operation.target).and_then(|copy| copy.as_of);
    let as_of = instant(inputs.state, volume, operation.target).map(|(_, as_of)| as_of).or(own);
    volume.status.unseen_failover =
        Some(PastFailover { at: inputs.now, from: volume.node_id, as_of });
}

/// Switches the volume to the new data. The tasks on a powered-off primary node are given up only
/// now, so that a failed operation never lets a new task start while one of them may be running.
fn switch(inputs: &Inputs<'_>, volume: &mut Volume, operation: Operation, pass: &mut Pass) {
    let reason = "its node is off, and its volume has gone to another";
    let tasks = inputs.state.volume_tasks(volume.id);
    pass.actions.extend(tasks.map(|task| orphan(task, inputs.now, reason)));
    let next_epoch = volume.next_epoch();
    let passed_over = revert::passed_over(inputs.state, volume, &operation);
    if !matches!(operation.source, DataSource::Holder | DataSource::Copy) {
        forget_history(volume, next_epoch, inputs.now);
    }
    let is_own_data = match operation.source {
        // While the record conflicts with the data on disk, the origin of the data under the
        // volume's name is unknown.
        DataSource::Holder | DataSource::Copy | DataSource::Empty => volume.status.doubt.is_none(),
        DataSource::Backup { .. } | DataSource::Local(_) => false,
    };
    if !is_own_data {
        preview::note_foreign_data(inputs.state, volume);
    }
    let rivals = rivals(inputs, volume, &operation);
    let status = &mut volume.status;
    let is_same_data = operation.source == DataSource::Holder;
    let fate = if is_same_data { Fate::KeepUntilRun } else { Fate::Keep };
    // If this operation replaces the data, a task that runs afterwards doesn't show that an earlier
    // move succeeded. The old data from that move is then kept, even after a task has run.
    status
        .former
        .iter_mut()
        .filter(|former| former.fate == Fate::KeepUntilRun)
        .for_each(|former| former.fate = fate);
    status.former.push(FormerData {
        node_id: volume.node_id,
        epoch: volume.epoch,
        fate,
        retained_as: None,
        replaced_at: Some(operation.started_at),
        copy_snapshot: None,
    });
    status.former.extend(rivals.into_iter().chain(passed_over));
    status.doubt = None;
    status.unseen_failover.take_if(|_| matches!(operation.source, DataSource::Local(_)));
    status.copies.retain(|copy| copy.node_id != operation.target);
    (status.awaits_data, status.is_failover_armed) = (true, false);
    (volume.node_id, volume.epoch) = (operation.target, next_epoch);
    status.operation = Some(Operation { step: Step::Activating, ..operation });
}

/// Returns the newer data that the operator has rejected and that still has the volume's name. Its
/// nodes retain it under another name.
fn rivals(inputs: &Inputs<'_>, volume: &Volume, operation: &Operation) -> Vec<FormerData> {
    let in_use = markers::conflicts(inputs.state, volume).into_iter().filter(|(node, found)| {
        node.id != operation.target && !found.is_retained && found.name == volume.name
    });
    let former = in_use.filter_map(|(node, found)| {
        let epoch =
            markers::epoch_of(volume, found).filter(|epoch| *epoch < volume.next_epoch())?;
        let replaced_at = Some(operation.started_at);
        Some(FormerData {
            node_id: node.id,
            epoch,
            fate: Fate::Keep,
            retained_as: None,
            replaced_at,
            copy_snapshot: None,
        })
    });
    former.filter(|_| !matches!(operation.source, DataSource::Holder)).collect()
}
