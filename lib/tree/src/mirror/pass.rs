//! The parameters and the result of a copy pass.

use serde::{Deserialize, Serialize};
use std::io;
use std::time::Instant;
use tokio_util::sync::CancellationToken;

/// Creating a file costs about as much time and space as writing this many bytes.
pub(super) const ENTRY_WEIGHT_BYTES: u64 = 16 << 10;
/// If a pass does less work than this, another early pass is not worthwhile.
const SETTLED_BYTES: u64 = 1 << 20;

/// The kind of pass, which determines whether the source may change while it is copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pass {
    /// The source may change, so the copy may be torn.
    Early,
    /// All writers are frozen or stopped, so the copy is exact. A change that the pass notices is
    /// an error.
    Last,
}

/// The limits at which a pass is aborted. By default there are none.
#[derive(Debug, Clone, Default)]
pub struct Limits {
    pub cancel: CancellationToken,
    pub deadline: Option<Instant>,
    /// The space that must stay free on the destination's file system, give or take a few MiB.
    pub free_bytes_min: u64,
}

/// Statistics about one pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Summary {
    /// The number of directory entries, of any file type.
    pub entries: u64,
    /// The number of files that the pass had to examine.
    pub changed_entries: u64,
    pub read_bytes: u64,
    /// The bytes of content that the destination lacked. Blocks that are shared by reflink don't
    /// count.
    pub sent_bytes: u64,
}

impl Limits {
    pub(super) fn check(&self) -> io::Result<()> {
        if self.cancel.is_cancelled() {
            Err(io::Error::other("the copy was cancelled"))
        } else if self.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            Err(io::Error::new(io::ErrorKind::TimedOut, "the copy timed out"))
        } else {
            Ok(())
        }
    }
}

impl Summary {
    /// Whether another early pass would barely shorten the final pass.
    pub fn is_settled(&self, previous: &Self) -> bool {
        let work =
            |it: &Self| it.read_bytes + it.sent_bytes + it.changed_entries * ENTRY_WEIGHT_BYTES;
        work(self) < SETTLED_BYTES || work(self) > work(previous) / 4 * 3
    }
}
