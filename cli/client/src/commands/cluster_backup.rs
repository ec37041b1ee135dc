//! `shoal swarm backup`, for backups that are stored in a repository.

use crate::args::cluster::StateBackupFlags;
use crate::client::Client;
use crate::commands::volume::new_id;
use crate::commands::{print, short_id};
use crate::error::{CliError, Result};
use crate::render::volumes::{APPEND_ONLY, outcome, size};
use crate::wait::{Changes, Look, retry, wait_until};
use shoal_wire::v1::cluster_backup::{
    ACCEPT, BACK_UP, CHECK, ClusterBackupPolicy, ClusterBackups, INSPECT, SET_POLICY, TURN_OFF,
};
use shoal_wire::v1::volume::NewBackup;
use std::time::Duration;

const LOOK_PERIOD: Duration = Duration::from_millis(200);

pub(super) async fn turn_off(client: &Client) -> Result<()> {
    retry(client, || client.v1(&TURN_OFF, &[]).send()).await?;
    print("The cluster's state is no longer backed up. Existing backups are kept.\n")
}

/// Marks the cluster as production, then continues as [`back_up`] if a repository is set for the
/// cluster state. A cluster that was restored from a file may back up only its volumes.
pub(super) async fn accept(
    client: &Client,
    flags: StateBackupFlags,
    only_checks: bool,
) -> Result<()> {
    retry(client, || client.v1(&ACCEPT, &[]).send()).await?;
    eprintln!(
        "This cluster is now marked as production, and treats the earlier backups as its own."
    );
    if flags.to.is_none() && inspect(client).await?.policy.is_none() {
        return Ok(());
    }
    back_up(client, flags, only_checks).await
}

/// Stores the backup settings given as flags, starts a backup or only a check, and waits for the
/// result.
pub(super) async fn back_up(
    client: &Client,
    flags: StateBackupFlags,
    only_checks: bool,
) -> Result<()> {
    let before = inspect(client).await?.policy.unwrap_or_default();
    let policy = changed(before.clone(), flags);
    if policy.to.is_empty() {
        return Err(CliError::refused(
            "no backup repository is set for the cluster's state: specify one with --to, or back \
             up to a file with --key-file",
        ));
    }
    if policy != before {
        retry(client, || client.v1(&SET_POLICY, &[]).body(&policy).send()).await?;
        let when = policy.schedule.as_ref().map(|times| format!("on the schedule `{times}` (UTC)"));
        let when = when.unwrap_or_else(|| "only on request: there is no --schedule".to_owned());
        eprintln!("The cluster's state is backed up to {} from now on, {when}.", policy.to);
    }
    let request = NewBackup { id: new_id()? };
    if only_checks {
        return check(client, &request).await;
    }
    retry(client, || client.v1(&BACK_UP, &[]).body(&request).send()).await?;
    let now = wait_until(Changes::every(LOOK_PERIOD), async || {
        let now = inspect(client).await?;
        let is_made = now.last_backup.as_ref().is_some_and(|made| made.id == request.id);
        let is_running = now.running_backup.as_ref() == Some(&request.id);
        Ok(if is_running && !is_made { Look::Pending } else { Look::Done(now) })
    })
    .await?;
    if let Some(made) = now.last_backup.filter(|backup| backup.id == request.id) {
        made.warning.iter().for_each(|text| eprintln!("WARNING: {text}"));
        if made.append_only {
            eprintln!("Note: {APPEND_ONLY}");
        }
        let snapshot = short_id(&made.snapshot);
        let all = size(made.size_bytes);
        let new = size(made.added_bytes);
        return print(&format!(
            "The cluster's state is backed up as snapshot {snapshot}: {all}, of which {new} is new.\n"
        ));
    }
    let failed = now.failed_backup.filter(|failed| failed.id == request.id);
    let replaced =
        || "it was superseded by another backup, or the settings have changed".to_owned();
    let why = failed.map_or_else(replaced, |failed| failed.reason);
    Err(CliError::Refused(format!("the backup of the cluster's state failed: {why}")))
}

async fn check(client: &Client, request: &NewBackup) -> Result<()> {
    retry(client, || client.v1(&CHECK, &[]).body(request).send()).await?;
    let now = wait_until(Changes::every(LOOK_PERIOD), async || {
        let now = inspect(client).await?;
        let is_running = now.checks.running.is_some() || now.running_rehearsal.is_some();
        Ok(if is_running { Look::Pending } else { Look::Done(now) })
    })
    .await?;
    let checked = outcome(&now.checks, "the cluster's state")?;
    print(&checked)?;
    match now.failed_rehearsal {
        None => print(
            "Verified: the last backup was read back, and the cluster state in it is intact.\n",
        ),
        Some(failed) => {
            Err(CliError::Refused(format!("the restore test has failed: {}", failed.reason)))
        }
    }
}

async fn inspect(client: &Client) -> Result<ClusterBackups> {
    retry(client, || client.v1(&INSPECT, &[]).send()).await
}

fn changed(old: ClusterBackupPolicy, flags: StateBackupFlags) -> ClusterBackupPolicy {
    ClusterBackupPolicy {
        to: flags.to.unwrap_or(old.to),
        secret: flags.secret.or(old.secret),
        schedule: flags.schedule.or(old.schedule).filter(|times| !times.is_empty()),
        keep_last: flags.keep_last.unwrap_or(old.keep_last),
        keep_hourly: flags.keep_hourly.unwrap_or(old.keep_hourly),
        keep_daily: flags.keep_daily.unwrap_or(old.keep_daily),
        keep_weekly: flags.keep_weekly.unwrap_or(old.keep_weekly),
        keep_monthly: flags.keep_monthly.unwrap_or(old.keep_monthly),
        keep_yearly: flags.keep_yearly.unwrap_or(old.keep_yearly),
        keep_all_for_ms: flags.keep_all_for.or(old.keep_all_for_ms),
        check_every_ms: flags.check_every.or(old.check_every_ms),
        verify_every_ms: flags.verify_every.or(old.verify_every_ms),
    }
}
