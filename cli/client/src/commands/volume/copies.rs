//! `volume update`

use super::follow::{Step, apply, change_policy, find, interruptible, stopped, watch};
use crate::args::volume::{CopyFlags, UpdateArgs};
use crate::client::Client;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::render::volumes;
use shoal_wire::docker::volume_policy::{CopyPolicy, Protection, SnapshotPolicy, VolumePolicy};
use shoal_wire::v1::volume::{HolderState, Layout, Volume};
use std::time::{Duration, Instant};

/// The command ends once a problem has lasted for this long. The cluster goes on trying.
const PROBLEM_MAX: Duration = Duration::from_secs(15);
/// The command ends once a problem that the leader has named has lasted this long. It does not end
/// at once, because the problem may stem from the previous settings.
const OUTCOME_MAX: Duration = Duration::from_secs(2);

pub(super) async fn update(client: &Client, args: &UpdateArgs) -> Result<()> {
    let given = &args.target.volume;
    let (before, policy) =
        change_policy(client, given, |it| set(it, &args.settings, given)).await?;
    let name = &before.name;
    if let Some(apart) = args.settings.apart {
        let stands = if apart { "is independent of" } else { "is in a consistency group with" };
        print(&format!("Volume `{name}` {stands} the other volumes of its tasks.\n"))?;
    }
    if let Some(has_one) = args.settings.one_writer {
        let writers = if has_one { "only one writer" } else { "several writers" };
        print(&format!("Volume `{name}` may have {writers}.\n"))?;
    }
    if !args.settings.is_about_storage() {
        return Ok(());
    }
    if policy.copies.is_none() && args.settings.is_about_copies() {
        print(&format!("Volume `{name}` has no standby copies any more.\n"))?;
    }
    if !needs_snapshots(&policy) {
        return tell_layout(&find(client, &before.id).await?);
    }
    if before.layout == Layout::Directory {
        eprintln!(
            "Snapshots and standby copies need btrfs, so `{name}` is converted first. Its tasks \
             run while the data is copied, and then stop once, briefly."
        );
    }
    if args.target.detach {
        return Ok(());
    }
    let off = if policy.copies.is_some() { "--copies 0" } else { "--snapshots=false" };
    let hint = format!(
        "To turn this off, use `shoal volume update {off} {given}`; during the conversion, first \
         run `shoal volume cancel {given}`."
    );
    interruptible(wait(client, &before, policy.copies.is_some()), &hint).await
}

fn needs_snapshots(policy: &VolumePolicy) -> bool {
    policy.copies.is_some() || policy.snapshots.as_ref().is_some_and(SnapshotPolicy::is_enabled)
}

/// Reports what happens to a volume's snapshots after its settings were turned off. The leader may
/// have kept the snapshots.
fn tell_layout(volume: &Volume) -> Result<()> {
    let name = &volume.name;
    if needs_snapshots(&volume.policy) {
        print(&format!(
            "Volume `{name}` keeps its snapshots. To turn them off, run `shoal volume update \
             --snapshots=false {name}`.\n"
        ))
    } else if volume.layout == Layout::Btrfs {
        print(&format!(
            "Volume `{name}` has snapshots only until its next move or restore, unless the \
             destination's data root is on btrfs.\n"
        ))
    } else {
        print(&format!("Volume `{name}` has no snapshots.\n"))
    }
}

fn set(policy: &mut VolumePolicy, flags: &CopyFlags, name: &str) -> Result<()> {
    policy.apart = flags.apart.unwrap_or(policy.apart);
    if let Some(has_one) = flags.one_writer {
        policy.one_writer = has_one;
        policy.off = (!has_one).then_some(Protection::OneWriter).into_iter().collect();
    }
    let others = [
        ("copy-every", "every", &flags.copy_every),
        ("bandwidth", "bandwidth", &flags.bandwidth),
        ("failover-within", "failover-within", &flags.failover_within),
    ];
    let sizes = [
        policy.copies.as_ref().map(|copies| copies.size_bytes),
        policy.snapshots.as_ref().map(|snapshots| snapshots.size_bytes),
    ];
    let copies = policy.copies.get_or_insert_default();
    apply(copies, &[("copies", "count", &flags.copies)])?;
    if copies.count == 0 {
        *copies = CopyPolicy::default();
    }
    apply(copies, &others)?;
    if policy
        .copies
        .take_if(|copies| copies.count == 0)
        .is_some_and(|copies| copies != CopyPolicy::default())
    {
        return Err(CliError::Refused(format!(
            "these settings are for standby copies, and volume `{name}` would have none: add --copies 1"
        )));
    }
    if flags.is_about_storage() {
        set_snapshots(policy, flags, sizes.into_iter().flatten().max().unwrap_or(0));
        set_size(policy, flags, name)?;
    }
    Ok(())
}

