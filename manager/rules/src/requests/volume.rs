//! Removing a volume, changing its policy, and requesting its backups and checks.

use crate::Failure;
use crate::data::volumes::changes::{
    backed_up_with, backup_obstacle, fail_backup, keep_snapshots, operation_name, set_policy,
    update, want_backup,
};
use crate::data::volumes::placement::check_layout;
use crate::data::volumes::{terms, writers};
use crate::validate::{self, preview};
use shoal_model::control::request::{
    BackUpVolume, CheckRepository, GetBackupCredentials, UpdateVolume,
};
use shoal_model::monitoring::sentence::Sentence;
use shoal_model::primitives::error::ReportedError;
use shoal_model::sentence;
use shoal_model::store::command::{ObjectKey, StoreAction};
use shoal_model::volume::credentials::Credentials;
use shoal_model::volume::status::AdminsBackup;
use shoal_model::volume::{Layout, Protection, Step};
use shoal_model::{Timestamp, Volume, VolumeId};
use shoal_store::State;

/// Removes the record of a volume that nothing uses any more.
pub fn removal(state: &State, volume: &Volume) -> Result<StoreAction, Failure> {
    let name = &volume.name;
    if let Some(task) = state.volume_user(volume) {
        return Err(Failure::blocked(sentence!(
            "volume `{volume}` is used by task `{task}` of service `{service}`: scale the \
             service down or remove it first",
            volume,
            task,
            service = Sentence::owned(&task.service_name, task.stack())
        )));
    }
    if volume
        .status
        .operation
        .as_ref()
        .is_some_and(|operation| state.node(operation.target).is_some())
    {
        refuse_operation(volume)?;
    }
    if let Some(node) = state.unsettled_node(volume).map(|id| state.node_name(id)) {
        return Err(Failure::precondition(format!(
            "node `{node}` still has old data of volume `{name}` under that name, which a new volume would mount: \
             bring the node back, or run `shoal node rm {node}`"
        )));
    }
    Ok(StoreAction::Remove {
        key: ObjectKey::Volume(volume.id),
        version: Some(volume.meta.version),
    })
}

/// Gives the volume a new policy.
/// `is_missing`: the primary node reports that it does not have the data.
pub fn policy_change(
    state: &State,
    request: &UpdateVolume,
    is_missing: bool,
    is_by_deployer: bool,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    let stored = volume_to_change(state, request)?;
    let policy = &*request.policy;
    if stored.policy == *policy {
        return Ok(Vec::new());
    }
    if stored.policy != *request.before {
        return Err(Failure::out_of_date("volume", &stored.name));
    }
    validate::volume_policy("Policy", policy)?;
    if policy.off.iter().any(|part| *part != Protection::OneWriter) {
        return Err(Failure::invalid(
            "`Policy.Off`: only `one-writer` is allowed outside a service's spec: leave the \
             setting out",
        ));
    }
    if policy.one_writer && !stored.policy.one_writer {
        writers::check_volume(state, stored).map_err(Failure::precondition)?;
    }
    if policy.backup != stored.policy.backup {
        preview::check_policy(state, stored, policy)?;
        validate::repository("Policy", state, policy)?;
    }
    let is_held =
        state.ready_node(stored.node_id).is_some() && !is_missing && !stored.status.awaits_data;
    if policy.copies.is_none() && !is_held && stored.whole_copies().next().is_some() {
        let name = &stored.name;
        return Err(Failure::precondition(format!(
            "the standby copies of volume `{name}` may be its only remaining data: run `shoal \
             volume failover {name}` first"
        )));
    }
    let mut volume = stored.clone();
    let mut policy = policy.clone();
    keep_snapshots(state, stored, &mut policy);
    set_policy(&mut volume, policy, is_by_deployer, now);
    if !is_by_deployer {
        terms::amend(stored, &mut volume);
    }
    // Reject a change of layout or size while an operation is running, because its target node has
    // staged the data with the old policy's settings.
    let shape = |volume: &Volume| {
        (volume.policy.copies.is_some(), volume.wanted_layout(), volume.policy.image_size_bytes())
    };
    if shape(stored) != shape(&volume) {
        refuse_operation(stored)?;
        if let Some(holder) =
            state.node(volume.node_id).filter(|_| volume.status.layout == Layout::Directory)
        {
            let refusal = |why| {
                let wanted = if volume.policy.copies.is_some() { "copies" } else { "snapshots" };
                Failure::precondition(format!(
                    "volume `{}` can't have {wanted}: {why}",
                    stored.name
                ))
            };
            check_layout(&volume, holder).map_err(refusal)?;
        }
    }
    Ok(vec![update(volume)])
}

