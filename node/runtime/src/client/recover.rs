//! Cleans up after a shim, and waits for its process to end.

use super::error::ShimError;
use super::processes;
use crate::Bundle;
use crate::stream_fd::watched;
use nix::errno::Errno;
use std::fs;
use std::io;
use std::os::fd::{FromRawFd as _, OwnedFd};
use std::time::Duration;
use tokio::io::Interest;
use tokio::time::timeout;

/// How long a shim may take to exit on request.
const END_TIMEOUT: Duration = Duration::from_secs(10);

/// Kills and removes everything that runs from a bundle. The exit record is kept for later queries.
pub(super) async fn clean_up(bundle: &Bundle) -> Result<(), ShimError> {
    let Some(state) = processes::find(bundle).map_err(|e| bundle.io("look for", e))? else {
        return Ok(());
    };
    let task = shoal_spawn::spawn_blocking(move || processes::destroy(&state));
    match task.await {
        Ok(result) => result.map_err(|source| bundle.io("clean up after", source))?,
        Err(error) => return Err(bundle.io("clean up after", io::Error::other(error))),
    }
    for path in [bundle.state_path(), bundle.socket_path()] {
        match fs::remove_file(&path) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(source) => return Err(bundle.io("clean up after", source)),
        }
    }
    Ok(())
}

/// Waits until the process `pid` is gone.
pub(super) async fn wait_for_end(bundle: &Bundle, pid: u32) -> Result<(), ShimError> {
    let failed = |source| bundle.io("wait for", source);
    // SAFETY: the system call takes two integers and touches no memory.
    let raw = unsafe { libc::syscall(libc::SYS_pidfd_open, pid, libc::PIDFD_NONBLOCK) };
    let fd = match Errno::result(raw) {
        // SAFETY: the kernel has just made this descriptor for us.
        Ok(raw) => unsafe { OwnedFd::from_raw_fd(raw as i32) },
        Err(Errno::ESRCH) => return Ok(()),
        Err(errno) => return Err(failed(errno.into())),
    };
    let fd = watched(fd, Interest::READABLE).map_err(failed)?;
    match timeout(END_TIMEOUT, fd.readable()).await {
        Ok(Ok(_ready)) => Ok(()),
        Ok(Err(source)) => Err(failed(source)),
        Err(_) => Err(ShimError::TimedOut {
            bundle: bundle.dir().to_owned(),
            what: "end",
            after: END_TIMEOUT,
        }),
    }
}
