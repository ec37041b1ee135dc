//! The size of a directory tree that a container may change at any moment.

use crate::error::Result;
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

/// If a sparse file's length exceeds its allocated size by this much, the allocated size is counted
/// instead. Smaller differences are ignored, because they depend on the file system.
const HOLE_BYTES_MIN: u64 = 64 << 20;

/// Returns the size of all files below a directory, or of one file, excluding large holes. A file
/// with several hard links is counted once, and a file that vanishes is not counted.
///
/// # Errors
/// When the daemon stops meanwhile.
pub async fn tree_bytes(root: PathBuf) -> Result<u64> {
    crate::disk::blocking("disk usage", move || {
        if let Some(file) = root.symlink_metadata().ok().filter(|metadata| metadata.is_file()) {
            return Ok(file.len());
        }
        let mut total = 0_u64;
        let mut linked = BTreeSet::new();
        let mut directories = vec![root];
        while let Some(directory) = directories.pop() {
            for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
                let Ok(file) = entry.metadata() else { continue };
                if file.is_dir() {
                    directories.push(entry.path());
                } else if file.nlink() == 1 || linked.insert((file.dev(), file.ino())) {
                    let stored = file.blocks().saturating_mul(512);
                    let is_sparse = file.len().saturating_sub(stored) >= HOLE_BYTES_MIN;
                    total = total.saturating_add(if is_sparse { stored } else { file.len() });
                }
            }
        }
        Ok(total)
    })
    .await
}
