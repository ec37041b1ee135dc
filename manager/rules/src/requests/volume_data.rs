//! Beginning and cancelling the operations that move or replace a volume's data.

use super::volume::{backup_cancellation, local_volume, refuse_operation};
use crate::data::replica_group;
use crate::data::volumes::changes::{end_operation, operation, operation_name, update};
use crate::data::volumes::placement::{
    UnfitNode, check_apart, check_storage, check_tasks, company, lacks_programs, mates, rank,
    summary,
};
use crate::data::volumes::restore::{SplitsGroup, check_alone};
use crate::data::volumes::{failover, markers};
use crate::orchestrator::group_waits;
use crate::task::capacity;
use crate::{Failure, IdSource, validate};
use shoal_model::control::request::{ReplaceVolumeData, RestoreNewVolume};
use shoal_model::rpc::ErrorCode;
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::volume::status::BackupChoice;
use shoal_model::volume::{DataSource, Layout, Operation, Repository, Step};
use shoal_model::{Node, NodeId, OperationId, Timestamp, Volume, VolumeId};
use shoal_store::State;
use std::cmp::Reverse;

/// Why the data of a volume can't be moved or replaced now.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplaceError {
    #[error(
        "node `{name}` has not reported its data since the cluster was recovered: wait for it, or make sure \
         that it is off and add `--node-is-off`"
    )]
    AwaitedNode { name: String },
    #[error("{reason}: {fix}{or}")]
    NewerData { reason: String, fix: String, or: &'static str },
    #[error("node `{node}` has no data for this volume")]
    NoData { node: String },
    #[error(
        "node `{node}` responds, and has newer data than any standby copy: use `shoal volume move \
         {name}` to avoid losing data"
    )]
    HolderIsNewer { node: String, name: String },
    #[error("node `{node}` responds, so it is not off: leave out `--node-is-off`")]
    HolderAnswers { node: String },
    #[error("node `{node}` does not respond: {way_out}")]
    HolderLost { node: String, way_out: String },
    #[error(
        "node `{node}` does not respond, but a task may still be running there and writing to the \
         volume: make sure that the machine is switched off, then repeat this command with \
         `--node-is-off`"
    )]
    HolderMayRun { node: String },
    #[error(transparent)]
    Group(#[from] SplitsGroup),
    #[error(transparent)]
    Node(#[from] UnfitNode),
    #[error(
        "it must be on the same node as volume `{name}`, which is a tmpfs, device or plugin \
         volume and can't be moved: if `{name}` can be recreated, scale its services to 0 and run \
         `shoal volume rm --cluster {name}`"
    )]
    MateIsFixed { name: String },
    #[error("it is on node `{name}` already")]
    AlreadyThere { name: String },
    #[error("node `{name}` has no complete standby copy")]
    NoCopyOnNode { name: String },
    #[error(
        "{why}, so a database on these volumes may be corrupt afterwards; use `--force` to \
         continue anyway"
    )]
    NotWhole { why: Box<failover::NoFailover> },
    #[error("node `{id}` does not exist")]
    UnknownNode { id: NodeId },
    #[error(
        "it has no complete standby copy: restore a backup with `shoal volume restore \
         {name}{flag}`, or discard its data and start with an empty volume with `shoal volume \
         reset {name}{flag}`"
    )]
    NoWholeCopy { name: String, flag: &'static str },
    #[error("no node is eligible: {reasons}")]
    NoNode { reasons: String },
}

