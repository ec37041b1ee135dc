//! `volume backup`

use super::follow::{
    Step, apply, change_policy, find, how_to_cancel, interruptible, new_id, watch,
};
use crate::args::volume::{BackupArgs, BackupFlags};
use crate::client::Client;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::render::volumes::{APPEND_ONLY, outcome, size, snapshot_id, span};
use crate::wait::retry;
use shoal_wire::docker::volume_policy::VolumePolicy;
use shoal_wire::v1::volume::{
    ACCEPT, BACK_UP, BackUpQuery, CHECK, FinishedBackup, HolderState, NewBackup, Volume,
};

pub(super) async fn back_up(client: &Client, args: &BackupArgs) -> Result<()> {
    let (before, policy) = change_policy(client, &args.target.volume, |policy| {
        let stays_off = args.accept && policy.backup.is_none() && args.settings.to.is_none();
        if args.off || stays_off {
            policy.backup = None;
            return Ok(());
        }
        set(policy, &args.settings, &args.target.volume)
    })
    .await?;
    let name = &before.name;
    if args.accept {
        retry(client, || client.v1(&ACCEPT, &[&before.id]).send()).await?;
    }
    let Some(settings) = &policy.backup else {
        return print(&format!(
            "Volume `{name}` is no longer backed up. Existing backups are kept.\n"
        ));
    };
    let old = before.policy.backup.as_ref();
    if old.is_none_or(|old| (&old.to, &old.schedule) != (&settings.to, &settings.schedule)) {
        let when =
            settings.schedule.as_ref().map(|times| format!("on the schedule `{times}` (UTC)"));
        let when = when.unwrap_or_else(|| "only on request: there is no --schedule".to_owned());
        eprintln!("Volume `{name}` is backed up to {} from now on, {when}.", settings.to);
    }
    if args.accept {
        eprintln!("The backups that are in the repository now belong to volume `{name}`.");
    }
    let hint = how_to_cancel(&args.target.volume);
    if args.check {
        return interruptible(check(client, &before, args.target.detach), &hint).await;
    }
    interruptible(make(client, &before, args), &hint).await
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
        ("keep-all-for", &flags.keep_all_for),
        ("check-every", &flags.check_every),
        ("min-size", &flags.min_size),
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

async fn check(client: &Client, volume: &Volume, detach: bool) -> Result<()> {
    let request = NewBackup { id: new_id()? };
    retry(client, || client.v1(&CHECK, &[&volume.id]).body(&request).send()).await?;
    if detach {
        return Ok(());
    }
    watch(client, &volume.id, |now| {
        let last = now.checks.last.as_ref().map(|check| &check.id);
        if now.checks.running.is_none() || last == Some(&request.id) {
            let what = format!("volume `{}`", now.name);
            return print(&outcome(&now.checks, &what)?).map(Step::Done);
        }
        Ok(Step::Pending(held_up(now, &format!("checking the repository on {}", now.node))))
    })
    .await
}

async fn make(client: &Client, volume: &Volume, args: &BackupArgs) -> Result<()> {
    let detach = args.target.detach;
    // Wait for a running backup first. The new request would replace it, and it can't serve instead
    // of a new one, because it may lack the latest writes.
    let now = watch(client, &volume.id, |now| {
        if now.running_backup.is_some() && !detach {
            return Ok(Step::Pending(held_up(now, "waiting for the backup that is running")));
        }
        Ok(Step::Done(now.clone()))
    })
    .await?;
    let request = NewBackup { id: new_id()? };
    let query = BackUpQuery { apply_to_earlier: args.apply_to_earlier.then_some(true) };
    retry(client, || client.v1(&BACK_UP, &[&volume.id]).query(&query).body(&request).send())
        .await?;
    let along = taken_along(client, &now, &request.id).await?;
    if detach {
        return Ok(());
    }
    let mut outcome = follow(client, volume, &request.id).await;
    for other in &along {
        let next = follow(client, other, &request.id).await;
        // Return the last failure as the command's error, and only print the earlier ones.
        if next.is_err()
            && let Err(earlier) = std::mem::replace(&mut outcome, next)
        {
            earlier.print();
        }
    }
    outcome
}

/// Prints and returns the other volumes of the consistency group that the backup `id` includes.
async fn taken_along(client: &Client, volume: &Volume, id: &String) -> Result<Vec<Volume>> {
    let mut along = Vec::new();
    for other in &volume.together {
        let other = find(client, other).await?;
        let ended = [
            other.last_backup.as_ref().map(|made| &made.id),
            other.failed_backup.as_ref().map(|failed| &failed.id),
        ];
        let name = &other.name;
        if other.running_backup.as_ref() == Some(id) || ended.contains(&Some(id)) {
            eprintln!("{name}: it is backed up too, because a task writes to both volumes");
            along.push(other);
        }
    }
    Ok(along)
}

/// Waits for the end of the backup `id`, and shows it.
async fn follow(client: &Client, volume: &Volume, id: &String) -> Result<()> {
    watch(client, &volume.id, |now| {
        if let Some(made) = now.last_backup.as_ref().filter(|made| made.id == *id) {
            return report(now, made).map(Step::Done);
        }
        let why = match now.failed_backup.as_ref().filter(|failed| failed.id == *id) {
            Some(failed) => failed.reason.as_str(),
            None if now.running_backup.as_ref() != Some(id) => {
                "it was cancelled, because the volume or its settings have changed"
            }
            None => return Ok(Step::Pending(held_up(now, &format!("backing up on {}", now.node)))),
        };
        Err(CliError::Refused(format!("the backup of `{}` failed: {why}", now.name)))
    })
    .await
}

fn held_up(volume: &Volume, text: &str) -> String {
    match volume.node_state {
        Some(HolderState::Ready) => text.to_owned(),
        _ => format!("waiting for {}, which does not respond", volume.node),
    }
}

fn report(volume: &Volume, made: &FinishedBackup) -> Result<()> {
    let name = &volume.name;
    made.warning.iter().for_each(|text| eprintln!("WARNING: volume `{name}`: {text}"));
    if let Some(why) = &made.split {
        eprintln!(
            "WARNING: volume `{name}`: the backup is not crash-consistent with the other volumes \
             of its task: {why}"
        );
    }
    if made.append_only {
        eprintln!("{name}: {APPEND_ONLY}");
    }
    let pause = match made.pause_ms {
        0 => "No task was paused".to_owned(),
        ms => format!("Its tasks were paused for {}", span(ms)),
    };
    print(&format!(
        "Volume `{name}` is backed up as snapshot {}: {} of data, {} added to the repository. {pause}.\n",
        snapshot_id(&made.snapshot),
        size(made.size_bytes),
        size(made.added_bytes)
    ))
}
