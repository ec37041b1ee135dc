//! The primary node's local record of its last transfer to each standby. It lets the node detect
//! that its own disk was reverted to a snapshot.
//!
//! Each transfer is noted as an empty file beside the volume's record, named
//! `sent.VOLUME.STANDBY.EPOCH.NUMBER`. That way the note stays with the data through every rename,
//! and can be updated on a full disk.

use super::wire::{Offer, next};
use crate::context::Context;
use crate::error::{Result, VolumeError};
use crate::orders::newer_copy;
use futures_util::future::join_all;
use shoal_model::rpc::Method;
use shoal_model::volume::status::Serial;
use shoal_model::{NodeId, VolumeId};
use shoal_spawn::blocking;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

/// The longest time that an unreachable standby can delay the start of the volume's tasks.
const ASK_WAIT_MAX: Duration = Duration::from_secs(5);
const ASK_PAUSE: Duration = Duration::from_millis(200);

/// Returns a standby that has newer data than the volume in `home`, if there is one.
///
/// If this machine is the only manager, a rollback of its disk also rolls back the cluster's record
/// of the volume. So before the volume is opened after a reboot, the standbys are asked as well.
pub(crate) async fn find_newer(ctx: &Context, home: &Path) -> Result<Option<NodeId>> {
    let mut volume = ctx.volume();
    if volume.status.operation.is_none() && ctx.engine.volume_runs(&volume.name).is_empty() {
        join_all(volume.status.copies.iter_mut().map(|copy| async move {
            let answer = tokio::time::timeout(ASK_WAIT_MAX, ask(ctx, copy.node_id)).await;
            copy.serial = answer.unwrap_or(copy.serial);
        }))
        .await;
    }
    Ok(newer_copy(&volume, &read(ctx, home).await?))
}

/// If a standby has a newer copy, reports the last transfer to that standby that is recorded on
/// this disk. The leader uses the report to detect whether a primary node whose disk was rolled
/// back has recovered its newer data.
pub(crate) async fn report_sent(ctx: &Context) -> Result<()> {
    let volume = ctx.volume();
    let Some(standby) = volume.newer_copy() else { return Ok(()) };
    let Some(local) = ctx.engine.volume_local(&volume.name).await? else { return Ok(()) };
    let sent = read(ctx, &local.home).await?.remove(&standby);
    ctx.report(|report| report.copy_serial = sent);
    Ok(())
}

async fn ask(ctx: &Context, standby: NodeId) -> Option<Serial> {
    loop {
        if let Ok(mut stream) = ctx.open(standby, Method::VolumeSnapshot).await
            && let Ok(Offer { serial, .. }) = next::<Offer>(&mut stream).await
        {
            return serial;
        }
        tokio::time::sleep(ASK_PAUSE).await;
    }
}

/// Reads the serial number of the last transfer to each standby.
pub(super) async fn read(ctx: &Context, home: &Path) -> Result<BTreeMap<NodeId, Serial>> {
    let (volume_id, home) = (ctx.marker.volume_id, home.to_owned());
    blocking(move || notes(&home, volume_id).map_err(VolumeError::disk("read", &home))).await
}

/// Durably records a transfer that is about to begin.
pub(super) async fn note(
    ctx: &Context,
    home: &Path,
    standby: NodeId,
    serial: Serial,
) -> Result<()> {
    let (volume_id, home) = (ctx.marker.volume_id, home.to_owned());
    blocking(move || {
        write(&home, volume_id, standby, serial).map_err(VolumeError::disk("write to", &home))
    })
    .await
}

fn write(home: &Path, volume_id: VolumeId, standby: NodeId, serial: Serial) -> io::Result<()> {
    let path = |Serial { epoch, number }: Serial| {
        home.join(format!("sent.{volume_id}.{standby}.{epoch}.{number}"))
    };
    match notes(home, volume_id)?.remove(&standby) {
        // The higher serial is kept, because the blocking work of a cancelled transfer may run
        // after that of a later one.
        Some(last) => fs::rename(path(last), path(serial.max(last)))?,
        None => fs::write(path(serial), [])?,
    }
    shoal_atomic_file::sync_dir(home)
}

fn notes(home: &Path, volume_id: VolumeId) -> io::Result<BTreeMap<NodeId, Serial>> {
    let prefix = format!("sent.{volume_id}.");
    let parse = |name: &str| -> Option<(NodeId, Serial)> {
        let (standby, serial) = name.strip_prefix(&prefix)?.split_once('.')?;
        let (epoch, number) = serial.split_once('.')?;
        let serial = Serial { epoch: epoch.parse().ok()?, number: number.parse().ok()? };
        Some((standby.parse().ok()?, serial))
    };
    let mut notes = BTreeMap::new();
    for entry in fs::read_dir(home)? {
        if let Some((standby, serial)) = entry?.file_name().to_str().and_then(parse) {
            let last = notes.entry(standby).or_insert(serial);
            *last = serial.max(*last);
        }
    }
    Ok(notes)
}
