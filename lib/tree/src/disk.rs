//! How large files are read and written.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// Bytes read from a file at a time.
pub const READ_BYTES: usize = 256 << 10;
/// A large file that will be kept is written back to disk in chunks of this size.
pub const WRITE_BACK_BYTES: u64 = 4 << 20;

/// The disk space that a file uses in addition to its content.
pub const ENTRY_BYTES: u64 = 4 << 10;
/// A [`Pace`] checks for free disk space each time it has counted this many bytes. Smaller jobs
/// never check.
const PACE_BYTES: u64 = 1 << 20;

/// Decides whether bulk writes to the file system of a file may continue. It may block to free up
/// space.
pub type SpaceCheck = Box<dyn Fn(BorrowedFd<'_>) -> bool + Send + Sync>;

static SPACE_CHECK: OnceLock<SpaceCheck> = OnceLock::new();

/// Installs `check` as the free space check for every [`Pace`] in this process. Only the first call
/// has an effect.
pub fn check_space_with(check: SpaceCheck) {
    SPACE_CHECK.get_or_init(|| check);
}

/// Counts the writes of one bulk job, such as unpacking a layer, so that the job fails before the
/// disk is full.
#[derive(Debug, Default)]
pub struct Pace(AtomicU64);

impl Pace {
    /// Call this before writing `bytes` to `file`, or into it if it is a directory. Blocks.
    ///
    /// # Errors
    /// `ENOSPC`, if the remaining disk space is reserved for other uses.
    pub fn admit(&self, file: &impl AsFd, bytes: u64) -> io::Result<()> {
        let before = self.0.fetch_add(bytes, Ordering::Relaxed);
        let is_due = before % PACE_BYTES + bytes >= PACE_BYTES;
        if is_due && SPACE_CHECK.get().is_some_and(|has_space| !has_space(file.as_fd())) {
            return Err(io::Error::from_raw_os_error(libc::ENOSPC));
        }
        Ok(())
    }
}

/// A file whose writes are counted and checked by a [`Pace`].
#[derive(Debug)]
pub struct PacedFile(pub std::fs::File, pub Pace);

impl io::Write for PacedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.1.admit(&self.0, bytes.len() as u64)?;
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Whether `err` says that disk space, quota or inodes have run out.
pub fn is_disk_full(err: &io::Error) -> bool {
    matches!(err.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT))
}

/// Starts writing the file back to disk, so that a later sync has less to wait for. Any failure is
/// reported by that sync.
#[cfg(target_os = "linux")]
pub fn start_write_back(file: &std::fs::File) {
    use std::os::fd::AsRawFd as _;
    // SAFETY: the descriptor is open, and the call takes no pointer.
    unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
}
