//! Moves the volumes off a node before it is drained. The leader supplies the list of volumes.

use super::{follow, replace};
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::wait::retry;
use shoal_wire::v1::review::HELD_VOLUMES;
use shoal_wire::v1::volume::Volume;

/// Moves all volumes off a node. The tasks keep running while their data is copied. `node_id` must
/// be the id of an existing node.
pub(crate) async fn move_away(client: &Client, node_id: &str) -> Result<()> {
    // The list is read again after each move, because a new task may have got a volume there
    // meanwhile.
    let mut volumes = held(client, node_id).await?;
    for Volume { name, used_by, node, .. } in &volumes {
        eprintln!("Moving the volume `{name}` of {} off {node}.", used_by.join(", "));
    }
    while let Some(volume) = volumes.pop() {
        let name = &volume.node;
        let moved = match &volume.operation {
            Some(begun) => follow::operation(client, &volume, &begun.id).await,
            None => replace::move_to(client, &volume, None, false).await.map(drop),
        };
        moved.map_err(|error| {
            CliError::Refused(format!("{error}\nNode `{name}` is not drained."))
        })?;
        volumes = held(client, node_id).await?;
    }
    Ok(())
}

async fn held(client: &Client, node_id: &str) -> Result<Vec<Volume>> {
    let volumes = retry(client, || client.v1(&HELD_VOLUMES, &[node_id]).send()).await;
    volumes.map_err(|error| error.or_old_daemon("move each volume with `shoal volume move`"))
}

pub(crate) async fn interruptible(drain: impl Future<Output = Result<()>>) -> Result<()> {
    let hint =
        "Repeat the command to finish the drain, or cancel a move with `shoal volume cancel`.";
    follow::interruptible(drain, hint).await
}
