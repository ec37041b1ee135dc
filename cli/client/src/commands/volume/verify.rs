//! `volume verify`

use super::follow::{Step, find, interruptible, new_id, watch};
use crate::args::volume::VolumeArg;
use crate::client::Client;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::render::volumes::{snapshot_id, span};
use crate::wait::retry;
use shoal_wire::v1::restore::{NewRehearsal, TEST_RESTORE};

pub(super) async fn verify(client: &Client, args: &VolumeArg) -> Result<()> {
    let volume = find(client, &args.volume).await?;
    let request = NewRehearsal { id: new_id()? };
    retry(client, || client.v1(&TEST_RESTORE, &[&volume.id]).body(&request).send()).await?;
    if args.detach {
        return Ok(());
    }
    interruptible(await_end(client, &volume.id, &request.id), "Running tasks are not affected.")
        .await
}

async fn await_end(client: &Client, volume_id: &str, id: &str) -> Result<()> {
    watch(client, volume_id, |volume| {
        let name = &volume.name;
        if let Some(proof) = volume.last_rehearsal.as_ref().filter(|proof| proof.id == id) {
            return print(&format!(
                "Verified: snapshot {} of volume `{name}` was restored on {} and passed the \
                 restore test in {}.\n",
                snapshot_id(&proof.snapshot),
                proof.node,
                span(proof.took_ms)
            ))
            .map(Step::Done);
        }
        let why = match volume.failed_rehearsal.as_ref().filter(|failure| failure.id == id) {
            Some(failure) => failure.reason.as_str(),
            None if volume.running_rehearsal.as_deref() != Some(id) => {
                "another restore test has replaced it, or the settings have changed"
            }
            None => return Ok(Step::Pending("running the restore test".to_owned())),
        };
        Err(CliError::Refused(format!("the restore test of `{name}` failed: {why}")))
    })
    .await
}
