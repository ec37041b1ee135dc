//! A host's own disk: ext4 in a sparse file, on a loop device that only that host has mounted.
//!
//! When a host is killed, its unsynced writes survive in this machine's page cache. A separate file
//! system can be shut down without writing them, which simulates a power cut. This also affects the
//! btrfs images on it, whose dirty pages can no longer be written anywhere.

use nix::errno::Errno;
use nix::sys::stat::major;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// The usual size of a disk. Only what is written takes space on this machine.
pub(crate) const DISK_BYTES: u64 = 64 << 30;

const LOOP_MAJOR: u64 = 7;

// `EXT4_IOC_SHUTDOWN` and `EXT4_GOING_FLAGS_NOLOGFLUSH`, from linux/ext4.h.
const SHUTDOWN: libc::Ioctl = nix::request_code_read!(b'X', 125, size_of::<u32>());
const WITHOUT_FLUSH: u32 = 2;

/// Simulates a power cut. Stops the processes of the host with this init, and discards all their
/// writes that are not synced to the host's disk, which is mounted at `data`. The caller kills the
/// host next.
pub(crate) fn cut_power(init_pid: i32, data: &Path) -> io::Result<()> {
    let root = PathBuf::from(format!("/proc/{init_pid}/root"));
    let disk = File::open(root.join(data.strip_prefix("/").unwrap_or(data)))?;
    // Check that the host's disk is really mounted here. Otherwise the directory is on this
    // machine's own file system, which must never be shut down.
    let device = disk.metadata()?.dev();
    if major(device) != LOOP_MAJOR || device == fs::metadata(data)?.dev() {
        return Err(io::Error::other("its data root is not on its own disk"));
    }
    stop_processes(&root.join("proc"))?;
    let flags = WITHOUT_FLUSH;
    // SAFETY: the request reads a `u32`.
    Errno::result(unsafe { libc::ioctl(disk.as_raw_fd(), SHUTDOWN, &raw const flags) })?;
    Ok(())
}

/// Sends SIGSTOP to every process in `proc`, before the host's disk is shut down. A machine that
/// loses power never sees disk errors, so the processes must not get to report any to other
/// machines.
fn stop_processes(proc: &Path) -> io::Result<()> {
    let entries = fs::read_dir(proc)?.flatten();
    let processes =
        entries.filter(|entry| entry.file_name().to_string_lossy().parse::<u32>().is_ok());
    for process in processes.filter_map(|entry| File::open(entry.path()).ok()) {
        let no_details = std::ptr::null::<libc::siginfo_t>();
        // SAFETY: the call takes a process's directory in /proc, and reads no memory. It fails only
        // if the process has exited.
        unsafe {
            libc::syscall(
                libc::SYS_pidfd_send_signal,
                process.as_raw_fd(),
                libc::SIGSTOP,
                no_details,
                0,
            )
        };
    }
    Ok(())
}
