//! Setting the backup policy for the cluster's own state, and requesting a backup or a check.

use crate::{Failure, validate};
use shoal_model::control::request::SetClusterBackup;
use shoal_model::volume::checks::StateRestoreTests;
use shoal_model::{Cluster, OperationId, Timestamp};
use shoal_store::State;

/// Maximum bytes of a schedule's times.
const SCHEDULE_BYTES_MAX: usize = 256;

/// Checks the schedule and the periods of a new policy.
pub fn check_policy(request: &SetClusterBackup) -> Result<(), Failure> {
    let policy = request.0.as_deref();
    if let Some(schedule) = policy.and_then(|policy| policy.schedule.as_ref()) {
        let invalid = |why: String| Failure::invalid(format!("`Schedule`: {why}"));
        if schedule.times.len() > SCHEDULE_BYTES_MAX {
            return Err(invalid(format!("at most {SCHEDULE_BYTES_MAX} characters are allowed")));
        }
        schedule.check_times().map_err(|err| invalid(err.to_string()))?;
    }
    if let Some(policy) = policy {
        validate::check_period("CheckEvery", policy.check_every)?;
        validate::check_period("VerifyEvery", policy.verify_every)?;
    }
    Ok(())
}

/// Gives the cluster its new policy.
pub fn set_policy(
    state: &State,
    cluster: &mut Cluster,
    request: &SetClusterBackup,
    now: Timestamp,
) -> Result<(), Failure> {
    let policy = request.0.as_deref().cloned();
    let before = std::mem::replace(&mut cluster.backup_policy, policy.clone());
    let own = policy.as_ref().map(|policy| &policy.repository);
    own.map_or(Ok(()), |own| state.check_cluster_repository(own)).map_err(Failure::invalid)?;
    // The records of backups and restore tests are about one repository, so they are reset when its
    // location changes.
    if before.map(|it| it.repository.location).as_ref() != own.map(|it| &it.location) {
        cluster.backups.abandon();
        cluster.backups.change_repository(true, now);
        cluster.restore_tests = StateRestoreTests::default();
    }
    Ok(())
}

/// Requests a backup, unless an earlier attempt has already done so.
pub fn want_backup(cluster: &mut Cluster, id: OperationId, now: Timestamp) -> Result<(), Failure> {
    if cluster.backup_policy.is_none() {
        return Err(Failure::precondition(
            "the cluster's state has no backup repository: set one with `shoal swarm backup --to \
             URL`",
        ));
    }
    let backups = &mut cluster.backups;
    let ended = [
        backups.last_success.as_ref().map(|last_success| last_success.id),
        backups.last_failure.as_ref().map(|failure| failure.id),
    ];
    if backups.wanted != Some(id) && !ended.contains(&Some(id)) {
        backups.abandon();
        (backups.wanted, backups.handled_until) = (Some(id), now);
    }
    Ok(())
}

/// Requests a check and a restore test, unless an earlier attempt has already done so.
pub fn want_check(cluster: &mut Cluster, id: OperationId) -> Result<(), Failure> {
    if cluster.backups.last_success.is_none() {
        return Err(Failure::precondition(
            "the cluster's state has no backup to check: create one with `shoal swarm backup`",
        ));
    }
    if !cluster.backups.checks.knows(id) {
        cluster.backups.checks.wanted = Some(id);
        cluster.restore_tests.wanted = Some(id);
    }
    Ok(())
}
