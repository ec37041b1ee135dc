//! How large files are read and written.

use std::io;

/// Bytes read from a file at a time.
pub const READ_BYTES: usize = 256 << 10;
/// A large file that will be kept goes to the disk in pieces of this size.
pub const WRITE_BACK_BYTES: u64 = 4 << 20;

/// Whether `err` says that no room, quota or inode is left.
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
