//! `volume move`, `failover`, `reset` and `cancel`.

use super::follow::{self, find, how_to_cancel, interruptible, new_id};
use crate::args::volume::{PlaceFlags, ReplaceArgs, VolumeArg};
use crate::client::Client;
use crate::commands::converge::patiently;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::render::volumes;
use shoal_wire::v1::volume::{
    BackupSource, CANCEL, LIST, NewOperation, OperationKind, START, StandbyCopy, Volume,
};
use shoal_wire::v1::word;

/// Starts an operation, and returns its id.
pub(super) async fn start(
    client: &Client,
    volume: &Volume,
    kind: OperationKind,
    place: &PlaceFlags,
    backup: Option<BackupSource>,
) -> Result<String> {
    let PlaceFlags { ref node, node_is_off, force } = *place;
    let request =
        NewOperation { id: new_id()?, kind, node: node.clone(), node_is_off, force, backup };
    patiently(|| client.v1(&START, &[&volume.id]).body(&request).send()).await?;
    Ok(request.id)
}

pub(super) async fn move_volume(
    client: &Client,
    args: &VolumeArg,
    node: Option<String>,
) -> Result<()> {
    let volume = find(client, &args.volume).await?;
    interruptible(move_to(client, &volume, node, args.detach), &how_to_cancel(&args.volume)).await
}

/// Moves a volume. The leader also moves those that a task mounts together with it.
pub(super) async fn move_to(
    client: &Client,
    volume: &Volume,
    node: Option<String>,
    detach: bool,
) -> Result<()> {
    let place = PlaceFlags { node, node_is_off: false, force: false };
    let id = start(client, volume, OperationKind::Move, &place, None).await?;
    let all = patiently(|| client.v1(&LIST, &[]).send()).await?;
    let moving = all.iter().filter_map(|it| Some((it, it.operation.as_ref()?)));
    let began = moving.clone().find(|(_, it)| it.id == id).map(|(_, it)| &it.started_at);
    let others: Vec<_> =
        moving.filter(|(_, it)| it.id != id && Some(&it.started_at) == began).collect();
    for (other, _) in &others {
        eprintln!("{}: it moves too, because a task mounts both", other.name);
    }
    if detach {
        return Ok(());
    }
    follow::operation(client, volume, &id).await?;
    for (other, operation) in others {
        follow::operation(client, other, &operation.id).await?;
    }
    Ok(())
}

pub(super) async fn fail_over(client: &Client, args: &ReplaceArgs) -> Result<()> {
    let volume = find(client, &args.target.volume).await?;
    let is_wanted = |it: &&StandbyCopy| {
        args.place.node.as_ref().is_none_or(|node| *node == it.node || *node == it.node_id)
    };
    // This comes first, so that it is also read by somebody who has not confirmed yet that the node is off.
    for copy in volume.copies.iter().filter(is_wanted) {
        let (Some(as_of), Some(age_ms)) = (&copy.as_of, copy.age_ms) else { continue };
        eprintln!(
            "The copy on {} is as of {}, {} ago: a failover to it loses what was written since.",
            copy.node,
            volumes::local(as_of),
            volumes::age(age_ms / 1_000)
        );
    }
    replace(client, &volume, OperationKind::Failover, args).await
}

pub(super) async fn reset(client: &Client, args: &ReplaceArgs) -> Result<()> {
    replace(client, &find(client, &args.target.volume).await?, OperationKind::Reset, args).await
}

async fn replace(
    client: &Client,
    volume: &Volume,
    kind: OperationKind,
    args: &ReplaceArgs,
) -> Result<()> {
    let id = start(client, volume, kind, &args.place, None).await?;
    if args.target.detach {
        return Ok(());
    }
    let following = follow::operation(client, volume, &id);
    interruptible(following, &how_to_cancel(&args.target.volume)).await
}

pub(super) async fn cancel(client: &Client, name: &str) -> Result<()> {
    let volume = find(client, name).await?;
    let Some(operation) = &volume.operation else {
        return Err(CliError::Refused(format!("no operation on volume `{name}` is under way")));
    };
    patiently(|| client.v1(&CANCEL, &[&volume.id]).send()).await?;
    print(&format!("The {} of `{}` is cancelled.\n", word(&operation.kind), volume.name))
}
