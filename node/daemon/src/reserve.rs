//! Disk space that a node reserves, so that it can start on a full disk. Everything here blocks.
//!
//! The reserve consists of directories, called pieces, that each occupy some blocks and inodes. It
//! is released one piece at a time and as late as possible, because whatever has filled the disk
//! would use up the released space too.

use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statvfs::statvfs;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

const PIECES: u64 = 12;
const PIECE_BYTES: u64 = 2 << 20;
const PIECE_FILES: u64 = 32;
/// The free space and the free inodes that a start needs, each counted in pieces of the reserve.
/// They are for the daemon's records and its tasks' containers.
const FOR_START: [u64; 2] = [2, 8];
/// The free space and the free inodes that a starting manager needs, each counted in pieces of the
/// reserve. It begins a new 8 MiB segment of its log before it removes the old one.
const FOR_MANAGER: [u64; 2] = [6, 1];

/// The reserve of one data root.
pub(crate) struct Reserve(PathBuf);

/// Pieces of the reserve that were released temporarily. Dropping this value reserves them again,
/// as far as their space is still free.
pub(crate) struct Loan {
    reserve: Reserve,
    pieces: Vec<PathBuf>,
}

impl Reserve {
    pub(crate) fn of(data_root: &Path) -> Self {
        Self(data_root.to_owned())
    }

    /// Creates the missing pieces of the reserve, as far as the disk has space for them.
    pub(crate) fn fill(&self, has_space: impl Fn() -> bool) {
        let is_whole = |piece: &Path| {
            piece.join("0").metadata().is_ok_and(|it| it.blocks() * 512 >= PIECE_BYTES)
        };
        // The reserve is limited to a sixteenth of the disk, so that it does not itself cause a
        // shortage on a tiny disk.
        let bytes = statvfs(&self.0).map_or(0, |it| it.blocks().saturating_mul(it.fragment_size()));
        let wanted =
            self.pieces().take(usize::try_from(bytes / 16 / PIECE_BYTES).unwrap_or(usize::MAX));
        make_all(wanted.filter(|piece| !is_whole(piece)).take_while(|_| has_space()));
    }

    /// Releases as much of the reserve as the daemon and its tasks need to start, if the disk has
    /// too little free.
    pub(crate) fn release_for_start(&self) {
        self.release(FOR_START);
    }

    /// Temporarily releases as much of the reserve as a manager needs to start, if the disk has too
    /// little free.
    pub(crate) fn lend_to_manager(self) -> Loan {
        Loan { pieces: self.release(FOR_MANAGER), reserve: self }
    }

    fn release(&self, [of_space, of_inodes]: [u64; 2]) -> Vec<PathBuf> {
        let Ok(disk) = statvfs(&self.0) else { return Vec::new() };
        let free_bytes = disk.blocks_available().saturating_mul(disk.fragment_size());
        // Btrfs has no fixed number of inodes, and reports none.
        let free_inodes = if disk.files() == 0 { u64::MAX } else { disk.files_available() };
        let lack = of_space
            .saturating_sub(free_bytes / PIECE_BYTES)
            .max(of_inodes.saturating_sub(free_inodes / PIECE_FILES));
        let removed = self.pieces().filter(|piece| fs::remove_dir_all(piece).is_ok());
        let removed: Vec<_> = removed.take(usize::try_from(lack).unwrap_or(0)).collect();
        if !removed.is_empty() {
            // The directory is synced, because a file system reuses freed blocks only after its
            // journal has committed their removal.
            let is_synced = shoal_atomic_file::sync_dir(&self.0.join("reserve")).is_ok();
            tracing::warn!(
                pieces = removed.len(),
                is_synced,
                "the disk is full; using the reserved emergency space"
            );
        }
        removed
    }

    fn pieces(&self) -> impl Iterator<Item = PathBuf> {
        (0..PIECES).map(|number| self.0.join(format!("reserve/{number}")))
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        if !self.pieces.is_empty() {
            make_all(self.pieces.drain(..));
            self.reserve.release_for_start();
        }
    }
}

fn make_all(mut pieces: impl Iterator<Item = PathBuf>) {
    if let Err(err) = pieces.try_for_each(|piece| make(&piece)) {
        tracing::debug!(%err, "failed to reserve all of the emergency disk space");
    }
}

/// Creates one piece of the reserve. Its blocks are allocated while its files keep the length zero,
/// so a copy or a backup of the data root does not grow by them.
fn make(piece: &Path) -> io::Result<()> {
    fs::create_dir_all(piece)?;
    for number in 1..PIECE_FILES {
        File::create(piece.join(number.to_string()))?;
    }
    let file = File::create(piece.join("0"))?;
    Ok(fallocate(&file, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, PIECE_BYTES.cast_signed())?)
}
