//! Moves a volume off a node that is being replaced, by the method that the leader has chosen.

use super::{follow, replace, restore};
use crate::args::volume::{
    ChoiceFlags, PlaceFlags, ReplaceArgs, RepositoryFlags, RestoreArgs, VolumeArg,
};
use crate::client::Client;
use crate::error::Result;
use shoal_wire::v1::replacement::{HeldVolume, Rescue};

/// Waits for any operation that an earlier command or the leader has started on the volume. If that
/// operation fails, the failure is only printed, because the volume is then unchanged.
pub(crate) async fn await_operation(client: &Client, id: &str) -> Result<()> {
    let volume = follow::find(client, id).await?;
    if let Some(begun) = &volume.operation
        && let Err(error) = follow::operation(client, &volume, &begun.id).await
    {
        eprintln!("{error}");
    }
    Ok(())
}

/// Moves, fails over or restores the volume, and waits for that. It never forces an operation, and
/// resets nothing.
///
/// `target` is the node to which the volume is moved or restored. Without it, the leader chooses
/// the node.
pub(crate) async fn carry_out(
    client: &Client,
    volume: &HeldVolume,
    target: Option<String>,
    node_is_off: bool,
) -> Result<()> {
    let place = |node| PlaceFlags { node, node_is_off, force: false };
    match volume.rescue {
        Rescue::Move => {
            let found = follow::find(client, &volume.id).await?;
            replace::move_to(client, &found, target, false).await.map(drop)
        }
        Rescue::Failover => {
            let args = ReplaceArgs {
                place: place(volume.copy_node_id.clone()),
                target: VolumeArg { detach: false, volume: volume.id.clone() },
            };
            replace::fail_over(client, &args).await.map(drop)
        }
        Rescue::Restore => {
            let args = RestoreArgs {
                repository: RepositoryFlags { from: None, secret: None },
                choice: ChoiceFlags { at: None, snapshot: None, prefer: None },
                only: false,
                new_name: None,
                all: false,
                place: place(target),
                detach: false,
                volume: Some(volume.id.clone()),
            };
            restore::restore(client, &args).await.map(drop)
        }
        Rescue::Emptied | Rescue::PerNode | Rescue::Stranded => Ok(()),
    }
}
