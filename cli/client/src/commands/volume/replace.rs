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
    let (node, node_is_off) = (place.node.clone(), place.node_is_off);
    let request = NewOperation { id: new_id()?, kind, node, node_is_off, backup };
    patiently(|| client.v1(&START, &[&volume.id]).body(&request).send()).await?;
    Ok(request.id)
}

pub(super) async fn move_volume(client: &Client, args: &VolumeArg, node: Option<String>) -> Result<()> {
    let volume = find(client, &args.volume).await?;
    let group = with_companions(volume, &mut patiently(|| client.v1(&LIST, &[]).send()).await?);
    interruptible(move_together(client, &group, node, args.detach), &how_to_cancel(&args.volume))
        .await
}

/// A task runs only where all of its volumes are. So this takes from `others` those that must go with `volume`.
pub(super) fn with_companions(volume: Volume, others: &mut Vec<Volume>) -> Vec<Volume> {
    others.retain(|it| it.id != volume.id);
    let mut group = vec![volume];
    let goes_with = |one: &Volume, other: &Volume| {
        one.node_id == other.node_id
            && one.bound_slots.iter().any(|slot| slot.slot > 0 && other.bound_slots.contains(slot))
            && one.used_by.iter().any(|user| other.used_by.contains(user))
    };
    while let Some(at) = others.iter().position(|it| group.iter().any(|ours| goes_with(ours, it))) {
        group.push(others.remove(at));
    }
    group
}

/// Moves volumes to one node. Without `node`, that is the one which the leader chooses for the first.
pub(super) async fn move_together(
    client: &Client,
    group: &[Volume],
    node: Option<String>,
    detach: bool,
) -> Result<()> {
    let (mut place, mut ids) = (PlaceFlags { node, node_is_off: false }, Vec::new());
    for volume in group {
        if !ids.is_empty() {
            eprintln!("{}: it moves too, because the same task mounts it", volume.name);
        }
        let started = start(client, volume, OperationKind::Move, &place, None).await;
        if started.is_err() {
            // The task could run nowhere if only some of its volumes arrived.
            for volume in &group[..ids.len()] {
                patiently(|| client.v1(&CANCEL, &[&volume.id]).send()).await?;
            }
        }
        ids.push(started?);
        if place.node.is_none() {
            let now = find(client, &volume.id).await?;
            place.node = Some(now.operation.map_or(now.node_id, |it| it.node_id));
        }
    }
    for (volume, id) in group.iter().zip(&ids).filter(|_| !detach) {
        follow::operation(client, volume, id).await?;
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

async fn replace(client: &Client, volume: &Volume, kind: OperationKind, args: &ReplaceArgs) -> Result<()> {
    let id = start(client, volume, kind, &args.place, None).await?;
    if args.target.detach {
        return Ok(());
    }
    let following = async { follow::operation(client, volume, &id).await.map(drop) };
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

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_wire::v1::volume::Slot;

    #[test]
    fn volumes_that_tasks_tie_together_move_together() {
        let volume = |name: &str, users: &[&str]| Volume {
            id: name.into(),
            used_by: users.iter().map(|it| format!("{it}.1")).collect(),
            bound_slots: users.iter().map(|it| Slot { service_id: (*it).into(), slot: 1 }).collect(),
            ..Volume::default()
        };
        let mut all = vec![
            volume("dumps", &["dumper"]),
            volume("cache", &["web"]),
            volume("wal", &["db", "dumper"]),
            volume("data", &["db"]),
        ];
        let group = with_companions(volume("data", &["db"]), &mut all);
        assert_eq!(Vec::from_iter(group.iter().map(|it| &it.id)), ["data", "wal", "dumps"]);
        assert_eq!(all.len(), 1);
    }
}
