//! `volume backup`

use super::follow::{Watch, apply, change_policy, interruptible, new_id};
use crate::args::volume::{BackupArgs, BackupFlags};
use crate::client::Client;
use crate::commands::converge::patiently;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::render::volumes::{size, snapshot_id, span};
use shoal_wire::docker::volume_policy::VolumePolicy;
use shoal_wire::v1::volume::{BACK_UP, FinishedBackup, HolderState, NewBackup, Volume};

pub(super) async fn back_up(client: &Client, args: &BackupArgs) -> Result<()> {
    let (before, policy) = change_policy(client, &args.target.volume, |policy| {
        if args.off {
            policy.backup = None;
            return Ok(());
        }
        set(policy, &args.settings, &args.target.volume)
    })
    .await?;
    let name = &before.name;
    let Some(settings) = &policy.backup else {
        return print(&format!("Volume `{name}` is no longer backed up. Its backups stay.\n"));
    };
    let old = before.policy.backup.as_ref();
    if old.is_none_or(|old| (&old.to, &old.schedule) != (&settings.to, &settings.schedule)) {
        let when =
            settings.schedule.as_ref().map(|times| format!("on the schedule `{times}` (UTC)"));
        let when = when.unwrap_or_else(|| "only on request: there is no --schedule".to_owned());
        eprintln!("Volume `{name}` is backed up to {} from now on, {when}.", settings.to);
    }
    let keeps_older =
        [settings.keep_daily, settings.keep_weekly, settings.keep_monthly, settings.keep_yearly]
            != [0; 4];
    if policy != before.policy
        && keeps_older
        && (settings.keep_last, settings.keep_hourly) == (0, 0)
    {
        eprintln!(
            "WARNING: each backup takes the place of the earlier ones of its day, also if the data \
             was damaged meanwhile: --keep-hourly or --keep-last keeps them"
        );
    }
    interruptible(make(client, &before, args.target.detach), "A backup can't be cancelled.").await
}

fn set(policy: &mut VolumePolicy, flags: &BackupFlags, name: &str) -> Result<()> {
    let backup = policy.backup.get_or_insert_default();
    let given = [
        ("to", &flags.to),
        ("secret", &flags.secret),
        ("schedule", &flags.schedule),
        ("keep-last", &flags.keep_last),
        ("keep-hourly", &flags.keep_hourly),
        ("keep-daily", &flags.keep_daily),
        ("keep-weekly", &flags.keep_weekly),
        ("keep-monthly", &flags.keep_monthly),
        ("keep-yearly", &flags.keep_yearly),
        ("max-pause", &flags.max_pause),
        ("before", &flags.before),
        ("after", &flags.after),
        ("verify", &flags.verify),
        ("verify-every", &flags.verify_every),
    ];
    apply(backup, &given.map(|(key, text)| (key, key, text)))?;
    if backup.to.is_empty() {
        return Err(CliError::Refused(format!(
            "volume `{name}` has no repository yet: name one with --to, such as \
             s3:HOST/BUCKET, sftp:USER@HOST:/PATH or /PATH"
        )));
    }
    Ok(())
}

async fn make(client: &Client, volume: &Volume, detach: bool) -> Result<()> {
    let mut watch = Watch::new(client, &volume.id);
    let held_up = |now: &Volume, text: &str| match now.node_state {
        Some(HolderState::Ready) => text.to_owned(),
        _ => format!("waiting for {}, which does not answer", now.node),
    };
    // The request would replace a backup that is running, and that one may lack the latest writes.
    let mut now = watch.next().await?;
    while now.running_backup.is_some() && !detach {
        watch.say(&now, held_up(&now, "waiting for the backup that is running"));
        now = watch.next().await?;
    }
    let request = NewBackup { id: new_id()? };
    patiently(|| client.v1(&BACK_UP, &[&volume.id]).body(&request).send()).await?;
    if detach {
        return Ok(());
    }
    loop {
        let now = watch.next().await?;
        if let Some(made) = now.last_backup.as_ref().filter(|it| it.id == request.id) {
            return report(&now, made);
        }
        let why = match now.failed_backup.as_ref().filter(|it| it.id == request.id) {
            Some(failed) => failed.reason.as_str(),
            None if now.running_backup.as_ref() != Some(&request.id) => {
                "it was given up, because the volume or its settings have changed"
            }
            None => {
                watch.say(&now, held_up(&now, &format!("backing up on {}", now.node)));
                continue;
            }
        };
        return Err(CliError::Refused(format!("the backup of `{}` failed: {why}", now.name)));
    }
}

fn report(volume: &Volume, made: &FinishedBackup) -> Result<()> {
    made.warning.iter().for_each(|text| eprintln!("WARNING: {text}"));
    let pause = match made.pause_ms {
        0 => "No task was paused".to_owned(),
        ms => format!("Its tasks were paused for {}", span(ms)),
    };
    print(&format!(
        "Volume `{}` is backed up as snapshot {}: {} of data, {} added to the repository. {pause}.\n",
        volume.name,
        snapshot_id(&made.snapshot),
        size(made.size_bytes),
        size(made.added_bytes)
    ))
}
