//! `volume move`, `failover`, `reset`, `adopt`, `acknowledge` and `cancel`.
//!
//! The functions that wait for operations return the ids of the volumes whose operations they saw
//! finish.

use super::follow::{self, find, how_to_cancel, interruptible, new_id};
use crate::args::volume::{AdoptArgs, PlaceFlags, ReplaceArgs, VolumeArg};
use crate::client::Client;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::render::volumes;
use crate::wait::retry;
use shoal_wire::v1::ErrorCode;
use shoal_wire::v1::volume::{
    ACKNOWLEDGE, ADOPT, Adoption, CANCEL, LIST, NewOperation, OperationKind, START, StandbyCopy,
    Volume,
};
use shoal_wire::v1::word;

/// Starts an operation, and returns its id.
async fn start(
    client: &Client,
    volume: &Volume,
    kind: OperationKind,
    place: &PlaceFlags,
) -> Result<String> {
    let PlaceFlags { ref node, node_is_off, force } = *place;
    let request =
        NewOperation { id: new_id()?, kind, node: node.clone(), node_is_off, force, backup: None };
    retry(client, || client.v1(&START, &[&volume.id]).body(&request).send()).await?;
    Ok(request.id)
}

pub(super) async fn move_volume(
    client: &Client,
    args: &VolumeArg,
    node: Option<String>,
) -> Result<Vec<String>> {
    let volume = find(client, &args.volume).await?;
    interruptible(move_to(client, &volume, node, args.detach), &how_to_cancel(&args.volume)).await
}

/// Moves a volume. The leader also moves any volumes that a task mounts together with this one.
pub(super) async fn move_to(
    client: &Client,
    volume: &Volume,
    node: Option<String>,
    detach: bool,
) -> Result<Vec<String>> {
    let place = PlaceFlags { node, node_is_off: false, force: false };
    let before = retry(client, || client.v1(&LIST, &[]).send()).await?;
    let id = start(client, volume, OperationKind::Move, &place).await?;
    follow_all(client, (volume, &id), &before, detach).await
}

/// Waits for an operation, and for the operations that the leader started along with it. `before`
/// lists all volumes as they were before the request.
pub(super) async fn follow_all(
    client: &Client,
    (volume, id): (&Volume, &str),
    before: &[Volume],
    detach: bool,
) -> Result<Vec<String>> {
    let all = retry(client, || client.v1(&LIST, &[]).send()).await?;
    let began = all.iter().filter_map(latest).find(|(own, _)| *own == id).map(|(_, at)| at);
    let mut others = Vec::new();
    for other in all.iter().filter(|other| other.id != volume.id) {
        if let Some((other_id, _)) = latest(other).filter(|(_, at)| Some(*at) == began) {
            eprintln!(
                "{}: this volume is moved too, because tasks need both volumes on one node",
                other.name
            );
            others.push((before.iter().find(|old| old.id == other.id).unwrap_or(other), other_id));
        }
    }
    if detach {
        return Ok(Vec::new());
    }
    follow::operation(client, volume, id).await?;
    let mut ended = vec![volume.id.clone()];
    for (other, other_id) in others {
        follow::operation(client, other, other_id).await?;
        ended.push(other.id.clone());
    }
    Ok(ended)
}

/// Returns the id and the start time of the volume's current operation, or else of its most recent
/// one.
fn latest(volume: &Volume) -> Option<(&str, &str)> {
    let running = volume.operation.as_ref().map(|running| (&*running.id, &*running.started_at));
    let ended = volume.last_operation.as_ref();
    running.or(ended.and_then(|ended| Some((&*ended.id, ended.started_at.as_deref()?))))
}