/// The actions that begin the operation. `is_missing`: the primary node reports that it does not
/// have the data.
pub fn replacement(
    state: &State,
    request: &ReplaceVolumeData,
    is_missing: bool,
    now: Timestamp,
    ids: &dyn IdSource,
) -> Result<Vec<StoreAction>, Failure> {
    let ReplaceVolumeData { volume_id, id, source, .. } = request;
    let volume = local_volume(state, *volume_id)?;
    if has_begun(volume, *id) {
        return Ok(Vec::new());
    }
    check_free(state, volume)?;
    if let DataSource::Backup { repository, choice } = source {
        check_backup(state, repository, choice)?;
    }
    let verb = match source {
        DataSource::Holder => "move",
        DataSource::Copy => "fail over",
        DataSource::Backup { .. } => "restore",
        DataSource::Empty => "reset",
        DataSource::Local(_) => {
            return Err(Failure::invalid("adopting data requires a separate request"));
        }
    };
    let refusal = |why: ReplaceError| {
        Failure::precondition(format!("can't {verb} volume `{}`: {why}", volume.name))
    };
    let is_holder_off = check_holder(state, volume, request, is_missing).map_err(refusal)?;
    if !request.force {
        check_alone(state, volume, source).map_err(|err| refusal(err.into()))?;
    }
    if *source == DataSource::Holder {
        group_waits::check_move(state, volume, now.into())?;
    }
    let mut others = mates(state, volume);
    let target = choose_target(state, volume, request, &others).map_err(refusal)?;
    let id_of = |member: &Volume| {
        if member.id == volume.id { *id } else { OperationId::from_bits(ids.bits()) }
    };
    let begun = |member: &Volume, operation: Operation| {
        check_markers(state, member, request).map_err(refusal)?;
        begin(state, member, Operation { is_holder_off, ..operation })
    };
    if let Some(node) = state.node(target).filter(|_| *source == DataSource::Copy) {
        let failover = failover::plan(state, volume, node, is_holder_off);
        let parts = failover.parts.iter();
        return parts
            .map(|part| begun(part.volume, failover.operation(part, id_of(part.volume), now)))
            .collect();
    }
    others.retain(|other| {
        *source == DataSource::Holder && target != volume.node_id && other.node_id == volume.node_id
    });
    if let Some(fixed) = others.iter().find(|other| !other.has_local_data()) {
        return Err(refusal(ReplaceError::MateIsFixed { name: fixed.name.clone() }));
    }
    let all = others.into_iter().chain([volume]);
    all.map(|member| begun(member, operation(id_of(member), source.clone(), target, now))).collect()
}

/// Returns the action that starts an operation on a volume, which must be free for a new operation.
pub(super) fn begin(
    state: &State,
    volume: &Volume,
    operation: Operation,
) -> Result<StoreAction, Failure> {
    check_free(state, volume)?;
    let next_epoch =
        markers::next_epoch(state, volume).filter(|_| operation.source != DataSource::Holder);
    let mut volume = volume.clone();
    volume.status.operation = Some(Operation { next_epoch, ..operation });
    volume.status.problem = None;
    Ok(update(volume))
}

/// Checks that the operation hides no data that is newer than the volume's record.
pub(super) fn check_markers(
    state: &State,
    volume: &Volume,
    request: &ReplaceVolumeData,
) -> Result<(), ReplaceError> {
    let Some(warning) = markers::warning(state, volume) else { return Ok(()) };
    let is_accepted = match request.source {
        // A move loses no data, so it is allowed unless the primary node's data is marked as
        // conflicting.
        DataSource::Holder => volume.status.doubt.is_none(),
        DataSource::Copy if volume.newer_copy().is_some() => {
            request.force || markers::conflicts(state, volume).is_empty()
        }
        DataSource::Local(_) => {
            request.force || request.holder_is_off || markers::awaited(state).next().is_none()
        }
        _ => request.force || (request.holder_is_off && !warning.is_conflict),
    };
    if is_accepted {
        return Ok(());
    }
    if let (DataSource::Local(_), Some(node)) = (&request.source, markers::awaited(state).next()) {
        let name = node.display_name();
        return Err(ReplaceError::AwaitedNode { name });
    }
    let or = if request.source == DataSource::Holder {
        ""
    } else {
        "; use `--force` to continue anyway"
    };
    Err(ReplaceError::NewerData { reason: warning.reason, fix: warning.fix, or })
}

