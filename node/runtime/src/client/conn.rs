//! One connection to a shim, with the file descriptors that are passed over it.

use crate::Bundle;
use crate::bundle::SOCKET_NAME;
use crate::proto;
use crate::stream_fd::StreamFd;
use nix::cmsg_space;
use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, ControlMessageOwned, MsgFlags, SockFlag, SockType, UnixAddr, connect, recvmsg,
    socket,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::fs::File;
use std::io::{self, IoSliceMut};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::path::PathBuf;
use tokio::io::{AsyncWriteExt as _, Interest};

/// Bytes read at once: 16 KiB.
const READ_BYTES: usize = 16 << 10;

/// File descriptors that one message may carry: stdin, stdout, stderr.
const FDS_MAX: usize = 3;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Conn {
    stream: StreamFd,
    buffer: Vec<u8>,
    #[serde(skip)]
    fds: Vec<OwnedFd>,
}

impl Conn {
    pub(super) fn from_fd(fd: OwnedFd) -> io::Result<Self> {
        Ok(Self { stream: StreamFd::new(fd)?, buffer: Vec::new(), fds: Vec::new() })
    }

    pub(super) fn connect(bundle: &Bundle) -> io::Result<Self> {
        // A socket's path has at most 107 bytes and a bundle's may be longer, so go through the
        // directory's descriptor.
        let dir = File::open(bundle.dir())?;
        let path: PathBuf = format!("/proc/self/fd/{}/{SOCKET_NAME}", dir.as_raw_fd()).into();
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let fd = socket(AddressFamily::Unix, SockType::Stream, flags, None)?;
        // A unix socket connects at once or not at all, so this non-blocking call needs no wait
        // afterwards.
        connect(fd.as_raw_fd(), &UnixAddr::new(&path)?)?;
        Self::from_fd(fd)
    }

    pub(super) async fn send<T: Serialize>(&mut self, value: &T) -> io::Result<()> {
        let frame = proto::frame(value).map_err(io::Error::other)?;
        self.stream.write_all(&frame).await
    }

    /// Tells a new shim that its bundle is written.
    pub(super) async fn wake(&mut self) -> io::Result<()> {
        self.stream.write_all(&[0]).await
    }

    /// Receives the next frame, with the descriptors received so far. Returns `None` if the shim
    /// closed the connection.
    pub(super) async fn recv<T: DeserializeOwned>(
        &mut self,
    ) -> io::Result<Option<(T, Vec<OwnedFd>)>> {
        loop {
            let frame = proto::take_frame(&mut self.buffer);
            if let Some(value) = frame.map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))? {
                return Ok(Some((value, std::mem::take(&mut self.fds))));
            }
            if self.fill().await? == 0 {
                return Ok(None);
            }
        }
    }

    async fn fill(&mut self) -> io::Result<usize> {
        let Self { stream, buffer, fds } = self;
        stream.fd.async_io(Interest::READABLE, |fd| receive(fd.as_raw_fd(), buffer, fds)).await
    }

    /// Returns the stream, and the bytes already read from it.
    pub(super) fn into_parts(self) -> (StreamFd, Vec<u8>) {
        (self.stream, self.buffer)
    }
}

fn receive(fd: RawFd, buffer: &mut Vec<u8>, fds: &mut Vec<OwnedFd>) -> io::Result<usize> {
    let mut chunk = [0u8; READ_BYTES];
    let mut space = cmsg_space!([RawFd; FDS_MAX]);
    let mut slices = [IoSliceMut::new(&mut chunk)];
    let flags = MsgFlags::MSG_CMSG_CLOEXEC | MsgFlags::MSG_DONTWAIT;
    let message = recvmsg::<UnixAddr>(fd, &mut slices, Some(&mut space), flags).map_err(
        |errno| match errno {
            Errno::EAGAIN => io::ErrorKind::WouldBlock.into(),
            other => io::Error::from(other),
        },
    )?;
    for item in message.cmsgs()? {
        if let ControlMessageOwned::ScmRights(raw) = item {
            // SAFETY: the kernel has just created these descriptors for us, and nothing else owns
            // them.
            fds.extend(raw.into_iter().map(|fd| unsafe { OwnedFd::from_raw_fd(fd) }));
        }
    }
    let count = message.bytes;
    buffer.extend_from_slice(&chunk[..count]);
    Ok(count)
}