/// Returns the volume whose policy is to change. The single-writer setting is allowed for a volume
/// on any storage.
pub fn volume_to_change<'a>(
    state: &'a State,
    request: &UpdateVolume,
) -> Result<&'a Volume, Failure> {
    match state.volume(request.id) {
        Some(volume) if !request.policy.needs_local_data() => Ok(volume),
        Some(_) | None => local_volume(state, request.id),
    }
}

/// Asks for the backup of the volume's whole group. A running backup is cancelled: it may be
/// stuck, and it would lack what was written since its start.
pub fn backup(
    state: &State,
    request: &BackUpVolume,
    is_by_deployer: bool,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    let volume = local_volume(state, request.volume_id)?;
    let backups = &volume.status.backups;
    let ended = [
        backups.last_success.as_ref().map(|last_success| last_success.id),
        backups.last_failure.as_ref().map(|failure| failure.id),
    ];
    if backups.wanted == Some(request.id) || ended.contains(&Some(request.id)) {
        return Ok(Vec::new());
    }
    refuse_operation(volume)?;
    if let Some(why) = backup_obstacle(state, volume) {
        return Err(Failure::precondition(format!(
            "can't back up volume `{}`: {why}",
            volume.name
        )));
    }
    let members = backed_up_with(state, volume).into_iter().chain([volume]);
    let wanted = members.cloned().map(|mut member| {
        want_backup(&mut member.status.backups, request.id, now);
        member.status.backups.handled_until = now;
        let BackUpVolume { id, applies_to_earlier, .. } = *request;
        member.status.backups.asked_by_admin =
            (!is_by_deployer).then_some(AdminsBackup { id, applies_to_earlier });
        if applies_to_earlier {
            member.status.earlier_terms.clear();
        }
        update(member)
    });
    Ok(wanted.collect())
}

/// Returns the actions that cancel the volume's check and its backup, along with the backups that
/// were started together with it.
pub(crate) fn backup_cancellation(
    state: &State,
    volume: &Volume,
    now: Timestamp,
) -> Vec<StoreAction> {
    const REASON: &str = "it was cancelled";
    let wanted = volume.status.backups.wanted;
    let others = volume.status.together.iter().filter_map(|id| state.volume(*id));
    let along = others.map(|other| &**other).filter(|other| other.status.backups.wanted == wanted);
    let cancel = |stored: &Volume| {
        let mut member = stored.clone();
        let backups = &mut member.status.backups;
        if wanted.is_some() && backups.fault().is_none() {
            backups.cancelled = wanted;
        }
        fail_backup(backups, REASON.to_owned(), now);
        if let Some(id) = backups.checks.wanted.filter(|_| stored.id == volume.id) {
            backups.checks.end(id, Err(ReportedError::new(REASON)), now);
        }
        (member != *stored).then(|| update(member))
    };
    along.chain([volume]).filter_map(cancel).collect()
}

/// Returns the volume, if Shoal manages its data and so may copy and replace it.
pub fn local_volume(state: &State, id: VolumeId) -> Result<&Volume, Failure> {
    let volume = state.volume(id).ok_or_else(|| Failure::not_found("volume", id))?;
    if volume.has_local_data() {
        return Ok(volume);
    }
    Err(Failure::precondition(format!(
        "volume `{}` is on shared storage, a device or a plugin, and not in a node's data root: use the tools of \
         that storage",
        volume.name
    )))
}

pub(super) fn refuse_operation(volume: &Volume) -> Result<(), Failure> {
    let Some(operation) = &volume.status.operation else { return Ok(()) };
    let kind = operation_name(volume, operation);
    let name = &volume.name;
    let or = if operation.step < Step::Activating {
        format!(", or run `shoal volume cancel {name}`")
    } else {
        String::new()
    };
    Err(Failure::precondition(format!(
        "the {kind} of volume `{name}` is in progress: wait for it to finish{or}"
    )))
}

/// Asks for a check of the repository that has the backups of the volume.
pub fn repository_check(
    state: &State,
    request: &CheckRepository,
) -> Result<Vec<StoreAction>, Failure> {
    let mut volume = local_volume(state, request.volume_id)?.clone();
    if volume.status.backups.checks.knows(request.id) {
        return Ok(Vec::new());
    }
    if let Some(why) = backup_obstacle(state, &volume) {
        return Err(Failure::precondition(format!(
            "can't check the repository of volume `{}`: {why}",
            volume.name
        )));
    }
    volume.status.backups.checks.wanted = Some(request.id);
    Ok(vec![update(volume)])
}

/// Returns the credentials for the backup repository.
pub fn backup_credentials(
    state: &State,
    request: &GetBackupCredentials,
) -> Result<Credentials, Failure> {
    state.volume_credentials(&request.0).map_err(Failure::invalid)
}
