//! What the volumes on a node mean for its drain or removal.

use super::{follow, replace};
use crate::client::Client;
use crate::commands::converge::patiently;
use crate::error::{CliError, Result};
use shoal_wire::docker::container::ContainerSummary;
use shoal_wire::docker::node::Node;
use shoal_wire::v1::volume::{HolderState, LIST, Volume};
use std::collections::BTreeSet;

/// The volumes on a node that replicas of services are bound to.
async fn held(client: &Client, node: &str) -> Result<Vec<Volume>> {
    let node: Node = client.get(&["nodes", node]).json().await?;
    let mut all = patiently(|| client.v1(&LIST, &[]).send()).await?;
    // The task of a global service ends with the drain, and has no other node to go to.
    let is_bound = |it: &Volume| it.bound_slots.iter().any(|slot| slot.slot > 0);
    all.retain(|it| it.node_id == node.id && is_bound(it) && !it.used_by.is_empty());
    Ok(all)
}

fn describe(volume: &Volume) -> String {
    format!("volume `{}` of {}", volume.name, volume.used_by.join(", "))
}

pub(crate) async fn refuse_if_held(client: &Client, node: &str) -> Result<()> {
    let mut volumes = held(client, node).await?;
    // The drain of a node that is down stops nothing.
    volumes.retain(|it| it.node_state != Some(HolderState::Down));
    let Some(first) = volumes.first() else { return Ok(()) };
    let lines: String = volumes.iter().map(|it| format!("  {}\n", describe(it))).collect();
    Err(CliError::Refused(format!(
        "node `{}` is not drained, because tasks have their data on it:\n{lines}Use \
         --move-volumes to move the data first, or --force to stop these tasks until the node is \
         activated.",
        first.node
    )))
}

/// Moves all volumes away before the node is drained, so that their tasks run while the data is copied.
pub(crate) async fn move_away(client: &Client, node: &str) -> Result<()> {
    // The list is read again after each move, because a new task may have got a volume there meanwhile.
    let mut volumes = held(client, node).await?;
    volumes.iter().for_each(|it| eprintln!("Moving the {} off {}.", describe(it), it.node));
    while let Some(volume) = volumes.pop() {
        let name = &volume.node;
        let moved = match &volume.operation {
            Some(begun) => follow::operation(client, &volume, &begun.id).await,
            None => replace::move_to(client, &volume, None, false).await,
        };
        moved.map_err(|error| {
            CliError::Refused(format!("{error}\nNode `{name}` is not drained."))
        })?;
        volumes = held(client, node).await?;
    }
    Ok(())
}

pub(crate) async fn interruptible(drain: impl Future<Output = Result<()>>) -> Result<()> {
    let hint =
        "Repeat the command to finish the drain, or give a move up with `shoal volume cancel`.";
    follow::interruptible(drain, hint).await
}

/// This only feeds a warning, so errors are left to the request that follows.
pub(crate) async fn warn(client: &Client, node: &str) {
    for volume in held(client, node).await.unwrap_or_default() {
        eprintln!(
            "WARNING: the {} is on {}: its tasks stop until the node is activated, or until \
             `shoal volume move {}` has moved it",
            describe(&volume),
            volume.node,
            volume.name
        );
    }
}

/// The warnings for the removal of a node.
pub(crate) async fn left_on(client: &Client, node: &str) -> Vec<String> {
    let note = |it: &Volume| {
        format!(
            "the {} was on that node: its tasks wait for `shoal volume failover`, `restore` or `reset`",
            describe(it)
        )
    };
    held(client, node).await.unwrap_or_default().iter().map(note).collect()
}

/// The volumes on this machine's disk that its running tasks mount. A worker can't ask the managers.
pub(crate) async fn mounted_here(client: &Client) -> BTreeSet<String> {
    let all = client.get(&["containers", "json"]).json::<Vec<ContainerSummary>>().await;
    let tasks =
        all.into_iter().flatten().filter(|it| it.labels.contains_key("com.docker.swarm.task.id"));
    let is_anonymous =
        |name: &str| name.len() == 64 && name.bytes().all(|it| it.is_ascii_hexdigit());
    let local = tasks.flat_map(|it| it.mounts).filter(|it| it.driver == "local");
    local.map(|it| it.name).filter(|name| !is_anonymous(name)).collect()
}
