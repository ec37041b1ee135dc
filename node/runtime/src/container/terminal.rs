//! Terminals. They are created in the container's own devpts, so that their names are valid inside
//! the container.

use super::sync::{ChildSide, Message};
use super::sys::SysResult;
use crate::{Failure, Stage};
use nix::errno::Errno;
use nix::fcntl::OFlag;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd, RawFd};
use std::path::Path;

/// Sets the size of a terminal. `fd` may be its master or its slave.
pub(crate) fn set_window_size(fd: RawFd, columns: u16, rows: u16) -> Result<(), Errno> {
    let size = libc::winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: the request reads one structure, which outlives the call.
    Errno::result(unsafe { libc::ioctl(fd, libc::TIOCSWINSZ, &raw const size) }).map(drop)
}

/// Opens a new terminal, sends its master to the shim, and uses its slave as the standard streams.
pub(super) fn open_terminal(
    sync: &ChildSide,
    size: Option<(u16, u16)>,
    user: u32,
) -> Result<(), Failure> {
    let failed = |what: &str, errno: Errno| Failure::os(Stage::Devices, what, errno as i32);
    let flags = OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_CLOEXEC;
    let master = super::paths::open(Path::new("/dev/ptmx"), flags)
        .map_err(|errno| failed("open `/dev/ptmx`", errno))?;
    let slave = other_side(&master).map_err(|errno| failed("open the terminal's peer", errno))?;
    if let Some((columns, rows)) = size {
        set_window_size(master.as_raw_fd(), columns, rows)
            .map_err(|errno| failed("set the size of the terminal", errno))?;
    }
    nix::unistd::fchown(&slave, Some(user.into()), None)
        .map_err(|errno| failed("change the owner of the terminal", errno))?;
    sync.send(&Message::Terminal, &[master.as_fd()])
        .map_err(|errno| failed("send the terminal to the shim", errno))?;
    set_streams([slave.as_fd(), slave.as_fd(), slave.as_fd()])
        .map_err(|errno| failed("set up the standard streams", errno))?;
    Ok(())
}

/// Starts a session. A terminal on standard input becomes its controlling terminal.
pub(super) fn start_session(has_terminal: bool) -> Result<(), Failure> {
    let failed = |errno: Errno| Failure::os(Stage::Stdio, "start a session", errno as i32);
    nix::unistd::setsid().map_err(failed)?;
    if has_terminal {
        // SAFETY: the request takes an integer and touches no memory.
        Errno::result(unsafe { libc::ioctl(0, libc::TIOCSCTTY, 0) }).map_err(failed)?;
    }
    Ok(())
}

/// Unlocks and opens the slave through the `master` descriptor, without a path lookup.
fn other_side(master: &OwnedFd) -> SysResult<OwnedFd> {
    let unlock: libc::c_int = 0;
    let raw = master.as_raw_fd();
    // SAFETY: the request reads one integer, which outlives the call.
    Errno::result(unsafe { libc::ioctl(raw, libc::TIOCSPTLCK, &raw const unlock) })?;
    let flags = libc::O_RDWR | libc::O_NOCTTY | libc::O_CLOEXEC;
    // SAFETY: the request takes an integer and touches no memory.
    let slave = Errno::result(unsafe { libc::ioctl(raw, libc::TIOCGPTPEER, flags) })?;
    // SAFETY: the kernel has just created this descriptor, and nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(slave) })
}

/// Installs the descriptors as standard input, output and error.
pub(super) fn set_streams(streams: [BorrowedFd<'_>; 3]) -> SysResult<()> {
    for (stream, place) in streams.into_iter().zip(0..) {
        if stream.as_raw_fd() == place {
            // dup2 onto the same descriptor would not clear its close-on-exec flag. SAFETY: the
            // call takes integers and touches no memory.
            Errno::result(unsafe { libc::fcntl(place, libc::F_SETFD, 0) })?;
        } else {
            // SAFETY: the call takes integers; the descriptor that it replaces is no longer in use.
            Errno::result(unsafe { libc::dup2(stream.as_raw_fd(), place) })?;
        }
    }
    Ok(())
}
