//! Volume changes that are shared by user requests and the leader's loop.

use shoal_model::cluster::level;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::volume::found::Doubt;
use shoal_model::volume::restore_test::RestoreTests;
use shoal_model::volume::status::{Backups, Failure, Outcome};
use shoal_model::volume::{DataSource, Fate, Layout, Operation, Snapshots, Step, VolumePolicy};
use shoal_model::{NodeId, OperationId, Timestamp, Volume};
use shoal_store::State;

/// The action that stores a changed volume.
pub fn update(volume: Volume) -> StoreAction {
    StoreAction::Update(Object::Volume(Box::new(volume)))
}

/// Creates an operation at its first step, for a volume whose primary node is reachable.
pub const fn operation(
    id: OperationId,
    source: DataSource,
    target: NodeId,
    now: Timestamp,
) -> Operation {
    let step = Step::Staging;
    Operation {
        id,
        source,
        target,
        step,
        started_at: now,
        stopped_at: None,
        is_holder_off: false,
        snapshot: None,
        next_epoch: None,
    }
}

/// Returns the operation's user-facing name.
pub fn operation_name(volume: &Volume, operation: &Operation) -> &'static str {
    let earlier = volume.status.former.last().filter(|_| operation.step == Step::Activating);
    match operation.source {
        DataSource::Holder
            if operation.target == earlier.map_or(volume.node_id, |earlier| earlier.node_id) =>
        {
            "conversion"
        }
        DataSource::Holder => "move",
        DataSource::Copy => "failover",
        DataSource::Backup { .. } => "restore",
        DataSource::Empty => "reset",
        DataSource::Local(_) => "adoption",
    }
}

/// Ends the volume's operation. If `error` is set, the operation is abandoned.
pub fn end_operation(volume: &mut Volume, error: Option<String>, now: Timestamp) {
    let Some(Operation { id, source, started_at, stopped_at, .. }) = volume.status.operation.take()
    else {
        return;
    };
    let stopped_for = now.since(stopped_at.unwrap_or(now));
    volume.status.last_operation =
        Some(Outcome { id, source, at: now, stopped_for, error, started_at: Some(started_at) });
}

/// Returns the update for a volume after cluster recovery from a state that may be weeks old. Since
/// then, its operation may have ended or been cancelled, and its primary node may no longer be
/// fenced, or no longer be the primary. Below feature `level` 9, no node could report that.
pub fn after_recovery(stored: &Volume, level: u32, now: Timestamp) -> Option<StoreAction> {
    let mut volume = stored.clone();
    if volume.status.operation.as_ref().is_some_and(|operation| operation.step < Step::Activating) {
        end_operation(&mut volume, Some("the cluster was recovered".to_owned()), now);
    }
    volume.status.is_failover_armed = false;
    // Cancel the removal that was started for the volume's preview.
    if std::mem::take(&mut volume.status.is_discarded) {
        let status = &mut volume.status;
        status.awaits_data = false;
        status.former.retain(|former| former.epoch < stored.epoch);
        status.former.iter_mut().for_each(|former| former.fate = Fate::Keep);
    }
    if level >= shoal_model::cluster::level::V0_2 && volume.has_local_data() {
        volume.status.doubt.get_or_insert(Doubt::Recovered);
    }
    (volume != *stored).then(|| update(volume))
}

/// Marks every copy made before `now` as obsolete, because the volume's data was replaced at that
/// time. The new data has `epoch`.
pub fn forget_history(volume: &mut Volume, epoch: u64, now: Timestamp) {
    let status = &mut volume.status;
    status.history_first_epoch = epoch;
    status.backups.overlooked = None;
    (status.history_began_at, status.size_bytes) = (now, None);
    for copy in &mut status.copies {
        copy.as_of = None;
        copy.snapshots.clear();
    }
}

/// Marks the requested backup as failed, if there is one.
pub fn fail_backup(backups: &mut Backups, reason: String, at: Timestamp) {
    if let Some(id) = backups.abandon() {
        backups.last_failure = Some(Failure { id, at, reason });
    }
}

/// Keeps snapshots enabled for a volume whose standby copies are turned off, unless `policy` turns
/// snapshots off too. Otherwise its next move would turn it back into a plain directory, and its
/// backups would start pausing its tasks.
pub fn keep_snapshots(state: &State, volume: &Volume, policy: &mut VolumePolicy) {
    let ends_copies = volume.policy.copies.is_some() && policy.copies.is_none();
    if ends_copies
        && volume.status.layout == Layout::Btrfs
        && policy.snapshots != Snapshots::Off
        && state.feature_level() >= level::V0_2
    {
        let size_bytes = policy.image_size_bytes().max(volume.policy.image_size_bytes());
        policy.snapshots = Snapshots::On { size_bytes };
    }
}