/// Checks that an operation can start on the volume. An operation that has switched to the new data
/// can't be cancelled, so a new operation may replace it in case it never finishes.
pub(super) fn check_free(state: &State, volume: &Volume) -> Result<(), Failure> {
    let is_stuck = volume.status.problem.is_some() || state.ready_node(volume.node_id).is_none();
    let has_switched = volume
        .status
        .operation
        .as_ref()
        .is_some_and(|operation| operation.step == Step::Activating);
    if is_stuck && has_switched { Ok(()) } else { refuse_operation(volume) }
}

/// Whether the operation `id` is under way on the volume, or was its last one.
pub fn has_begun(volume: &Volume, id: OperationId) -> bool {
    let status = &volume.status;
    status.operation.as_ref().is_some_and(|operation| operation.id == id)
        || status.last_operation.as_ref().is_some_and(|operation| operation.id == id)
}

fn check_backup(
    state: &State,
    repository: &Repository,
    choice: &BackupChoice,
) -> Result<(), Failure> {
    validate::backup_choice(choice)?;
    state.volume_credentials(repository).map(drop).map_err(Failure::invalid)
}

/// Checks that the state of the primary node allows the operation, and returns whether that node is
/// powered off.
pub(super) fn check_holder(
    state: &State,
    volume: &Volume,
    request: &ReplaceVolumeData,
    is_missing: bool,
) -> Result<bool, ReplaceError> {
    let node = state.node_name(volume.node_id);
    let name = &volume.name;
    let lacks_data = is_missing || volume.status.awaits_data || volume.newer_copy().is_some();
    if let Some(warning) = markers::warning(state, volume)
        .filter(|_| request.source == DataSource::Holder && volume.is_closed())
    {
        return Err(ReplaceError::NewerData { reason: warning.reason, fix: warning.fix, or: "" });
    }
    if state.ready_node(volume.node_id).is_some() {
        return match request.source {
            DataSource::Holder if lacks_data || !volume.materialized => {
                Err(ReplaceError::NoData { node })
            }
            DataSource::Copy if !lacks_data => {
                Err(ReplaceError::HolderIsNewer { node, name: name.clone() })
            }
            _ if request.holder_is_off && !lacks_data => Err(ReplaceError::HolderAnswers { node }),
            _ => Ok(false),
        };
    }
    let holder = state.node(volume.node_id).map(|node| &**node);
    if request.source == DataSource::Holder {
        let is_ambiguous =
            state.volumes().any(|other| other.name == *name && other.id != volume.id);
        let way_out = shoal_scheduler::way_out(volume, holder, is_ambiguous);
        return Err(ReplaceError::HolderLost { node, way_out });
    }
    if holder.is_some() && !request.holder_is_off {
        return Err(ReplaceError::HolderMayRun { node });
    }
    Ok(true)
}

