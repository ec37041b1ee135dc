//! `shoal socket-keeper`: holds a listening socket of the API from one daemon to the next.
//!
//! A bind mount refers to one inode, and no process can bind a socket to an existing inode. So a
//! container that has the socket mounted can reach the next daemon only if the socket stays open.
//! `socket-keeper` serves no requests. Its protocol and file names are frozen, and are documented
//! in docs/explanations/shim-and-netd.md.

use crate::refusal::Refusals;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http::StatusCode;
use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg};
use nix::sys::stat::{FchmodatFlags, Mode, fchmodat};
use shoal_engine::OWN_PROGRAM;
use std::io::{self, IoSlice, IoSliceMut};
use std::os::fd::{AsFd as _, AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::{UnixListener as StdListener, UnixStream as StdStream};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::net::{UnixListener, UnixStream};

/// How long clients wait for the next daemon after a daemon has exited. This is long enough for a
/// restart. After this time, clients get an error immediately.
const RESTART_WAIT: Duration = Duration::from_secs(5);
/// How long a starting daemon waits for `socket-keeper`'s answer.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);
/// How often `socket-keeper` checks that the socket still has a file.
const WATCH_PERIOD: Duration = Duration::from_secs(1);
const NO_DAEMON: &str = "the daemon is not running: start it on the host to use this socket again";

/// The file of one listening socket. It has one of two names, depending on whether a daemon runs.
#[derive(Debug, Clone)]
pub(crate) struct SocketInode {
    /// The absolute path to which clients connect.
    pub(crate) path: PathBuf,
    pub(crate) inode: u64,
}

impl SocketInode {
    /// Whether clients on the host reach this socket.
    pub(crate) fn is_published(&self) -> bool {
        inode_of(&self.path) == Some(self.inode)
    }

    fn exists(&self) -> bool {
        self.is_published() || inode_of(&parked_path(&self.path)) == Some(self.inode)
    }

    /// Renames the socket file while no daemon runs. Bind mounts keep working, because they refer
    /// to the inode. Clients on the host fail immediately, and a daemon without `socket-keeper`
    /// support, such as an older version, finds the path free.
    pub(crate) fn park(&self) -> io::Result<()> {
        if self.is_published() {
            std::fs::rename(&self.path, parked_path(&self.path))
        } else {
            Ok(())
        }
    }
}

/// Returns the path to which `socket` is renamed while no daemon runs.
pub(crate) fn parked_path(socket: &Path) -> PathBuf {
    socket.with_added_extension("kept")
}

fn control_path(socket: &Path) -> PathBuf {
    socket.with_added_extension("ctl")
}

fn inode_of(path: &Path) -> Option<u64> {
    path.symlink_metadata().ok().map(|file| file.ino())
}

/// Removes a file. A missing one is not an error.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Sets the mode of a socket's file, and refuses a symbolic link. A container that has the
/// directory mounted could otherwise redirect the mode change to any file on the host.
pub(crate) fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    let mode = Mode::from_bits_truncate(mode);
    Ok(fchmodat(nix::fcntl::AT_FDCWD, path, mode, FchmodatFlags::NoFollowSymlink)?)
}

/// Starts a `socket-keeper` for `listener`. Returns a connection that signals to the new process,
/// for as long as it stays open, that this daemon is running.
pub(crate) fn start(file: &SocketInode, listener: &OwnedFd) -> io::Result<StdStream> {
    let path = control_path(&file.path);
    remove(&path)?;
    let control = StdListener::bind(&path)?;
    set_mode(&path, 0o600)?;
    let connection = StdStream::connect(&path)?;
    let mut command = tokio::process::Command::new(OWN_PROGRAM);
    command.arg0("shoal").args(["socket-keeper", "--"]).arg(&file.path);
    command.arg(file.inode.to_string()).env_clear().current_dir("/");
    command.stdin(listener.try_clone()?).stdout(OwnedFd::from(control)).stderr(Stdio::null());
    // SAFETY: setsid(2) may be called between fork and exec.
    unsafe { command.pre_exec(|| Ok(nix::unistd::setsid().map(drop)?)) };
    // The child's handle can be dropped: tokio reaps `socket-keeper`, should it end before this
    // daemon.
    command.spawn()?;
    Ok(connection)
}

