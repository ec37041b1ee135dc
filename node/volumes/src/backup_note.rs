//! The primary node's local record of its last backup. It lets the node detect that its own disk
//! was reverted to a snapshot.
//!
//! The note is an empty file named `backed-up.TIME`, next to the volume's record. It is synced
//! before the backup is reported to the leader. So a note that is older than the backup catalog
//! means that the disk was rolled back.

use crate::error::{Result, VolumeError};
use shoal_model::Timestamp;
use shoal_spawn::blocking;
use std::path::Path;
use std::{fs, io};

const PREFIX: &str = "backed-up.";

/// The time of the last backup of the volume in `home`. It is zero if there was none.
pub(crate) async fn read(home: &Path) -> Result<Timestamp> {
    let home = home.to_owned();
    blocking(move || Ok(last(&home).map_err(VolumeError::disk("read", &home))?.unwrap_or_default()))
        .await
}

/// Durably records a backup. The recorded time never decreases, even if the clock is set back.
pub(crate) async fn write(home: &Path, at: Timestamp) -> Result<()> {
    let home = home.to_owned();
    blocking(move || advance(&home, at).map_err(VolumeError::disk("write to", &home))).await
}

fn advance(home: &Path, at: Timestamp) -> io::Result<()> {
    let path = |at: Timestamp| home.join(format!("{PREFIX}{}", at.0));
    match last(home)? {
        Some(last) => fs::rename(path(last), path(at.max(last)))?,
        None => fs::write(path(at), [])?,
    }
    shoal_atomic_file::sync_dir(home)
}

fn last(home: &Path) -> io::Result<Option<Timestamp>> {
    let parse = |name: &str| name.strip_prefix(PREFIX)?.parse().ok().map(Timestamp);
    let mut newest = None;
    for entry in fs::read_dir(home)? {
        newest = newest.max(entry?.file_name().to_str().and_then(parse));
    }
    Ok(newest)
}
