//! The operator's decisions when the disks contradict the cluster's records: which data a volume
//! should use, and which node is powered off.

use super::volume::local_volume;
use super::volume_data::{ReplaceError, begin, check_holder, check_markers, has_begun};
use crate::data::volumes::changes::operation;
use crate::data::volumes::placement::{UnfitNode, check_storage, mates};
use crate::data::volumes::{group, markers};
use crate::task::orphan;
use crate::{Failure, IdSource, validate};
use shoal_model::control::request::{AdoptVolume, ReplaceVolumeData};
use shoal_model::spec::OnPartition;
use shoal_model::store::command::{ACTIONS_PER_COMMAND_MAX, Object, StoreAction};
use shoal_model::volume::found::LocalData;
use shoal_model::volume::{DataSource, Operation};
use shoal_model::{Node, NodeId, OperationId, Timestamp, Volume};
use shoal_store::{State, holds_node};
use std::collections::BTreeSet;

/// The maximum path length on Linux.
const PATH_BYTES_MAX: usize = 4_096;

/// Why data can't be adopted as a volume.
#[derive(Debug, thiserror::Error)]
enum AdoptionError {
    #[error(
        "use `--node` to specify which node has the data; `shoal volume ls --cluster` lists the \
         retained volumes"
    )]
    WhichNode,
    #[error(
        "node `{node}` does not respond; use `--node` to specify another node that has the data"
    )]
    Silent { node: String },
    #[error("`{name}` on node `{node}` is another volume of the cluster")]
    OtherVolume { name: String, node: String },
    #[error("node `{node}` has another volume of that name")]
    NameTaken { node: String },
    #[error(
        "a task also writes to volume `{name}`, but node `{place}` has no data of that volume \
         from the same instant. A database on these volumes may be corrupt afterwards; use \
         `--force` to continue anyway"
    )]
    GroupIncomplete { name: String, place: String },
    #[error(
        "a task mounts it together with volume `{name}`, which is not on node `{place}`; use \
         `--force` to continue anyway"
    )]
    MateElsewhere { name: String, place: String },
    #[error(transparent)]
    Replace(#[from] ReplaceError),
    #[error(transparent)]
    Node(#[from] UnfitNode),
}

/// The actions that begin the adoption, also for the volumes that a task mounts together with this
/// one.
pub fn adoption(
    state: &State,
    request: &AdoptVolume,
    now: Timestamp,
    ids: &dyn IdSource,
) -> Result<Vec<StoreAction>, Failure> {
    validate::volume_name("Name", &request.name)?;
    match &request.data {
        LocalData::Volume(name) => validate::volume_name("From", name)?,
        LocalData::Directory(path)
            if path.starts_with('/') && path.len() <= PATH_BYTES_MAX && !path.contains('\0') => {}
        LocalData::Directory(_) => {
            return Err(Failure::invalid("`From`: a directory needs an absolute path"));
        }
    }
    let refusal = |why: AdoptionError| {
        Failure::precondition(format!("can't adopt data as volume `{}`: {why}", request.name))
    };
    let node = choose_node(state, request).map_err(refusal)?;
    if state.volume(request.volume_id).is_none() {
        return Ok(vec![creation(state, request, node, now).map_err(refusal)?]);
    }
    let volume = local_volume(state, request.volume_id)?;
    if has_begun(volume, request.id) {
        return Ok(Vec::new());
    }
    let as_replacement = ReplaceVolumeData {
        volume_id: volume.id,
        id: request.id,
        source: DataSource::Local(request.data.clone()),
        target: Some(node.id),
        holder_is_off: request.holder_is_off,
        force: request.force,
    };
    let is_doubted = volume.status.doubt.is_some();
    let is_holder_off = check_holder(state, volume, &as_replacement, is_doubted)
        .map_err(|err| refusal(err.into()))?;
    check_markers(state, volume, &as_replacement).map_err(|err| refusal(err.into()))?;
    let mut parts = vec![(volume, request.id, request.data.clone())];
    for mate in mates(state, volume) {
        match data_beside(state, (volume, &request.data), mate, node) {
            Ok(data) => {
                parts.extend(data.map(|data| (mate, OperationId::from_bits(ids.bits()), data)))
            }
            Err(_) if request.force => {}
            Err(why) => return Err(refusal(why)),
        }
    }
    let begun = parts.into_iter().map(|(member, id, data)| {
        check_storage(state, member, node).map_err(|err| refusal(err.into()))?;
        begin(
            state,
            member,
            Operation { is_holder_off, ..operation(id, DataSource::Local(data), node.id, now) },
        )
    });
    begun.collect()
}

/// The node that has the data. Data under the volume's own name is looked for only on the primary
/// node: another node's claim to have newer data must never be trusted by default.
fn choose_node<'a>(state: &'a State, request: &AdoptVolume) -> Result<&'a Node, AdoptionError> {
    let volume = state.volume(request.volume_id);
    let mut candidates = BTreeSet::from_iter(request.node_id);
    if let (LocalData::Volume(name), None) = (&request.data, request.node_id) {
        if *name == request.name {
            candidates.extend(volume.map(|volume| volume.node_id));
        } else {
            let former = volume.iter().flat_map(|volume| &volume.status.former);
            let has_stray =
                |node: &&Node| markers::strays(state, node).any(|found| found.name == *name);
            candidates.extend(
                former
                    .filter(|former| former.retained_as.as_ref() == Some(name))
                    .map(|former| former.node_id),
            );
            candidates.extend(state.nodes_with_data().filter(has_stray).map(|node| node.id));
        }
    }
    let (Some(id), 1) = (candidates.first().copied(), candidates.len()) else {
        return Err(AdoptionError::WhichNode);
    };
    let silent = || AdoptionError::Silent { node: state.node_name(id) };
    let node = state.ready_node(id).ok_or_else(silent)?;
    if let LocalData::Volume(name) = &request.data
        && state
            .volume_by_name(id, name)
            .or(state.name_rival(id, name))
            .is_some_and(|it| it.id != request.volume_id)
    {
        return Err(AdoptionError::OtherVolume { name: name.clone(), node: node.display_name() });
    }
    Ok(node)
}

