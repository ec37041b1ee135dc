//! Starts a shim in such a way that its container can neither access the shim's executable nor
//! outlive the shim.

use super::conn::Conn;
use crate::Bundle;
use crate::container::{mount_setattr, readonly_mount};
use nix::sched::{CloneFlags, unshare};
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Stdio;
use tokio::process::{Child, Command};

/// A detached read-only mount of the executable that one shim runs from. Every process of the
/// container starts as a copy of the shim, so its `/proc/self/exe` points to this mount. Unlike a
/// copy of the file, a mount shares its pages with all other shims.
#[derive(Debug)]
pub(super) struct Executable(OwnedFd);

impl Executable {
    /// Forbids executing the file again. Call this only after the shim has responded, which shows
    /// that the kernel has finished loading it.
    pub(super) fn seal(self) -> io::Result<()> {
        mount_setattr(self.0.as_fd(), false, libc::MOUNT_ATTR_NOEXEC, 0)?;
        // Closing the mount's descriptor makes its flags final, even for `CAP_SYS_ADMIN`. The close
        // waits for an RCU grace period, so it runs on a blocking thread.
        shoal_spawn::spawn_blocking(move || drop(self));
        Ok(())
    }
}

/// Starts a shim. Dropping the child leaves it running, and tokio reaps it when it exits.
pub(super) async fn launch(
    exe: &Path,
    bundle: &Bundle,
    as_init: bool,
) -> io::Result<(Conn, Child, Executable)> {
    let (ours, theirs) = UnixStream::pair()?;
    let conn = Conn::from_fd(ours.into())?;
    let mount = readonly_mount(exe)?;
    let mut command = Command::new(format!("/proc/self/fd/{}", mount.as_raw_fd()));
    // `exe` may be `/proc/self/exe`, which is uninformative in a process list, so the link's target
    // is used as `argv[0]`.
    let name = exe.read_link().unwrap_or_else(|_| exe.to_owned());
    command.arg0(name).args(["shim", "--bundle"]).arg(bundle.dir()).env_clear();
    command.stdin(OwnedFd::from(theirs)).stdout(Stdio::null()).stderr(Stdio::null());
    let child = if as_init { spawn_as_init(command).await } else { command.spawn() };
    Ok((conn, child?, Executable(mount)))
}

/// Makes the shim process 1 of a PID namespace that encloses the container's. When the shim dies,
/// the kernel kills every process in both. A parent-death signal is not enough: the kernel clears
/// it when a program changes its user.
async fn spawn_as_init(mut command: Command) -> io::Result<Child> {
    let runtime = tokio::runtime::Handle::current();
    let (sender, spawned) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().spawn(move || {
        let _entered = runtime.enter();
        let child = unshare(CloneFlags::CLONE_NEWPID)
            .map_err(io::Error::from)
            .and_then(|()| command.spawn());
        // `command` holds a copy of the shim's end of the socket. While that is open, the shim's
        // death would go unnoticed.
        drop(command);
        // A failed send is ignored: if the caller is gone, its connection to the shim is closed
        // too, and the shim exits.
        drop(sender.send(child));
    })?;
    spawned.await.map_err(|_| io::Error::other("the spawning thread panicked"))?
}
