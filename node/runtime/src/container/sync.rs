//! The socket between the shim and a child process that it is setting up. Each packet is one
//! message.

use super::sys::SysResult;
use crate::Failure;
use nix::cmsg_space;
use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, ControlMessage, ControlMessageOwned, MsgFlags, SockFlag, SockType, UnixAddr,
    recvmsg, sendmsg, socketpair,
};
use serde::{Deserialize, Serialize};
use shoal_model::codec;
use std::fs::File;
use std::io::{IoSlice, IoSliceMut};
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd, RawFd};

/// Maximum bytes of a message: 8 KiB. A failure has at most a few path names.
const MESSAGE_BYTES_MAX: usize = 8 << 10;

/// Maximum number of descriptors attached to a message: one per control group.
const FDS_MAX: usize = 8;

/// A message between the shim and its child.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Message {
    /// From the shim: the id maps of the child's user namespace are written.
    Mapped,
    /// From the shim: the control groups exist. The files that the process uses to enter them are
    /// attached, unless the process was created inside them.
    Placed,
    /// From the child: the terminal's descriptor is attached.
    Terminal,
    /// From the child: setup is complete, and only executing the program remains.
    Ready,
    /// From the shim: the child may execute the program.
    Start,
    /// From the child: its setup or the execution of the program has failed.
    Failed(Failure),
    /// From the child of an exec: the supervisor process with this pid replaces the sender as the
    /// shim's child.
    Replaced(i32),
    /// From the child of an exec: the sender will execute the program. A pidfd is attached.
    Program,
}

/// The shim's end of the socket, which never blocks.
#[derive(Debug)]
pub(crate) struct ShimSide(OwnedFd);

/// The child's end of the socket, which blocks.
#[derive(Debug)]
pub(super) struct ChildSide(OwnedFd);

/// Creates both ends of the socket.
pub(super) fn pair() -> SysResult<(ShimSide, ChildSide)> {
    let (shim, child) =
        socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC)?;
    Ok((ShimSide(shim), ChildSide(child)))
}

impl AsFd for ShimSide {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl AsFd for ChildSide {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl ShimSide {
    pub(crate) fn send(&self, message: &Message) -> SysResult<()> {
        send(&self.0, message, &[])
    }

    /// Sends `Placed` with `entrances`, the cgroup files that the child writes to in order to enter
    /// its control groups.
    pub(crate) fn send_placed(&self, entrances: &[File]) -> SysResult<()> {
        let fds: Vec<_> = entrances.iter().map(AsFd::as_fd).collect();
        send(&self.0, &Message::Placed, &fds)
    }

    /// Receives the next message. Returns `None` if the child has executed its program or died.
    pub(crate) fn recv(&self) -> SysResult<Option<(Message, Vec<OwnedFd>)>> {
        recv(&self.0, MsgFlags::MSG_DONTWAIT)
    }
}

impl ChildSide {
    pub(super) fn send(&self, message: &Message, fds: &[BorrowedFd<'_>]) -> SysResult<()> {
        send(&self.0, message, fds)
    }

    /// Waits for exactly this message. A closed socket means that the shim is gone.
    pub(super) fn expect(&self, wanted: &Message) -> SysResult<Vec<OwnedFd>> {
        match recv(&self.0, MsgFlags::empty())? {
            Some((message, fds)) if message == *wanted => Ok(fds),
            Some(_) => Err(Errno::EPROTO),
            None => Err(Errno::EPIPE),
        }
    }

    /// Whether the shim's end of the socket is still open. This is the only way to detect that the
    /// shim died before [`die_with_shim`] was called.
    ///
    /// [`die_with_shim`]: super::program::die_with_shim
    pub(super) fn is_connected(&self) -> bool {
        let mut byte = [0u8; 1];
        let flags = MsgFlags::MSG_PEEK | MsgFlags::MSG_DONTWAIT;
        // A read of zero bytes means that the shim has closed the socket, because there are no
        // empty messages.
        match nix::sys::socket::recv(self.0.as_raw_fd(), &mut byte, flags) {
            Ok(count) => count > 0,
            // A user's seccomp profile may refuse `recv` with `EPERM` or `ENOSYS`. The shim then
            // counts as connected.
            Err(errno) => matches!(errno, Errno::EAGAIN | Errno::EPERM | Errno::ENOSYS),
        }
    }

    /// Waits for the control groups and enters them.
    pub(super) fn enter_groups(&self) -> SysResult<()> {
        for entrance in self.expect(&Message::Placed)? {
            // Writing "0" moves the writing process. When a single task moves itself, the kernel
            // skips a machine-wide lock over all processes, which can take many milliseconds to
            // acquire.
            nix::unistd::write(&entrance, b"0")?;
        }
        Ok(())
    }
}

fn send(socket: &OwnedFd, message: &Message, fds: &[BorrowedFd<'_>]) -> SysResult<()> {
    let mut bytes = codec::encode(message).map_err(|_| Errno::EINVAL)?;
    if bytes.len() > MESSAGE_BYTES_MAX
        && let Message::Failed(failure) = message
    {
        let mut failure = failure.clone();
        failure.message = failure.message.chars().take(MESSAGE_BYTES_MAX / 8).collect();
        bytes = codec::encode(&Message::Failed(failure)).map_err(|_| Errno::EINVAL)?;
    }
    let raw: Vec<RawFd> = fds.iter().map(|fd| fd.as_raw_fd()).collect();
    let rights = [ControlMessage::ScmRights(&raw)];
    let control: &[ControlMessage<'_>] = if raw.is_empty() { &[] } else { &rights };
    sendmsg::<UnixAddr>(
        socket.as_raw_fd(),
        &[IoSlice::new(&bytes)],
        control,
        MsgFlags::MSG_NOSIGNAL,
        None,
    )
    .map(drop)
}

fn recv(socket: &OwnedFd, flags: MsgFlags) -> SysResult<Option<(Message, Vec<OwnedFd>)>> {
    let mut bytes = [0u8; MESSAGE_BYTES_MAX];
    let mut space = cmsg_space!([RawFd; FDS_MAX]);
    let mut slices = [IoSliceMut::new(&mut bytes)];
    let flags = flags | MsgFlags::MSG_CMSG_CLOEXEC;
    let received = loop {
        match recvmsg::<UnixAddr>(socket.as_raw_fd(), &mut slices, Some(&mut space), flags) {
            // The kernel returns `ECONNRESET` once if the peer closed with unread data. The
            // messages that the peer sent before closing can still be read afterwards.
            Err(Errno::EINTR | Errno::ECONNRESET) => {}
            other => break other?,
        }
    };
    let mut fds = Vec::new();
    for item in received.cmsgs()? {
        if let ControlMessageOwned::ScmRights(raw) = item {
            for raw in raw {
                // SAFETY: the kernel has just created this descriptor, and nothing else owns it.
                fds.push(unsafe { OwnedFd::from_raw_fd(raw) });
            }
        }
    }
    let count = received.bytes;
    if count == 0 {
        return Ok(None);
    }
    let message = codec::decode(&bytes[..count]).map_err(|_| Errno::EPROTO)?;
    Ok(Some((message, fds)))
}
