//! When a backup is wanted, and how it has ended. One write marks a time as handled and asks for
//! its backup, so no two leaders act on the same time. The same write asks the other volumes of the
//! group for a backup with the same id.

use super::inputs::Inputs;
use shoal_model::command::{Object, StoreAction};
use shoal_model::error::ReportedError;
use shoal_model::volume::status::{BackupRecord, Backups, MadeBackup};
use shoal_model::volume::{BackupPolicy, DataSource, Repository};
use shoal_model::{OperationId, Timestamp, Volume, level};
use shoal_rules::task::in_rotation;
use shoal_rules::volumes::changes::{backed_up_with, fail_backup, update};
use shoal_rules::volumes::commands;
use shoal_rules::{CLOCK_SETBACK_MAX, Pass};
use std::collections::BTreeMap;
use std::time::Duration;

/// A holder that is down may be making the backup all the same, so it is waited for this long.
const HOLDER_GRACE: Duration = Duration::from_secs(60);

/// Bounds of the wait after a failed backup. It is as long as the backup is overdue, and so
/// doubles.
const RETRY_MIN: Duration = Duration::from_secs(60);
const RETRY_MAX: Duration = Duration::from_secs(3_600);

/// The first backup of a declaration begins when a task has served for this long, and is tried
/// again this soon.
const FIRST_WAIT: Duration = Duration::from_secs(3);
/// For this long after it, an empty backup is repeated if the task has filled the volume meanwhile.
const FIRST_FILLING_MAX: Duration = Duration::from_secs(600);
/// The disk space that an empty volume can take for its directories.
const EMPTY_BYTES_MAX: u64 = 64 << 10;

/// Restored data is backed up after this time, in which a wrong restore can be undone without
/// leaving a backup of it.
const RESTORED_WAIT: Duration = Duration::from_secs(300);

/// The longest that a backup waits for that of another volume of its group, which may hang, before
/// it goes alone.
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

/// Adds to the actions of a pass: each backup that they begin is also wanted of the other volumes
/// of its group.
pub(super) fn take_groups_along(inputs: &Inputs<'_>, actions: &mut Vec<StoreAction>) {
    let is_idle = |volume: &Volume| volume.status.backups.wanted.is_none();
    let mut ids = BTreeMap::new();
    for volume in actions.iter_mut().filter_map(updated_volume) {
        let is_new = inputs.state.volume(volume.id).is_some_and(|stored| is_idle(stored));
        let Some(id) = volume.status.backups.wanted.filter(|_| is_new) else { continue };
        // Of the members that are due in one pass, the first gives the id.
        let id = *ids.entry(volume.id).or_insert(id);
        let others = backed_up_with(inputs.state, volume).into_iter();
        ids.extend(others.filter(|other| is_idle(other)).map(|other| (other.id, id)));
    }
    for volume in actions.iter_mut().filter_map(updated_volume) {
        if let Some(id) = ids.remove(&volume.id) {
            want(volume, id, inputs.now);
        }
    }
    for (volume_id, id) in ids {
        let Some(stored) = inputs.state.volume(volume_id) else { continue };
        let mut volume = Volume::clone(stored);
        want(&mut volume, id, inputs.now);
        actions.push(update(volume));
    }
}

fn updated_volume(action: &mut StoreAction) -> Option<&mut Volume> {
    if let StoreAction::Update(Object::Volume(volume)) = action { Some(volume) } else { None }
}

/// All times that were missed make one backup together.
fn want(volume: &mut Volume, id: OperationId, now: Timestamp) {
    let Some(policy) = &volume.policy.backup else { return };
    let backups = &mut volume.status.backups;
    backups.wanted = Some(id);
    if backups.last_success.is_none() && volume.declared.backup.is_some() {
        backups.first_tried_at.get_or_insert(now);
    }
    if scheduled_after(policy, backups.handled_until).is_some_and(|next| next <= now) {
        backups.handled_until = now;
    }
}

/// A job that a node has reported to be over, and how it has ended.
type Ended<T> = (OperationId, Result<T, ReportedError>);

/// The end of the holder's job `id` in the repository: what the holder has `reported`, or why it
/// never will.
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

/// Whether the holder can work on the volume's backups now.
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
        // The backup that was proved is out of reach.
        volume.status.rehearsals.last_success = None;
        volume.status.rehearsals.since = None;
    }
    let backups = &mut volume.status.backups;
    backups.shrinkage = backups.shrinkage_after(made.size_bytes, policy.size_bytes_min);
    if let Some(shrinkage) = &backups.shrinkage {
        let trouble = shrinkage.describe(made.size_bytes, policy.size_bytes_min);
        made.warn(&format!("the backup {trouble}"));
    }
    backups.succeed(BackupRecord { id, at: inputs.now, made });
}

