//! Decides when a volume gets its first backup, for backups that a service declares. Does no I/O.
//!
//! A database can't start from a copy made while it was still creating its files, so the first
//! backup waits until the service has finished starting. When backups are enabled by a command,
//! that command requests the first backup itself.

use super::schedule::RETRY_MAX;
use crate::task::in_rotation;
use shoal_model::cluster::level;
use shoal_model::volume::feed::Listening;
use shoal_model::{Task, TaskState, Timestamp, Volume};
use shoal_store::State;
use std::time::Duration;

/// A task that listens on its port or passes its health check counts as fully started after this
/// time. This is also the retry delay for a failed first backup.
const WAIT_MIN: Duration = Duration::from_secs(3);
/// A task with neither a port nor a health check counts as fully started after this time.
const BLIND_WAIT: Duration = Duration::from_secs(60);
/// Maximum wait for the first backup. After this time, a possibly unusable backup is better than
/// none.
const WAIT_MAX: Duration = Duration::from_secs(600);
/// The period during which an empty first backup is repeated if the task has since written to the
/// volume.
const FILLING_MAX: Duration = Duration::from_secs(600);
/// The disk space that an empty volume can take for its directories.
const EMPTY_BYTES_MAX: u64 = 64 << 10;

/// The warning attached to a backup that was made because the maximum wait had expired.
pub const UNSETTLED: &str = "the volume's service had not finished starting, so it may not start \
     from this backup; another backup is made once the service has started";

/// Whether the volume has had no backup yet. Its schedule then waits for the first one too.
pub fn is_awaited(state: &State, volume: &Volume) -> bool {
    let backups = &volume.status.backups;
    is_declared(state, volume) && backups.last_success.is_none() && backups.last_failure.is_none()
}

/// Returns when the first backup is due, or is to be repeated. The `settled_at` argument is the
/// result of [`settled_at`].
pub fn due_at(state: &State, volume: &Volume, settled_at: Option<Timestamp>) -> Option<Timestamp> {
    if !is_declared(state, volume) {
        return None;
    }
    let backups = &volume.status.backups;
    // Until the first backup, this is the time at which the volume's schedule was set.
    let since = backups.first_tried_at.unwrap_or(backups.handled_until);
    let latest = since.plus(WAIT_MAX);
    let ready_at = settled_at.map_or(latest, |at| at.min(latest));
    let retry = |at: Timestamp| at.plus(at.since(since).clamp(WAIT_MIN, RETRY_MAX));
    match (&backups.last_success, &backups.last_failure) {
        (None, None) => Some(ready_at),
        (None, Some(_)) => Some(ready_at.max(retry(backups.fault()?.at))),
        (Some(_), None) if backups.is_provisional => settled_at,
        (Some(last), None) if last.made.size_bytes == 0 => {
            let is_early = last.at.since(backups.first_tried_at?) < FILLING_MAX;
            let is_filled = volume.status.size_bytes > Some(EMPTY_BYTES_MAX);
            (is_early && is_filled).then_some(settled_at?.max(retry(last.at)))
        }
        (Some(_), _) => None,
    }
}

/// Returns when the volume's data will be ready for a backup, if its tasks keep running as they
/// are. Returns `None` if they are still starting, or if a backup command needs a task. `listening`
/// is the primary node's report.
pub fn settled_at(state: &State, volume: &Volume, listening: Listening) -> Option<Timestamp> {
    // Wait for a running deployment to finish, because it may still have a database migration to
    // run.
    let stack = volume.stack().and_then(|name| state.stack_by_name(name));
    let is_deploying = stack.is_some_and(|stack| {
        stack.current.state.is_running() && stack.undecided_canary().is_none()
    });
    if is_deploying || volume.status.operation.is_some() || listening == Listening::NotYet {
        return None;
    }
    let claimants = state.volume_claimants(volume);
    let writers = claimants.iter().map(|(_, task)| *task).filter(|task| {
        let has_ended = task.desired > TaskState::Running || task.status.state.is_terminal();
        let has_crashed = task.status.state == TaskState::Failed;
        task.spec.writes(&volume.name) && (has_crashed || !has_ended)
    });
    let of_task = |task: &Task| {
        let has_shown = listening == Listening::Yes || task.spec.has_health_check();
        // Measure from the last change of the task's record, which for a serving task is when it
        // began to serve.
        let at = task.serving_since().plus(if has_shown { WAIT_MIN } else { BLIND_WAIT });
        in_rotation(state, task).then_some(at)
    };
    let times = writers.map(of_task).collect::<Option<Vec<_>>>()?;
    let needs_task = volume.policy.backup.as_ref().is_some_and(|policy| policy.before.is_some());
    times.into_iter().max().or((!needs_task).then(|| volume.meta.created_at.plus(WAIT_MIN)))
}

/// Whether the volume started empty without the user choosing that. If so, the user may not know
/// about older backups with its name, which its first backup finds.
pub fn has_begun_empty_unasked(state: &State, volume: &Volume) -> bool {
    let stack = volume.stack().and_then(|name| state.stack_by_name(name));
    let was_chosen = stack.is_some_and(|stack| {
        stack.deployment.options.ignore_existing_data
            || stack.deployment.ignored_data_until >= Some(volume.meta.created_at)
    });
    is_declared(state, volume)
        && volume.status.history_first_epoch == 0
        && volume.status.history.known.is_empty()
        && !was_chosen
        && state.volumes().all(|other| other.id == volume.id || other.name != volume.name)
}

fn is_declared(state: &State, volume: &Volume) -> bool {
    let both = volume.declared.backup.as_ref().zip(volume.policy.backup.as_ref());
    both.is_some_and(|(declared, own)| declared.repository.location == own.repository.location)
        && state.feature_level() >= level::V0_2
}
