//! Proxies whose supervisor has died. They keep serving until the next supervisor takes over their
//! listeners and tells them to exit.

use nix::errno::Errno;
use nix::sys::socket::{getsockopt, sockopt};
use shoal_model::route::proxy::PROXY_PORTS;
use std::fs;
use std::net::TcpListener;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// A proxy that is not a child of this process.
pub(crate) struct Orphan {
    pid: libc::pid_t,
    pidfd: OwnedFd,
}

/// Finds the processes whose root directory is `root`. Only the root user may enter that directory,
/// so each such process is a proxy. Blocks.
pub(crate) fn find(root: &Path) -> Vec<Orphan> {
    let id = |path: &Path| path.metadata().ok().map(|metadata| (metadata.dev(), metadata.ino()));
    let (Some(root), Ok(processes)) = (id(root), fs::read_dir("/proc")) else { return Vec::new() };
    let orphan = |process: fs::DirEntry| {
        let is_proxy = || id(&process.path().join("root")) == Some(root);
        let pid = process.file_name().to_str()?.parse().ok().filter(|_| is_proxy())?;
        let pidfd = open_process(pid)?;
        // This checks again, because the process id may have been reused before the pidfd was
        // opened.
        is_proxy().then_some(Orphan { pid, pidfd })
    };
    processes.flatten().filter_map(orphan).collect()
}

impl Orphan {
    /// Returns duplicates of the orphan's listeners, in port order. The listeners are its two
    /// highest descriptors, if it still has them.
    pub(crate) fn listeners(&self) -> Option<Vec<TcpListener>> {
        let files = fs::read_dir(format!("/proc/{}/fd", self.pid)).ok()?.flatten();
        let last: RawFd = files.filter_map(|file| file.file_name().to_str()?.parse().ok()).max()?;
        let copy = |(fd, port)| {
            let listener = TcpListener::from(self.copy(fd)?);
            // A proxy can neither bind nor listen, so it can't forge such a socket.
            let listens = getsockopt(&listener, sockopt::AcceptConn).ok()?;
            (listens && listener.local_addr().ok()?.port() == port).then_some(listener)
        };
        [last - 1, last].into_iter().zip(PROXY_PORTS).map(copy).collect()
    }

    /// Tells the orphan to close its listeners, and to exit once its requests have finished. A
    /// proxy that still has a supervisor ignores this.
    pub(crate) fn dismiss(self) {
        let pidfd = self.pidfd.as_raw_fd();
        let no_info = std::ptr::null::<libc::siginfo_t>();
        // SAFETY: the call takes integers and a pointer that may be null.
        let sent =
            unsafe { libc::syscall(libc::SYS_pidfd_send_signal, pidfd, libc::SIGUSR1, no_info, 0) };
        if let Err(err) = Errno::result(sent) {
            tracing::debug!(%err, pid = self.pid, "failed to signal a proxy to exit");
        }
    }

    fn copy(&self, fd: RawFd) -> Option<OwnedFd> {
        // SAFETY: the call takes integers, and returns a new descriptor or -1.
        unsafe { owned(libc::syscall(libc::SYS_pidfd_getfd, self.pidfd.as_raw_fd(), fd, 0)) }
    }
}

fn open_process(pid: libc::pid_t) -> Option<OwnedFd> {
    // SAFETY: the call takes integers, and returns a new descriptor or -1.
    unsafe { owned(libc::syscall(libc::SYS_pidfd_open, pid, 0)) }
}

/// # Safety
/// `result` must be negative, or a descriptor without an owner.
unsafe fn owned(result: libc::c_long) -> Option<OwnedFd> {
    let fd = RawFd::try_from(result).ok().filter(|fd| *fd >= 0)?;
    // SAFETY: the caller guarantees that nothing else owns the descriptor.
    Some(unsafe { OwnedFd::from_raw_fd(fd) })
}
