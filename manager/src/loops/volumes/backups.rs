//! Decides when a backup is due, and records its outcome. A single write marks a scheduled time as
//! handled and requests its backup, so two leaders can't both start it. The same write requests a
//! backup with the same id for the other volumes in the group.

use super::inputs::Inputs;
use shoal_model::cluster::level;
use shoal_model::primitives::error::ReportedError;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::volume::status::{BackupRecord, Backups, MadeBackup};
use shoal_model::volume::{BackupPolicy, DataSource, Repository};
use shoal_model::{Cluster, OperationId, Timestamp, Volume};
use shoal_rules::Pass;
use shoal_rules::data::volumes::changes::{backed_up_with, fail_backup, update};
use shoal_rules::data::volumes::{commands, first_backup, schedule};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long to wait for a primary node that is down, because it may still be running the backup.
const HOLDER_GRACE: Duration = Duration::from_secs(60);

/// Restored data is backed up after this time, in which a wrong restore can be undone without
/// leaving a backup of it.
const RESTORED_WAIT: Duration = Duration::from_secs(300);

/// The maximum time that a backup waits for the backup of another volume in its group, which may
/// hang. After that it runs alone.
const GROUP_GRACE: Duration = Duration::from_secs(300);

pub(super) fn plan(inputs: &Inputs<'_>, volume: &mut Volume, pass: &mut Pass) {
    let Some(policy) = volume.policy.backup.clone() else { return };
    accept_size(&mut volume.status.backups, &policy);
    let Some(id) = volume.status.backups.wanted else {
        return begin_if_due(inputs, volume, &policy, pass);
    };
    let reported = inputs.held(volume).and_then(|held| held.backup.as_ref());
    match outcome(inputs, volume, (id, reported), &policy.repository, pass) {
        Some(Ok(made)) => record(inputs, volume, &policy, id, made),
        Some(Err(err)) => fail_backup(&mut volume.status.backups, err.message, inputs.now),
        None => {
            if let Err(held) = commands::check_backup(inputs.state, volume) {
                fail_backup(&mut volume.status.backups, held.to_string(), inputs.now);
            }
        }
    }
}

/// Asks for a backup of the cluster's state when one is due. The leader's daemon makes it.
pub(super) fn plan_cluster(inputs: &Inputs<'_>, pass: &mut Pass) {
    let idle = inputs.state.cluster().filter(|cluster| cluster.backups.wanted.is_none());
    let Some(stored) = idle else { return };
    let Some(policy) = &stored.backup_policy else { return };
    let times = policy.schedule.as_ref();
    let mut backups = stored.backups.clone();
    schedule::follow_clock(&mut backups, inputs.now);
    match schedule::due_at(&backups, times) {
        Some(due) if due > inputs.now => pass.wake_after(due.since(inputs.now)),
        Some(_) => schedule::begin(&mut backups, times, inputs.new_id(), inputs.now),
        None => {}
    }
    if backups != stored.backups {
        let cluster = Cluster { backups, ..Cluster::clone(stored) };
        pass.actions.push(StoreAction::Update(Object::Cluster(Box::new(cluster))));
    }
}

/// For each backup that the pass's actions start, adds the same backup request for the other
/// volumes in its group.
pub(super) fn take_groups_along(inputs: &Inputs<'_>, actions: &mut Vec<StoreAction>) {
    let is_idle = |volume: &Volume| volume.status.backups.wanted.is_none();
    let mut ids = BTreeMap::new();
    for volume in actions.iter_mut().filter_map(updated_volume) {
        let is_new = inputs.state.volume(volume.id).is_some_and(|stored| is_idle(stored));
        let Some(id) = volume.status.backups.wanted.filter(|_| is_new) else { continue };
        // If several volumes of a group are due in the same pass, all of them use the backup id of
        // the first.
        let id = *ids.entry(volume.id).or_insert(id);
        let others = backed_up_with(inputs.state, volume).into_iter();
        ids.extend(others.filter(|other| is_idle(other)).map(|other| (other.id, id)));
    }
    for volume in actions.iter_mut().filter_map(updated_volume) {
        if let Some(id) = ids.remove(&volume.id) {
            want(inputs, volume, id);
        }
    }
    for (volume_id, id) in ids {
        let Some(stored) = inputs.state.volume(volume_id) else { continue };
        let mut volume = Volume::clone(stored);
        want(inputs, &mut volume, id);
        actions.push(update(volume));
    }
}

fn updated_volume(action: &mut StoreAction) -> Option<&mut Volume> {
    if let StoreAction::Update(Object::Volume(volume)) = action { Some(volume) } else { None }
}

fn want(inputs: &Inputs<'_>, volume: &mut Volume, id: OperationId) {
    let Some(policy) = &volume.policy.backup else { return };
    let is_early = settled_at(inputs, volume).is_none_or(|at| at > inputs.now);
    let backups = &mut volume.status.backups;
    if backups.last_success.is_none() && volume.declared.backup.is_some() {
        backups.first_tried_at.get_or_insert(inputs.now);
        backups.is_provisional = inputs.state.feature_level() >= level::V0_3;
    }
    backups.is_provisional &= is_early;
    schedule::begin(backups, policy.schedule.as_ref(), id, inputs.now);
}

/// A job that a node has reported to be over, and how it has ended.
type Ended<T> = (OperationId, Result<T, ReportedError>);