/// Requests a backup, replacing any that is running.
pub fn want_backup(backups: &mut Backups, id: OperationId, now: Timestamp) {
    fail_backup(backups, "a newer request has replaced it".to_owned(), now);
    backups.wanted = Some(id);
}

/// Returns the other volumes in the group that can be backed up together with this volume.
pub fn backed_up_with<'a>(state: &'a State, volume: &Volume) -> Vec<&'a Volume> {
    let others = volume.status.together.iter().filter_map(|id| state.volume(*id));
    let able = others.filter(|other| {
        other.policy.backup.is_some()
            && other.node_id == volume.node_id
            && other.materialized
            && !other.is_closed()
            && other.status.doubt.is_none()
    });
    able.map(|other| &**other).collect()
}

/// Returns when the volume's last successful backup was requested: that backup contains everything
/// written earlier. In a group, only the volume whose own schedule was due records that time. Once
/// a later backup has been requested, only this backup's end time is known.
pub fn backup_as_of(state: &State, volume: &Volume) -> Option<Timestamp> {
    let ended_at = volume.status.backups.last_success.as_ref()?.at;
    let members = backed_up_with(state, volume).into_iter().chain([volume]);
    let asked_at = members.map(|member| member.status.backups.handled_until).max()?;
    Some(asked_at.min(ended_at))
}

/// Sets the volume's policy, and clears the parts of its status that applied only to the old
/// policy.
pub fn set_policy(volume: &mut Volume, policy: VolumePolicy, is_by_deployer: bool, now: Timestamp) {
    volume.status.has_deployers_commands =
        super::commands::has_deployers(volume, &policy, is_by_deployer);
    super::terms::remember(volume, &policy, now);
    super::terms::note_reduction(volume, &policy, is_by_deployer, now);
    let old = std::mem::replace(&mut volume.policy, policy);
    let new = &volume.policy;
    let status = &mut volume.status;
    let [before, after] = [&old, new].map(|it| it.backup.as_ref());
    if before.map(|it| &it.repository.location) != after.map(|it| &it.repository.location) {
        status.backups.change_repository(!status.history.known.is_empty(), now);
        fail_backup(&mut status.backups, "the volume's repository was changed".to_owned(), now);
    } else if before.map(|it| &it.schedule) != after.map(|it| &it.schedule) {
        // A new schedule's past times don't count as missed backups.
        status.backups.handled_until = now;
    }
    // A successful restore test is valid only for the command and the repository that it used.
    let [proved, to_prove] =
        [before, after].map(|it| it.map(|it| (&it.repository.location, &it.verify)));
    if proved != to_prove {
        status.restore_tests = RestoreTests::default();
    }
    if old.copies != new.copies || old.snapshots != new.snapshots {
        status.problem = None;
        // Forget the last conversion. A new conversion normally waits for a while after the
        // previous one, but that delay is not needed once the settings have changed.
        status.last_operation.take_if(|operation| operation.source == DataSource::Holder);
    }
    if new.copies.is_none() {
        status.copies.clear();
    }
    status.is_failover_armed &=
        new.copies.as_ref().is_some_and(|copies| copies.failover_within.is_some());
}

/// Returns why the primary node can't currently use the volume's backup repository, if there is a
/// reason.
pub fn backup_obstacle(state: &State, volume: &Volume) -> Option<String> {
    let name = &volume.name;
    if volume.policy.backup.is_none() {
        Some(format!(
            "it has no backup repository: set one with `shoal volume backup {name} --to URL`"
        ))
    } else if volume.newer_copy().is_some() {
        Some("a standby copy has newer data than its primary node: see `shoal status`".to_owned())
    } else if volume.status.doubt.is_some() {
        Some("the cluster was recovered, and its node may not have the newest data: see `shoal status`".to_owned())
    } else if volume.status.awaits_data {
        Some("it has no data".to_owned())
    } else {
        let Some(holder) = state.node(volume.node_id) else {
            return Some("its node was removed from the cluster".to_owned());
        };
        holder.is_down().then(|| format!("its node `{}` does not respond", holder.display_name()))
    }
}

/// Whether every backup is bound to fail, because it starts with a command and no service is left
/// whose task could run it.
pub fn has_orphaned_command(state: &State, volume: &Volume) -> bool {
    volume.policy.backup.as_ref().is_some_and(|policy| policy.before.is_some())
        && state.volume_user(volume).is_none()
        && !state.services().any(|service| service.spec.task.mount_of(&volume.name).is_some())
        && volume.users(state.services().map(|service| &**service)).is_empty()
}