/// Returns the action that creates a volume for the adopted data. The volume stays closed until the
/// data is in place, so that no task starts with an empty volume.
fn creation(
    state: &State,
    request: &AdoptVolume,
    node: &Node,
    now: Timestamp,
) -> Result<StoreAction, AdoptionError> {
    let mut volume = Volume::new(request.volume_id, request.name.clone(), node.id);
    if state
        .volume_by_name(node.id, &volume.name)
        .or(state.name_rival(node.id, &volume.name))
        .is_some()
    {
        return Err(AdoptionError::NameTaken { node: node.display_name() });
    }
    volume.status.operation =
        Some(operation(request.id, DataSource::Local(request.data.clone()), node.id, now));
    volume.status.awaits_data = true;
    Ok(StoreAction::Create(Object::Volume(Box::new(volume))))
}

/// Returns the data of the volume `mate` on this node that matches the `adopted` data. `None` if
/// `mate` needs no change.
fn data_beside(
    state: &State,
    (volume, adopted): (&Volume, &LocalData),
    mate: &Volume,
    node: &Node,
) -> Result<Option<LocalData>, AdoptionError> {
    let is_in_use = *adopted == LocalData::Volume(volume.name.clone());
    let found = if is_in_use {
        let mut strays =
            markers::strays(state, node).filter(|found| markers::epoch_of(mate, found).is_some());
        let is_doubted = mate.node_id == node.id
            && (mate.newer_copy().is_some() || !markers::conflicts(state, mate).is_empty());
        (is_doubted || strays.any(|found| found.name == mate.name)).then(|| mate.name.clone())
    } else {
        set_aside_with(volume, adopted, mate, node.id)
    };
    let is_of_group = group::others(state, volume).iter().any(|other| other.id == mate.id);
    let name = mate.name.clone();
    let place = node.display_name();
    match found {
        Some(name) => Ok(Some(LocalData::Volume(name))),
        None if mate.node_id == node.id && (is_in_use || !is_of_group) => Ok(None),
        None if is_of_group => Err(AdoptionError::GroupIncomplete { name, place }),
        None => Err(AdoptionError::MateElsewhere { name, place }),
    }
}

/// Returns the name under which the node retained the data of `mate`, in the same operation that
/// retained the `adopted` data.
fn set_aside_with(
    volume: &Volume,
    adopted: &LocalData,
    mate: &Volume,
    node_id: NodeId,
) -> Option<String> {
    let LocalData::Volume(name) = adopted else { return None };
    let mut own = volume.status.former.iter().filter(|former| former.node_id == node_id);
    let at = own.find(|former| former.retained_as.as_ref() == Some(name))?.replaced_at?;
    let mut others = mate.status.former.iter().filter(|former| former.node_id == node_id);
    others.find(|former| former.replaced_at == Some(at))?.retained_as.clone()
}

/// Accepts the user's declaration that a node is powered off. No volume then waits for the node's
/// report, and its fenced tasks are replaced without waiting for their fence.
///
/// As with `--node-is-off`, the node only has to be unreachable. After a recovery, an unreachable
/// node takes half a minute to count as down.
pub fn declaration(state: &State, id: NodeId, now: Timestamp) -> Result<Vec<StoreAction>, Failure> {
    let mut node = Node::clone(state.node(id).ok_or_else(|| Failure::not_found("node", id))?);
    if state.ready_node(id).is_some() {
        return Err(Failure::precondition(format!(
            "node `{}` still responds, so it is not off: if you have just switched it off, try \
             again in a few seconds",
            node.display_name()
        )));
    }
    let was_awaited = std::mem::take(&mut node.data.owes_report);
    let report = was_awaited.then(|| StoreAction::Update(Object::Node(Box::new(node))));
    let fenced = state
        .tasks_by_node(id)
        .filter(|task| holds_node(task) && task.on_partition == OnPartition::Stop)
        .map(|task| orphan(task, now, "its node was declared off"));
    // Tasks that don't fit into the log entry wait for their fence as usual.
    Ok(report.into_iter().chain(fenced).take(ACTIONS_PER_COMMAND_MAX).collect())
}
