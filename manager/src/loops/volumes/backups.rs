//! When a backup is wanted, and how it has ended. One write marks a time as handled and asks for its backup, so no two
//! leaders act on the same time.

use super::scene::Scene;
use crate::loops::runner::Pass;
use crate::volumes::changes::fail_backup;
use shoal_model::Volume;
use shoal_model::schedule::Schedule;
use shoal_model::volume::Repository;
use shoal_model::volume::status::{BackupRecord, MadeBackup};
use std::time::Duration;

/// A holder that is down may be making the backup all the same, so it is waited for this long.
const HOLDER_PATIENCE: Duration = Duration::from_secs(60);

/// Bounds of the wait after a failed backup. It is as long as the backup is overdue, and so doubles.
const RETRY_MIN: Duration = Duration::from_secs(60);
const RETRY_MAX: Duration = Duration::from_secs(3_600);

/// A clock that is further behind the handled times was corrected, and the schedule follows it.
const CLOCK_SETBACK_MAX: Duration = Duration::from_secs(3_600);

pub(super) fn plan(scene: &Scene<'_>, volume: &mut Volume, pass: &mut Pass) {
    let Some(policy) = volume.policy.backup.clone() else { return };
    let Some(id) = volume.status.backups.wanted else {
        return policy.schedule.iter().for_each(|it| follow(scene, volume, it, pass));
    };
    let outcome = outcome(scene, volume, &policy.repository, pass);
    let backups = &mut volume.status.backups;
    match outcome {
        Some(Ok(made)) => {
            backups.last_success = Some(BackupRecord { id, at: scene.now, made });
            (backups.wanted, backups.last_failure) = (None, None);
        }
        Some(Err(reason)) => fail_backup(backups, reason, scene.now),
        None => {}
    }
}

fn outcome(
    scene: &Scene<'_>,
    volume: &Volume,
    repository: &Repository,
    pass: &mut Pass,
) -> Option<Result<MadeBackup, String>> {
    let reported = scene.held(volume).and_then(|it| it.backup.as_ref());
    if let Some((_, outcome)) = reported.filter(|(id, _)| volume.status.backups.wanted == Some(*id))
    {
        return Some(outcome.clone());
    }
    if let Err(reason) = scene.state.volume_credentials(repository) {
        return Some(Err(reason));
    }
    let holder = scene.state.node_name(volume.node_id);
    let lacks_data = scene.heard(volume, volume.node_id).is_some_and(|it| it.held.is_none());
    if lacks_data && volume.status.operation.is_none() {
        return Some(Err(format!("node `{holder}` does not have the volume's data")));
    }
    let left = scene.patience_left(volume.node_id, HOLDER_PATIENCE)?;
    if left.is_zero() {
        return Some(Err(format!("node `{holder}` does not answer")));
    }
    pass.wake_after(left);
    None
}

/// All times that were missed make one backup together.
fn follow(scene: &Scene<'_>, volume: &mut Volume, schedule: &Schedule, pass: &mut Pass) {
    let is_possible = volume.materialized && !volume.is_closed() && scene.answers(volume.node_id);
    let (backups, now) = (&mut volume.status.backups, scene.now);
    if backups.handled_until.since(now) > CLOCK_SETBACK_MAX {
        backups.handled_until = now;
    }
    let Some(next) = schedule.next_after(backups.handled_until).filter(|_| is_possible) else {
        return;
    };
    let retry = backups.last_failure.as_ref().map(|failure| {
        failure.at.plus(failure.at.since(backups.handled_until).clamp(RETRY_MIN, RETRY_MAX))
    });
    let due = retry.map_or(next, |retry| retry.min(next));
    if due > now {
        return pass.wake_after(due.since(now));
    }
    backups.wanted = Some(scene.new_id());
    if next <= now {
        backups.handled_until = now;
    }
}