/// Chooses the node that gets the data. A move needs a node on which the tasks can start. The other
/// operations only prefer one: they are for disaster recovery, in which labels may be missing
/// and nodes paused.
fn choose_target(
    state: &State,
    volume: &Volume,
    request: &ReplaceVolumeData,
    companions: &[&Volume],
) -> Result<NodeId, ReplaceError> {
    let copy_on =
        |node: &Node| volume.whole_copies().find(|(id, _)| *id == node.id).map(|(_, as_of)| as_of);
    let is_holder_lost = state.ready_node(volume.node_id).is_none();
    let plan = |node: &Node| failover::plan(state, volume, node, is_holder_lost);
    let check_whole = |node: &Node| failover::check_whole(state, &plan(node));
    let check = |node: &Node| -> Result<(), ReplaceError> {
        let name = || node.display_name();
        state.ready_node(node.id).ok_or_else(|| UnfitNode::Silent { node: name() })?;
        check_storage(state, volume, node)?;
        match request.source {
            DataSource::Holder if node.id != volume.node_id => {
                let along = companions.iter().copied().filter(|it| it.node_id == volume.node_id);
                along.chain([volume]).try_for_each(|it| {
                    check_storage(state, it, node)?;
                    check_tasks(state, it, node).and(check_apart(state, it, node))
                })?;
                Ok(())
            }
            DataSource::Holder
                if volume.status.layout == Layout::Btrfs || !volume.policy.needs_snapshots() =>
            {
                Err(ReplaceError::AlreadyThere { name: name() })
            }
            DataSource::Copy if copy_on(node).is_none() => {
                Err(ReplaceError::NoCopyOnNode { name: name() })
            }
            DataSource::Copy if !request.force => {
                check_whole(node).map_err(|why| ReplaceError::NotWhole { why: Box::new(why) })
            }
            _ => Ok(()),
        }
    };
    if let Some(id) = request.target {
        return check(state.node(id).ok_or(ReplaceError::UnknownNode { id })?).map(|()| id);
    }
    if request.source == DataSource::Copy && volume.whole_copies().next().is_none() {
        let name = &volume.name;
        let flag = if request.holder_is_off { " --node-is-off" } else { "" };
        return Err(ReplaceError::NoWholeCopy { name: name.clone(), flag });
    }
    let nodes = state.nodes().map(|node| &**node).filter(|node| match request.source {
        DataSource::Holder => node.id != volume.node_id,
        DataSource::Copy => copy_on(node).is_some(),
        DataSource::Backup { .. } | DataSource::Empty | DataSource::Local(_) => {
            node.id == volume.node_id || state.ready_node(volume.node_id).is_none()
        }
    });
    let nodes: Vec<&Node> = nodes.collect();
    let best = nodes.iter().filter(|node| check(node).is_ok()).min_by_key(|node| {
        let copy_rank = volume.copy_rank(node.id).filter(|_| request.source == DataSource::Copy);
        let is_whole = request.source == DataSource::Copy && check_whole(node).is_ok();
        let is_sound = request.source == DataSource::Copy && plan(node).damaged().is_none();
        let lacks_programs = lacks_programs(volume, &request.source, node);
        let can_get_data = !(lacks_programs && matches!(request.source, DataSource::Backup { .. }));
        let fit = (
            can_get_data,
            request.source == DataSource::Copy && volume.newer_copy() == Some(node.id),
            is_whole,
            is_sound,
            check_tasks(state, volume, node).is_ok(),
            company(companions, node.id),
            copy_rank,
        );
        let fits = capacity::fits_users(state, companions.iter().copied().chain([volume]), node.id);
        let peers = replica_group::peers_on(state, volume, node.id);
        (Reverse(fit), lacks_programs, peers, !fits, rank(state, companions, node))
    });
    best.map(|node| node.id).ok_or_else(|| ReplaceError::NoNode {
        reasons: summary(nodes.iter().filter_map(|node| check(node).err())),
    })
}

/// Cancels the volume's operation, unless it has already switched to the new data.
pub fn cancellation(volume: &Volume, now: Timestamp) -> Result<StoreAction, Failure> {
    let name = &volume.name;
    let Some(operation) = &volume.status.operation else {
        return Err(Failure::precondition(format!(
            "volume `{name}` has no operation or backup to cancel"
        )));
    };
    if operation.step == Step::Activating {
        return Err(Failure::precondition(format!(
            "the {} of volume `{name}` has already switched over, and can't be cancelled; if it \
             does not finish, replace it with a failover, a restore or a reset",
            operation_name(volume, operation)
        )));
    }
    let mut volume = volume.clone();
    end_operation(&mut volume, Some("it was cancelled".to_owned()), now);
    Ok(update(volume))
}

