//! `volume update`

use super::follow::{Watch, apply, change_policy, interruptible, stopped};
use crate::args::volume::{CopyFlags, UpdateArgs};
use crate::client::Client;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::render::volumes;
use shoal_wire::docker::volume_policy::{CopyPolicy, VolumePolicy};
use shoal_wire::v1::volume::{HolderState, Layout, Volume};
use std::time::{Duration, Instant};

/// The command ends once a problem has lasted for this long. The cluster goes on trying.
const PROBLEM_MAX: Duration = Duration::from_secs(15);
/// The same for a problem that the leader has named. It may be left from the settings before.
const VERDICT_MAX: Duration = Duration::from_secs(2);

pub(super) async fn update(client: &Client, args: &UpdateArgs) -> Result<()> {
    let given = &args.target.volume;
    let (before, policy) =
        change_policy(client, given, |it| set(it, &args.settings, given)).await?;
    let name = &before.name;
    if let Some(apart) = args.settings.apart {
        let stands = if apart { "stands apart from" } else { "is taken at one instant with" };
        print(&format!("Volume `{name}` {stands} the other volumes of its tasks.\n"))?;
    }
    if !args.settings.is_about_copies() {
        return Ok(());
    }
    let Some(copies) = &policy.copies else {
        return print(&format!("Volume `{name}` has no standby copies any more.\n"));
    };
    if before.layout == Layout::Directory {
        eprintln!(
            "Copies need btrfs, so `{name}` is converted first. Its tasks run while the data is \
             copied, and then stop once, briefly."
        );
    }
    if args.settings.failover_within.is_some() && copies.failover_within_ms > 0 {
        eprintln!(
            "WARNING: from now on the tasks of `{name}` are stopped when their node loses contact \
             with the managers. That includes the managers losing their quorum, even if the node \
             is healthy. A failover loses the writes since the last copy, and nobody is asked."
        );
    }
    if args.target.detach {
        return Ok(());
    }
    let hint = format!(
        "To give it up, use `shoal volume update --copies 0 {given}`; during the conversion, first `shoal volume cancel {given}`."
    );
    interruptible(wait(client, &before), &hint).await
}

fn set(policy: &mut VolumePolicy, flags: &CopyFlags, name: &str) -> Result<()> {
    policy.apart = flags.apart.unwrap_or(policy.apart);
    let others = [
        ("copy-every", "every", &flags.copy_every),
        ("size", "size", &flags.size),
        ("bandwidth", "bandwidth", &flags.bandwidth),
        ("failover-within", "failover-within", &flags.failover_within),
    ];
    let copies = policy.copies.get_or_insert_default();
    apply(copies, &[("copies", "count", &flags.copies)])?;
    if copies.count == 0 {
        *copies = CopyPolicy::default();
    }
    apply(copies, &others)?;
    if policy.copies.take_if(|it| it.count == 0).is_some_and(|it| it != CopyPolicy::default()) {
        return Err(CliError::Refused(format!(
            "these settings are for standby copies, and volume `{name}` would have none: add --copies 1"
        )));
    }
    Ok(())
}

/// Waits until the volume is as safe as its policy asks.
async fn wait(client: &Client, before: &Volume) -> Result<()> {
    let (mut watch, mut fine_at) = (Watch::new(client, &before.id), Instant::now());
    loop {
        let now = watch.next().await?;
        let name = &now.name;
        let Some(policy) = &now.policy.copies else {
            return Err(CliError::Refused(format!("the copies of `{name}` were turned off")));
        };
        let ended =
            now.last_operation.as_ref().filter(|_| now.last_operation != before.last_operation);
        if let Some(why) = ended.and_then(|it| it.error.as_ref()) {
            return Err(CliError::Refused(format!(
                "the conversion of `{name}` failed: {why}\nThe data is as it was, and has no copies."
            )));
        }
        let Some(step) = awaited(&now, policy) else {
            let stop = ended.filter(|_| !now.used_by.is_empty()).map(|it| stopped(it.stopped_ms));
            let nodes = Vec::from_iter(now.copies.iter().map(|it| it.node.as_str())).join(", ");
            let armed = if now.failover_armed { " Failover is armed." } else { "" };
            let stop = stop.unwrap_or_default();
            return print(&format!("Volume `{name}` is copied to {nodes}.{armed}{stop}\n"));
        };
        watch.say(&now, step);
        let patience = if now.problem.is_some() { VERDICT_MAX } else { PROBLEM_MAX };
        match problem(&now) {
            None => fine_at = Instant::now(),
            Some(why) if fine_at.elapsed() > patience => {
                return Err(CliError::Refused(format!(
                    "volume `{name}`: {why}\nThe settings are stored, and the cluster keeps trying."
                )));
            }
            Some(_) => {}
        }
    }
}

fn awaited(volume: &Volume, policy: &CopyPolicy) -> Option<String> {
    if let Some(operation) = &volume.operation {
        return Some(volumes::step(volume, operation));
    }
    let unfinished = volume.copies.iter().find(|it| it.as_of.is_none());
    if volume.layout == Layout::Directory {
        Some("waiting for the conversion".to_owned())
    } else if let Some(copy) = unfinished {
        Some(format!("sending the first copy to {}", copy.node))
    } else if volumes::missing_copies(volume) > 0 {
        Some("looking for a node for a copy".to_owned())
    } else if policy.failover_within_ms > 0 && !volume.failover_armed {
        Some("waiting until failover is armed".to_owned())
    } else {
        volume.problem.as_ref().map(|_| "checking the settings".to_owned())
    }
}

fn problem(volume: &Volume) -> Option<String> {
    if volume.node_state != Some(HolderState::Ready) {
        Some(format!("its node {} does not answer", volume.node))
    } else if volume.operation.is_some() {
        None
    } else {
        // The first copy takes as long as its data needs.
        let is_copied = volume.copies.iter().all(|copy| copy.as_of.is_some());
        volumes::problems(volume).next().or(volumes::not_armed(volume).filter(|_| is_copied))
    }
}