/// Gets the listening socket for `socket` from `socket-keeper`, together with the connection that
/// signals to that process that this daemon is running. Returns `None` if `socket-keeper` is not
/// running, or has no socket. Blocks.
pub(crate) fn take(socket: &Path) -> io::Result<Option<(OwnedFd, StdStream)>> {
    let Ok(connection) = StdStream::connect(control_path(socket)) else { return Ok(None) };
    let peer =
        nix::sys::socket::getsockopt(&connection, nix::sys::socket::sockopt::PeerCredentials);
    if peer?.uid() != nix::unistd::geteuid().as_raw() {
        return Err(io::Error::other("`socket-keeper` is running as another user"));
    }
    connection.set_read_timeout(Some(ANSWER_WAIT_MAX))?;
    let mut byte = [0];
    let mut space = nix::cmsg_space!(RawFd);
    let mut data = [IoSliceMut::new(&mut byte)];
    let flags = MsgFlags::MSG_CMSG_CLOEXEC;
    let message = recvmsg::<()>(connection.as_raw_fd(), &mut data, Some(&mut space), flags)?;
    let Some(ControlMessageOwned::ScmRights(numbers)) = message.cmsgs()?.next() else {
        return Ok(None);
    };
    // SAFETY: the kernel has just opened these descriptors for this process, and nothing else owns
    // them.
    let own = numbers.into_iter().map(|number| unsafe { OwnedFd::from_raw_fd(number) });
    Ok(own.collect::<Vec<_>>().pop().map(|listener| (listener, connection)))
}

/// Returns when the other end of a connection between daemon and `socket-keeper` has ended.
pub(crate) async fn closed(mut connection: UnixStream) {
    while connection.read(&mut [0; 16]).await.is_ok_and(|count| count > 0) {}
}

/// Runs `shoal socket-keeper` until the file with this `inode` is gone. Standard input must be the
/// API socket that listens at `socket`. Standard output must be the control socket on which daemons
/// request the API socket.
///
/// # Errors
/// Fails if these descriptors are not listening sockets.
pub fn socket_keeper_main(socket: PathBuf, inode: u64) -> io::Result<()> {
    nix::sys::prctl::set_name(c"shoal")?;
    let file = SocketInode { path: socket.clone(), inode };
    let control_path = control_path(&socket);
    let control_inode = inode_of(&control_path);
    let listener = io::stdin().as_fd().try_clone_to_owned()?;
    let control = StdListener::from(io::stdout().as_fd().try_clone_to_owned()?);
    control.set_nonblocking(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async { keep(&file, &listener, UnixListener::from_std(control)?).await })?;
    // A later `socket-keeper` may have taken over the control socket's path, so the file is removed
    // only if its inode is unchanged.
    if inode_of(&control_path) == control_inode { remove(&control_path) } else { Ok(()) }
}

async fn keep(file: &SocketInode, listener: &OwnedFd, control: UnixListener) -> io::Result<()> {
    // Track a set of connections, because two daemons may be connected for a moment. The extra
    // daemon is either still stopping, or will find the socket in use.
    let mut daemons = FuturesUnordered::new();
    let gone = async {
        // Check twice, because a daemon may rename the file between the checks of its two names,
        // which would make one check miss it.
        while file.exists() || file.exists() {
            tokio::time::sleep(WATCH_PERIOD).await;
        }
    };
    let mut gone = std::pin::pin!(gone);
    loop {
        tokio::select! {
            // Handle a daemon's exit first, so that a killed daemon's socket file is parked before
            // the next daemon gets the socket.
            biased;
            Some(()) = daemons.next() => if daemons.is_empty() {
                file.park()?;
                if !file.exists() {
                    return Ok(());
                }
            },
            accepted = control.accept() => {
                let (daemon, _) = accepted?;
                if !file.exists() {
                    return Ok(());
                }
                if daemon.peer_cred()?.uid() == nix::unistd::geteuid().as_raw() {
                    let rights = [ControlMessage::ScmRights(&[listener.as_raw_fd()])];
                    let (data, flags) = ([IoSlice::new(&[1])], MsgFlags::MSG_NOSIGNAL);
                    // This fails if the daemon has ended already, which `closed` then reports.
                    sendmsg::<()>(daemon.as_raw_fd(), &data, &rights, flags, None).unwrap_or(0);
                    daemons.push(closed(daemon));
                }
            }
            failed = refuse_clients(listener), if daemons.is_empty() => return failed,
            // The socket's file is polled only while no daemon is connected. While one runs, it is
            // enough to check when its connection ends.
            () = &mut gone, if daemons.is_empty() => return Ok(()),
        }
    }
}

/// Refuses clients while no daemon runs, so that clients in containers don't wait forever. Returns
/// only on an error.
async fn refuse_clients(listener: &OwnedFd) -> io::Result<()> {
    tokio::time::sleep(RESTART_WAIT).await;
    let listener = UnixListener::from_std(listener.try_clone()?.into())?;
    let mut refusals = Refusals::default();
    loop {
        match listener.accept().await {
            Ok((client, _)) => refusals.send(client, StatusCode::SERVICE_UNAVAILABLE, NO_DAEMON),
            // A shortage of descriptors or memory is transient, and must not cause the socket to be
            // closed.
            Err(_) => tokio::time::sleep(WATCH_PERIOD).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mode_is_set_on_a_socket_but_never_through_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("socket");
        let link = dir.path().join("link");
        let _listener = StdListener::bind(&socket).unwrap();
        std::os::unix::fs::symlink(&socket, &link).unwrap();
        set_mode(&socket, 0o600).unwrap();
        set_mode(&link, 0o666).unwrap_err();
        assert_eq!(socket.metadata().unwrap().mode() & 0o777, 0o600);
    }
}