/// Follows a policy that now says that the last backup is large enough.
fn accept_size(backups: &mut Backups, policy: &BackupPolicy) {
    let size_bytes = backups.last_success.as_ref().map(|record| record.made.size_bytes);
    if policy.size_bytes_min.is_some() && size_bytes >= policy.size_bytes_min {
        backups.shrinkage = None;
    }
}

fn begin_if_due(inputs: &Inputs<'_>, volume: &mut Volume, policy: &BackupPolicy, pass: &mut Pass) {
    let now = inputs.now;
    if volume.status.backups.handled_until.since(now) > CLOCK_SETBACK_MAX {
        volume.status.backups.handled_until = now;
    }
    if !is_possible(inputs, volume) {
        return;
    }
    let backups = &volume.status.backups;
    let next = scheduled_after(policy, backups.handled_until);
    let retry = next.and(backups.fault()).map(|failure| {
        failure.at.plus(failure.at.since(backups.handled_until).clamp(RETRY_MIN, RETRY_MAX))
    });
    let first = first_time(inputs, volume, policy);
    let restored = next.and_then(|_| time_after_restore(inputs, volume, policy));
    let Some(mut due) = [next, retry, first, restored].into_iter().flatten().min() else { return };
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
    want(volume, inputs.new_id(), now);
}

fn scheduled_after(policy: &BackupPolicy, time: Timestamp) -> Option<Timestamp> {
    policy.schedule.as_ref()?.next_after(time)
}

/// When restored or adopted data is due. Until then, the newest backup holds the data that the user
/// has rejected.
fn time_after_restore(
    inputs: &Inputs<'_>,
    volume: &Volume,
    policy: &BackupPolicy,
) -> Option<Timestamp> {
    let status = &volume.status;
    let replaced_at = status.history_began_at;
    let is_untried = status.backups.last_success.as_ref()?.at < replaced_at
        && status.backups.last_failure.as_ref().is_none_or(|failure| failure.at <= replaced_at);
    let is_reset =
        status.last_operation.as_ref().is_some_and(|last| last.source == DataSource::Empty);
    let is_due = is_untried && !is_reset && status.operation.is_none();
    (is_due && settled_at(inputs, volume, policy).is_some())
        .then(|| replaced_at.plus(RESTORED_WAIT))
}

/// When the first backup of a declaration is due. A command that turns backups on asks for the
/// first one itself.
fn first_time(inputs: &Inputs<'_>, volume: &Volume, policy: &BackupPolicy) -> Option<Timestamp> {
    let declared = volume.declared.backup.as_ref()?;
    if declared.repository.location != policy.repository.location
        || inputs.state.feature_level() < level::V0_2
        || volume.status.operation.is_some()
    {
        return None;
    }
    let backups = &volume.status.backups;
    let last_try = match (&backups.last_success, &backups.last_failure) {
        (None, None) => None,
        (None, Some(_)) => Some(backups.fault()?.at),
        (Some(last), None) if last.made.size_bytes == 0 => {
            let is_early = last.at.since(backups.first_tried_at?) < FIRST_FILLING_MAX;
            let is_filled = volume.status.size_bytes > Some(EMPTY_BYTES_MAX);
            Some((is_early && is_filled).then_some(last.at)?)
        }
        (Some(_), _) => return None,
    };
    let retry = last_try.map(|at| {
        let overdue = at.since(backups.first_tried_at.unwrap_or(at));
        at.plus(overdue.clamp(FIRST_WAIT, RETRY_MAX))
    });
    Some(settled_at(inputs, volume, policy)?.plus(FIRST_WAIT)).max(retry)
}

/// Since when the volume is worth a first backup. `None`: its tasks are still starting, or a
/// command needs one.
fn settled_at(inputs: &Inputs<'_>, volume: &Volume, policy: &BackupPolicy) -> Option<Timestamp> {
    let state = inputs.state;
    let serving = state.volume_tasks(volume.id).filter(|task| in_rotation(state, task));
    let serving = serving.filter(|task| task.spec.writes(&volume.name) || policy.before.is_none());
    // The record of a serving task last changed when it began to serve.
    let since = serving.map(|task| task.meta.updated_at).min();
    let is_at_rest = state.volume_user(volume).is_none() && policy.before.is_none();
    since.or(is_at_rest.then_some(volume.meta.created_at))
}