pub(super) async fn fail_over(client: &Client, args: &ReplaceArgs) -> Result<Vec<String>> {
    let volume = find(client, &args.target.volume).await?;
    let is_wanted = |copy: &&StandbyCopy| {
        args.place.node.as_ref().is_none_or(|node| *node == copy.node || *node == copy.node_id)
    };
    // The ages of the copies are printed first, so that a user who has not yet confirmed that the
    // node is off sees them too.
    for copy in volume.copies.iter().filter(is_wanted) {
        let (Some(as_of), Some(age_ms)) = (&copy.as_of, copy.age_ms) else { continue };
        eprintln!(
            "The standby copy on {} is as of {}, {} ago: a failover to it loses what was written \
             since.",
            copy.node,
            volumes::local(as_of),
            volumes::age(age_ms / 1_000)
        );
        if let Some(problem) = &copy.problem {
            eprintln!("WARNING: the standby copy on {} has a problem: {problem}", copy.node);
        }
    }
    replace(client, &volume, OperationKind::Failover, args).await
}

pub(super) async fn reset(client: &Client, args: &ReplaceArgs) -> Result<Vec<String>> {
    replace(client, &find(client, &args.target.volume).await?, OperationKind::Reset, args).await
}

async fn replace(
    client: &Client,
    volume: &Volume,
    kind: OperationKind,
    args: &ReplaceArgs,
) -> Result<Vec<String>> {
    let before = retry(client, || client.v1(&LIST, &[]).send()).await?;
    let id = start(client, volume, kind, &args.place).await?;
    let following = follow_all(client, (volume, &id), &before, args.target.detach);
    interruptible(following, &how_to_cancel(&args.target.volume)).await
}

pub(super) async fn adopt(client: &Client, args: AdoptArgs) -> Result<Vec<String>> {
    let AdoptArgs { from, node, node_is_off, force, target } = args;
    let before = retry(client, || client.v1(&LIST, &[]).send()).await?;
    let request = Adoption { id: new_id()?, node, from, node_is_off, force };
    let (volume, name) = match find(client, &target.volume).await {
        Ok(volume) => (volume.clone(), volume.id),
        Err(CliError::Daemon { code: ErrorCode::NotFound, .. }) => {
            (Volume { id: request.id.clone(), ..Volume::default() }, target.volume.clone())
        }
        Err(error) => return Err(error),
    };
    retry(client, || client.v1(&ADOPT, &[&name]).body(&request).send()).await?;
    let following = follow_all(client, (&volume, &request.id), &before, target.detach);
    interruptible(following, &how_to_cancel(&target.volume)).await
}

pub(super) async fn acknowledge(client: &Client, name: &str) -> Result<()> {
    let volume = find(client, name).await?;
    let Some(at) = &volume.unseen_failover_at else {
        return print(&format!("Volume `{}` has no failover to acknowledge.\n", volume.name));
    };
    retry(client, || client.v1(&ACKNOWLEDGE, &[&volume.id]).send()).await?;
    print(&format!(
        "The failover of `{}` at {} is acknowledged.\n",
        volume.name,
        volumes::local(at)
    ))?;
    // Volumes that older restores and failovers have retained are unrelated to this operation.
    let kept = volume.former.iter().filter(|former| former.kept);
    let newest = kept.clone().map(|former| former.epoch).max();
    let mut kept = kept.filter(|former| Some(former.epoch) == newest);
    kept.try_for_each(|former| print(&format!("{}\n", volumes::set_aside(&volume, former))))
}

pub(super) async fn cancel(client: &Client, name: &str) -> Result<()> {
    let volume = find(client, name).await?;
    let operation = volume.operation.as_ref().map(|operation| word(&operation.kind));
    let backup = volume.running_backup.as_ref().map(|_| "backup".to_owned());
    let check = volume.checks.running.as_ref().map(|_| "check".to_owned());
    let Some(what) = operation.or(backup).or(check) else {
        return Err(CliError::Refused(format!("no operation on volume `{name}` is under way")));
    };
    retry(client, || client.v1(&CANCEL, &[&volume.id]).send()).await?;
    print(&format!("The {what} of `{}` is cancelled.\n", volume.name))
}
