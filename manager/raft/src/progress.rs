//! Two files, stored next to the segments, that detect when the end of the log has been lost.
//!
//! If the last frames are zeroed or the last segment is missing, the log looks as if they had never
//! been written. So the writer records its position in `progress` after each sync. That file is
//! synced only when a new segment starts: after a power failure it may be behind the log, but it is
//! never ahead. If the file is missing or damaged, the log is accepted as it is.
//!
//! If `progress` was rolled back together with the log, only a leader can detect the loss. Its
//! report is persisted as the empty file `lost`.
//!
//! ```text
//! progress:  segment number u64 | frames u64 | next index u64 | the segment's salt 32 | crc u32
//! ```

use super::crypt::{SALT_BYTES, with_crc, without_crc};
use super::disk::{Disk, DiskFile, read_all};
use super::error::LogError;
use super::segment::{self, Extent};
use std::io;
use std::path::Path;

pub(crate) const FILE_NAME: &str = "progress";
const LOST_NAME: &str = "lost";

/// How far the log has been synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Position {
    /// The number of the last segment.
    pub(crate) segment: u64,
    pub(crate) extent: Extent,
    /// The index that the next entry gets.
    pub(crate) next_index: u64,
}

impl Position {
    fn encode(&self) -> Vec<u8> {
        let words = [self.segment, self.extent.frames, self.next_index].map(u64::to_le_bytes);
        with_crc([words.as_flattened(), &self.extent.salt].concat())
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (segment, rest) = without_crc(bytes)?.split_first_chunk()?;
        let (frames, rest) = rest.split_first_chunk()?;
        let (next_index, rest) = rest.split_first_chunk()?;
        let salt: [u8; SALT_BYTES] = rest.try_into().ok()?;
        Some(Self {
            segment: u64::from_le_bytes(*segment),
            extent: Extent { salt, frames: u64::from_le_bytes(*frames) },
            next_index: u64::from_le_bytes(*next_index),
        })
    }
}

/// Fails if the log in `directory` ends at `found` but is known to have been longer.
pub(crate) fn check(
    disk: &dyn Disk,
    directory: &Path,
    found: Option<Position>,
) -> Result<(), LogError> {
    if disk.open(&directory.join(LOST_NAME)).is_ok() {
        return Err(LogError::Forgetful { path: directory.to_owned() });
    }
    let path = directory.join(FILE_NAME);
    let bytes = disk.open(&path).and_then(|file| read_all(&*file));
    let Some(noted) = bytes.ok().and_then(|bytes| Position::decode(&bytes)) else {
        return Ok(());
    };
    let Some(found) = found.filter(|found| found.segment >= noted.segment) else {
        return Err(LogError::Missing { path: directory.join(segment::file_name(noted.segment)) });
    };
    // Compare positions only if the salt matches, because a restart may rewrite the last segment
    // with a new salt and fewer frames. Compare the frame count first, because later frames may
    // remove entries.
    let is_short = found.extent.salt == noted.extent.salt
        && (found.extent.frames, found.next_index) < (noted.extent.frames, noted.next_index);
    if is_short { Err(LogError::Shortened { path }) } else { Ok(()) }
}

/// Records that a leader has found this member's log to lack an acknowledged entry. The log can
/// never be opened again.
pub(crate) fn note_loss(disk: &dyn Disk, directory: &Path) -> io::Result<()> {
    disk.create(&directory.join(LOST_NAME), 0)?;
    disk.sync_dir(directory)
}

/// Writes the `progress` file. An outdated position is still valid, so the log keeps working if
/// writing this file fails.
pub(crate) struct ProgressFile(Option<Box<dyn DiskFile>>);

impl ProgressFile {
    /// Opens the file, or creates it. Its name is durable after the next sync of the directory.
    pub(crate) fn open(disk: &dyn Disk, directory: &Path) -> Self {
        let path = directory.join(FILE_NAME);
        let is_sound = |file: &dyn DiskFile| {
            read_all(file).is_ok_and(|bytes| Position::decode(&bytes).is_some())
        };
        let sound = disk.open(&path).ok().filter(|file| is_sound(&**file));
        Self(sound.map_or_else(|| disk.create(&path, 0), Ok).inspect_err(warn).ok())
    }

    /// Records a position up to which the log is durable.
    pub(crate) fn note(&mut self, position: &Position) {
        self.attempt(|file| file.write_at(0, &position.encode()));
    }

    pub(crate) fn sync(&mut self) {
        self.attempt(|file| file.sync());
    }

    fn attempt(&mut self, work: impl FnOnce(&mut dyn DiskFile) -> io::Result<()>) {
        if let Some(file) = &mut self.0
            && work(&mut **file).inspect_err(warn).is_err()
        {
            self.0 = None;
        }
    }
}

fn warn(err: &io::Error) {
    tracing::warn!(%err, "failed to record the progress of the Raft log; recording is off until \
         the next start");
}
