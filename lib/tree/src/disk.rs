//! How large files are read and written.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// Bytes read from a file at a time.
pub const READ_BYTES: usize = 256 << 10;
/// A large file that will be kept goes to the disk in pieces of this size.
pub const WRITE_BACK_BYTES: u64 = 4 << 20;

/// What a file takes besides its content.
pub const ENTRY_BYTES: u64 = 4 << 10;
/// A [`Pace`] checks for free disk space each time it has counted this many bytes. Smaller jobs
/// never check.
const PACE_BYTES: u64 = 1 << 20;

/// Decides whether bulk writes to the file system of a file may continue. It may block to free up
/// space.
pub type SpaceCheck = Box<dyn Fn(BorrowedFd<'_>) -> bool + Send + Sync>;

static SPACE_CHECK: OnceLock<SpaceCheck> = OnceLock::new();

/// From now on, every [`Pace`] of this process asks `check`. Only the first call counts.
pub fn check_space_with(check: SpaceCheck) {
    SPACE_CHECK.get_or_init(|| check);
}

/// Counts the writes of one bulk job, such as a layer, so that it ends before the disk is full.
#[derive(Debug, Default)]
pub struct Pace(AtomicU64);

impl Pace {
    /// Comes before `bytes` are written to `file` or into that directory. Blocks.
    ///
    /// # Errors
    /// `ENOSPC`, if the rest of the disk is kept for others.
    pub fn admit(&self, file: &impl AsFd, bytes: u64) -> io::Result<()> {
        let before = self.0.fetch_add(bytes, Ordering::Relaxed);
        let is_due = before % PACE_BYTES + bytes >= PACE_BYTES;
        if is_due && SPACE_CHECK.get().is_some_and(|has_space| !has_space(file.as_fd())) {
            return Err(io::Error::from_raw_os_error(libc::ENOSPC));
        }
        Ok(())
    }
}

/// A file that is written at a [`Pace`].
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

/// Lets the disk work on a file now, so that a later sync has less to wait for. That sync also
/// reports any failure.
#[cfg(target_os = "linux")]
pub fn start_write_back(file: &std::fs::File) {
    use std::os::fd::AsRawFd as _;
    // SAFETY: the descriptor is open, and the call takes no pointer.
    unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
}
