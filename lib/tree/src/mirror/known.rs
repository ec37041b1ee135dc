//! The source side's record of the files that the destination already has.
//!
//! This is only an optimisation: a file that is not recorded here is copied again in full. If a
//! destination file has several hard links, at most one of them is recorded, so an in-place change
//! never alters another recorded file.

use super::step::Digest;
use nix::sys::stat::FileStat;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

/// Memory limit for what one pass records. It is enough for a million files, or for 500 GiB of
/// content.
const KNOWN_BYTES_MAX: usize = 256 << 20;
/// The memory overhead of a map entry, in addition to the name itself.
const ENTRY_BYTES: usize = 192;
/// A file's change time (ctime) is only trusted once it is at least this old. The kernel's clock
/// for files is coarse, some file systems store whole seconds, and a write updates the time before
/// it changes the data.
const SETTLE_TIME: Duration = Duration::from_secs(2);

pub(super) type Directory = BTreeMap<Vec<u8>, Known>;

#[derive(Debug)]
pub(super) enum Known {
    Directory(Directory),
    File {
        /// The source file's `Stamp` when it was copied. The destination's file is up to date as
        /// long as that is unchanged.
        stamp: Option<Stamp>,
        /// The sorted digests of the chunks in the destination file.
        pieces: Vec<Digest>,
    },
}

/// Identifies a version of a file. It relies on the change time, which a task can't set, unlike the
/// modification time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stamp {
    inode: (u64, u64),
    ctime: (i64, i64),
    size: i64,
}

impl Stamp {
    pub(super) fn of(stat: &FileStat) -> Self {
        let ctime = (stat.st_ctime, stat.st_ctime_nsec);
        Self { inode: (stat.st_dev, stat.st_ino), ctime, size: stat.st_size }
    }

    /// Whether the change time is old enough that any change after `now` will produce a different
    /// `Stamp`.
    pub(super) fn is_settled(&self, now: SystemTime) -> bool {
        let since_epoch = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let limit = since_epoch.saturating_sub(SETTLE_TIME);
        self.ctime < (limit.as_secs().cast_signed(), limit.subsec_nanos().into())
    }
}

/// The memory, in bytes, that is left for recording the destination's file names and chunk digests.
pub(super) struct Space(usize);

impl Space {
    pub(super) fn new() -> Self {
        Self(KNOWN_BYTES_MAX)
    }

    /// Reserves the memory to remember a name. Returns `false` if too little is left.
    pub(super) fn take_name(&mut self, name: &[u8]) -> bool {
        self.take(name.len() + ENTRY_BYTES)
    }

    /// Reserves the memory to remember the digests of `count` pieces. Returns `false` if too little
    /// is left.
    pub(super) fn take_pieces(&mut self, count: usize) -> bool {
        self.take(count * size_of::<Digest>())
    }

    fn take(&mut self, bytes: usize) -> bool {
        self.0.checked_sub(bytes).inspect(|left| self.0 = *left).is_some()
    }
}

/// Converts a file's chunk digests to the sorted form in which they are stored.
pub(super) fn sorted(mut pieces: Vec<Digest>) -> Vec<Digest> {
    pieces.sort_unstable();
    pieces.shrink_to_fit();
    pieces
}
