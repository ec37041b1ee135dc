//! Identifies processes through `/proc`, for the shim and for its client.

use std::os::fd::{AsRawFd as _, OwnedFd};
use std::{fs, io};

/// The id of the present boot.
pub(crate) fn boot_id() -> io::Result<String> {
    Ok(fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

/// Returns an identifier for the current boot. It also changes when a machine that is itself a
/// container restarts.
///
/// # Errors
/// `/proc` can't be read.
pub fn boot_name() -> io::Result<String> {
    Ok(format!("{}.{}", boot_id()?, start_ticks(1).unwrap_or_default()))
}

/// When process `pid` started, in clock ticks since boot. Together with the pid, this identifies
/// one process of this boot.
pub(crate) fn start_ticks(pid: u32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The process name, in parentheses, may contain any character. The start time is the 20th field
    // after it.
    let (_, fields) = stat.rsplit_once(')')?;
    fields.split_whitespace().nth(19)?.parse().ok()
}

/// Returns a process's id as `/proc` shows it. The shim is usually process 1 of a PID namespace, so
/// its system calls use different ids.
pub(crate) fn host_pid(pidfd: &OwnedFd) -> Option<u32> {
    let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", pidfd.as_raw_fd())).ok()?;
    info.lines().find_map(|line| line.strip_prefix("Pid:"))?.trim().parse().ok()
}

pub(crate) fn own_host_pid() -> Option<u32> {
    fs::read_link("/proc/self").ok()?.to_str()?.parse().ok()
}