/// Records that the user has acknowledged the failover of the volume, and of the volumes that
/// failed over with it.
pub fn acknowledgement(state: &State, volume: &Volume) -> Vec<StoreAction> {
    let time = |member: &Volume| member.status.unseen_failover.as_ref().map(|failover| failover.at);
    let all = mates(state, volume).into_iter().chain([volume]);
    let seen = all.filter(|member| time(member).is_some() && time(member) == time(volume));
    seen.map(|member| {
        let mut member = member.clone();
        member.status.unseen_failover = None;
        update(member)
    })
    .collect()
}

/// Returns the actions that create the volume. It replaces an existing volume whose first restore
/// has failed.
pub fn creation(
    state: &State,
    request: &RestoreNewVolume,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    let RestoreNewVolume { volume_id, id, name, node_id, repository, choice } = request;
    if state.volume(*volume_id).is_some_and(|volume| has_begun(volume, *id)) {
        return Ok(Vec::new());
    }
    validate::volume_name("Name", name)?;
    check_backup(state, repository, choice)?;
    let named = state.volumes().map(|it| &**it).filter(|it| it.name == *name);
    let has_failed = |volume: &&Volume| {
        volume.epoch == 1 && volume.status.awaits_data && volume.status.operation.is_none()
    };
    let (failed, others): (Vec<&Volume>, Vec<&Volume>) = named.partition(has_failed);
    // A volume of the same name that was restored from another volume's backup is no conflict:
    // same-named volumes from several nodes are restored side by side.
    let is_sibling =
        |volume: &Volume| restored_from(volume).is_some_and(|from| Some(from) != choice.volume_id);
    if let Some(other) =
        others.iter().find(|it| node_id.map_or(!is_sibling(it), |id| id == it.node_id))
    {
        return Err(Failure::new(
            ErrorCode::AlreadyExists,
            format!(
                "volume `{name}` exists on {}: restore into it without `--as`, or choose another name",
                state.node_in_words(other.node_id)
            ),
        ));
    }
    let is_free = |node: &Node| {
        others.iter().all(|it| it.node_id != node.id) && state.name_rival(node.id, name).is_none()
    };
    let ready = state.nodes().filter_map(|node| state.ready_node(node.id));
    let able = ready.filter(|node| node_id.is_none_or(|id| id == node.id) && is_free(node));
    let node =
        able.min_by_key(|node| (!node.takes_tasks(), rank(state, &[], node))).ok_or_else(|| {
            let which = node_id
                .map_or("every node".to_owned(), |id| format!("node `{}`", state.node_name(id)));
            Failure::precondition(format!(
                "can't restore volume `{name}`: {which} is unreachable, or has a volume of that \
                 name"
            ))
        })?;
    let mut volume = Volume::new(*volume_id, name.clone(), node.id);
    let source = DataSource::Backup { repository: repository.clone(), choice: choice.clone() };
    volume.status.operation = Some(operation(*id, source, node.id, now));
    volume.status.awaits_data = true;
    let removals = failed.iter().map(|it| StoreAction::Remove {
        key: ObjectKey::Volume(it.id),
        version: Some(it.meta.version),
    });
    Ok(removals.chain([StoreAction::Create(Object::Volume(Box::new(volume)))]).collect())
}

/// Returns the volume from whose backup this volume was, or is being, restored.
fn restored_from(volume: &Volume) -> Option<VolumeId> {
    let last = volume.status.last_operation.as_ref().map(|operation| &operation.source);
    match volume.status.operation.as_ref().map(|operation| &operation.source).or(last)? {
        DataSource::Backup { choice, .. } => choice.volume_id,
        DataSource::Holder | DataSource::Copy | DataSource::Empty | DataSource::Local(_) => None,
    }
}

/// Cancels the volume's operation, or else its backup and its check.
pub fn cancel(
    state: &State,
    id: VolumeId,
    repeated: bool,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    let volume = local_volume(state, id)?;
    if volume.status.operation.is_none() {
        let actions = backup_cancellation(state, volume, now);
        if repeated || !actions.is_empty() {
            return Ok(actions);
        }
    }
    Ok(vec![cancellation(volume, now)?])
}