/// Standby copies and snapshots share one disk image, so whichever feature is enabled gets the
/// volume's existing size.
fn set_snapshots(policy: &mut VolumePolicy, flags: &CopyFlags, size_bytes: u64) {
    if let Some(enabled) = flags.snapshots {
        policy.snapshots = Some(SnapshotPolicy { enabled: Some(enabled), size_bytes: 0 });
    }
    if let Some(snapshots) = policy.snapshots.as_mut().filter(|snapshots| snapshots.is_enabled()) {
        snapshots.size_bytes = size_bytes;
    }
    if let Some(copies) = &mut policy.copies {
        copies.size_bytes = size_bytes;
    }
}

fn set_size(policy: &mut VolumePolicy, flags: &CopyFlags, name: &str) -> Result<()> {
    if flags.size.is_some() && !needs_snapshots(policy) {
        return Err(CliError::Refused(format!(
            "a size applies only to snapshots and standby copies, and volume `{name}` would have \
             neither: add --snapshots or --copies 1"
        )));
    }
    let size = [("size", "size", &flags.size)];
    if let Some(snapshots) = policy.snapshots.as_mut().filter(|snapshots| snapshots.is_enabled()) {
        apply(snapshots, &size)?;
    }
    policy.copies.as_mut().map_or(Ok(()), |copies| apply(copies, &size))
}

/// Waits until the volume has the protection that its policy requires.
async fn wait(client: &Client, before: &Volume, has_copies: bool) -> Result<()> {
    let mut fine_at = Instant::now();
    watch(client, &before.id, |now| {
        let name = &now.name;
        let what = if has_copies { "copies" } else { "snapshots" };
        if !needs_snapshots(&now.policy) || (has_copies && now.policy.copies.is_none()) {
            return Err(CliError::Refused(format!("the {what} of `{name}` were turned off")));
        }
        let ended =
            now.last_operation.as_ref().filter(|_| now.last_operation != before.last_operation);
        if let Some(why) = ended.and_then(|operation| operation.error.as_ref()) {
            return Err(CliError::Refused(format!(
                "the conversion of `{name}` failed: {why}\nThe data is unchanged, and has no \
                 {what}."
            )));
        }
        let Some(step) = awaited(now) else {
            let stop = ended
                .filter(|_| !now.used_by.is_empty())
                .map(|operation| stopped(operation.stopped_ms));
            let nodes = Vec::from_iter(now.copies.iter().map(|copy| copy.node.as_str())).join(", ");
            let armed = if now.failover_armed { " Failover is armed." } else { "" };
            let stop = stop.unwrap_or_default();
            if !has_copies {
                return print(&format!("Volume `{name}` has snapshots.{stop}\n")).map(Step::Done);
            }
            return print(&format!("Volume `{name}` is copied to {nodes}.{armed}{stop}\n"))
                .map(Step::Done);
        };
        let grace = if now.problem.is_some() { OUTCOME_MAX } else { PROBLEM_MAX };
        match problem(now) {
            None => fine_at = Instant::now(),
            Some(why) if fine_at.elapsed() > grace => {
                return Err(CliError::Refused(format!(
                    "volume `{name}`: {why}\nThe settings are stored, and the cluster keeps trying."
                )));
            }
            Some(_) => {}
        }
        Ok(Step::Pending(step))
    })
    .await
}

fn awaited(volume: &Volume) -> Option<String> {
    if let Some(operation) = &volume.operation {
        return Some(volumes::step(volume, operation));
    }
    let unfinished = volume.copies.iter().find(|copy| copy.as_of.is_none());
    let fails_over =
        volume.policy.copies.as_ref().is_some_and(|copies| copies.failover_within_ms > 0);
    if volume.layout == Layout::Directory {
        Some("waiting for the conversion".to_owned())
    } else if let Some(copy) = unfinished {
        Some(format!("sending the first standby copy to {}", copy.node))
    } else if volumes::missing_copies(volume) > 0 {
        Some("looking for a node for a standby copy".to_owned())
    } else if fails_over && !volume.failover_armed {
        Some(match volume.copies.iter().find(|copy| copy.lacks_images) {
            Some(copy) => format!("fetching the tasks' images to {}", copy.node),
            None => "waiting until failover is armed".to_owned(),
        })
    } else {
        volume.problem.as_ref().map(|_| "checking the settings".to_owned())
    }
}

fn problem(volume: &Volume) -> Option<String> {
    if volume.node_state != Some(HolderState::Ready) {
        Some(format!("its node {} does not respond", volume.node))
    } else if volume.operation.is_some() {
        None
    } else {
        // The first copy and the images take time in proportion to their size, so "not armed"
        // counts as a problem only after they are done.
        let is_copied = volume.copies.iter().all(|copy| copy.as_of.is_some() && !copy.lacks_images);
        volumes::problems(volume).next().or(volumes::not_armed(volume).filter(|_| is_copied))
    }
}