/// Returns the outcome of the primary node's repository job `id`: either what the node has
/// `reported`, or why it will never report.
pub(super) fn outcome<T: Clone>(
    inputs: &Inputs<'_>,
    volume: &Volume,
    (id, reported): (OperationId, Option<&Ended<T>>),
    repository: &Repository,
    pass: &mut Pass,
) -> Option<Result<T, ReportedError>> {
    if let Some((_, outcome)) = reported.filter(|(ended, _)| *ended == id) {
        return Some(outcome.clone());
    }
    if let Err(err) = inputs.state.volume_credentials(repository) {
        return Some(Err(ReportedError::of(&err)));
    }
    let holder = inputs.state.node_in_words(volume.node_id);
    let lacks_data =
        inputs.report(volume, volume.node_id).is_some_and(|report| report.held.is_none());
    if lacks_data && volume.status.operation.is_none() {
        return Some(Err(ReportedError::new(format!("{holder} does not have the volume's data"))));
    }
    let left = inputs.grace_left(volume.node_id, HOLDER_GRACE)?;
    if left.is_zero() {
        return Some(Err(ReportedError::new(format!("{holder} does not answer"))));
    }
    pass.wake_after(left);
    None
}

/// Whether the primary node can work on the volume's backups now.
pub(super) fn is_possible(inputs: &Inputs<'_>, volume: &Volume) -> bool {
    volume.materialized
        && !volume.is_closed()
        && volume.status.doubt.is_none()
        && inputs.answers(volume.node_id)
}

fn record(
    inputs: &Inputs<'_>,
    volume: &mut Volume,
    policy: &BackupPolicy,
    id: OperationId,
    mut made: MadeBackup,
) {
    if made.lacks_earlier {
        // The repository lacks the earlier backup that a restore test has verified, so that test no
        // longer counts.
        volume.status.restore_tests.last_success = None;
        volume.status.restore_tests.since = None;
    }
    if made.namesake.is_some() && first_backup::has_begun_empty_unasked(inputs.state, volume) {
        volume.status.backups.overlooked = made.namesake;
    }
    let backups = &mut volume.status.backups;
    backups.shrinkage = backups.shrinkage_after(made.size_bytes, policy.size_bytes_min);
    if let Some(shrinkage) = &backups.shrinkage {
        let trouble = shrinkage.describe(made.size_bytes, policy.size_bytes_min);
        made.warn(&format!("the backup {trouble}"));
    }
    if backups.is_provisional && backups.last_success.is_none() {
        made.warn(first_backup::UNSETTLED);
    }
    backups.succeed(BackupRecord { id, at: inputs.now, made });
}

/// Accepts the last backup's size if the changed policy now considers it large enough.
fn accept_size(backups: &mut Backups, policy: &BackupPolicy) {
    let size_bytes = backups.last_success.as_ref().map(|record| record.made.size_bytes);
    if policy.size_bytes_min.is_some() && size_bytes >= policy.size_bytes_min {
        backups.shrinkage = None;
    }
}

fn begin_if_due(inputs: &Inputs<'_>, volume: &mut Volume, policy: &BackupPolicy, pass: &mut Pass) {
    let now = inputs.now;
    schedule::follow_clock(&mut volume.status.backups, now);
    if !is_possible(inputs, volume) {
        return;
    }
    let next = schedule::due_at(&volume.status.backups, policy.schedule.as_ref());
    let next = next.filter(|_| !first_backup::is_awaited(inputs.state, volume));
    let settled_at = settled_at(inputs, volume);
    let first = first_backup::due_at(inputs.state, volume, settled_at);
    let restored = next.and(settled_at).and_then(|_| time_after_restore(volume));
    let Some(mut due) = [next, first, restored].into_iter().flatten().min() else { return };
    if backed_up_with(inputs.state, volume)
        .iter()
        .any(|other| other.status.backups.wanted.is_some())
    {
        let latest = due.plus(GROUP_GRACE);
        due = scheduled_after(policy, due).map_or(latest, |following| following.min(latest));
    }
    if due > now {
        return pass.wake_after(due.since(now));
    }
    want(inputs, volume, inputs.new_id());
}

fn scheduled_after(policy: &BackupPolicy, time: Timestamp) -> Option<Timestamp> {
    policy.schedule.as_ref()?.next_after(time)
}

/// Returns when the first backup of restored or adopted data is due. Until then, the newest backup
/// contains the data that the user has rejected.
fn time_after_restore(volume: &Volume) -> Option<Timestamp> {
    let status = &volume.status;
    let replaced_at = status.history_began_at;
    let is_untried = status.backups.last_success.as_ref()?.at < replaced_at
        && status.backups.last_failure.as_ref().is_none_or(|failure| failure.at <= replaced_at);
    let is_reset =
        status.last_operation.as_ref().is_some_and(|last| last.source == DataSource::Empty);
    (is_untried && !is_reset).then(|| replaced_at.plus(RESTORED_WAIT))
}

/// When the volume has settled enough for its first backup. `None` until the primary node has
/// reported to this leader, because it may have a database that is still starting.
fn settled_at(inputs: &Inputs<'_>, volume: &Volume) -> Option<Timestamp> {
    first_backup::settled_at(inputs.state, volume, inputs.held(volume)?.listening)
}
