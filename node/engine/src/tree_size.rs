//! The size of a directory tree that a container may change at any moment.

use crate::error::Result;
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

/// Sparse files can claim any size, but clients add sizes up as signed 64-bit numbers.
const TREE_BYTES_MAX: u64 = 1 << 53;

/// Bytes of all files below a directory. A file with several names counts once, and one that vanishes not at all.
///
/// # Errors
/// When the daemon stops meanwhile.
pub async fn tree_bytes(root: PathBuf) -> Result<u64> {
    crate::disk::blocking("disk usage", move || {
        let (mut total, mut linked, mut directories) = (0, BTreeSet::new(), vec![root]);
        while let Some(directory) = directories.pop() {
            for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
                let Ok(file) = entry.metadata() else { continue };
                if file.is_dir() {
                    directories.push(entry.path());
                } else if file.nlink() == 1 || linked.insert((file.dev(), file.ino())) {
                    total = TREE_BYTES_MAX.min(total + file.len());
                }
            }
        }
        Ok(total)
    })
    .await
}
