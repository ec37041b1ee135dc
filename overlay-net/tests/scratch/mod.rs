//! A directory for a test that mounts namespaces in it.

use nix::mount::{MntFlags, umount2};
use std::path::Path;

/// A temporary directory that is removed when dropped. Mounts on its files are removed first,
/// because they would block the removal.
pub(crate) struct Scratch(tempfile::TempDir);

impl Scratch {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let Ok(files) = std::fs::read_dir(self.path()) else {
            return;
        };
        for file in files.flatten() {
            // Errors are ignored, because most files are not mount points.
            umount2(&file.path(), MntFlags::MNT_DETACH).unwrap_or(());
        }
    }
}
