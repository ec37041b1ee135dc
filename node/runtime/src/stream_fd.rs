//! Non-blocking descriptors that can move to another process.

use crate::fd_message;
use nix::errno::Errno;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::io;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd, RawFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};

/// Our end of a pipe, a socket or a terminal. Dropping it never shuts a socket down, so copies stay
/// usable.
#[derive(Debug)]
pub struct StreamFd {
    pub(crate) fd: AsyncFd<OwnedFd>,
}

impl StreamFd {
    pub(crate) fn new(fd: OwnedFd) -> io::Result<Self> {
        let raw = fd.as_raw_fd();
        // SAFETY: fcntl on a descriptor that we own touches no memory.
        let flags = Errno::result(unsafe { libc::fcntl(raw, libc::F_GETFL) })?;
        // SAFETY: as above.
        Errno::result(unsafe { libc::fcntl(raw, libc::F_SETFL, flags | libc::O_NONBLOCK) })?;
        Ok(Self { fd: watched(fd, Interest::READABLE | Interest::WRITABLE)? })
    }

    /// Sets the size of the terminal.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub fn resize(&self, columns: u16, rows: u16) -> io::Result<()> {
        crate::container::set_window_size(self.fd.as_raw_fd(), columns, rows)?;
        Ok(())
    }

    /// A second handle on the same stream, for reading and writing from two tasks.
    ///
    /// # Errors
    /// When descriptors run out.
    pub fn try_clone(&self) -> io::Result<Self> {
        Self::new(self.fd.get_ref().try_clone()?)
    }
}

impl Serialize for StreamFd {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        fd_message::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for StreamFd {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(fd_message::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}

impl AsFd for StreamFd {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

impl AsyncRead for StreamFd {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            let mut guard = ready!(self.fd.poll_read_ready(cx))?;
            // SAFETY: the kernel only writes to the buffer.
            let unfilled = unsafe { buf.unfilled_mut() };
            match guard.try_io(|fd| read(fd.as_raw_fd(), unfilled)) {
                Ok(Ok(count)) => {
                    // SAFETY: the kernel has written this many bytes.
                    unsafe { buf.assume_init(count) };
                    buf.advance(count);
                    return Poll::Ready(Ok(()));
                }
                // This is how the kernel reports that the other side of a terminal is closed.
                Ok(Err(error)) if error.raw_os_error() == Some(libc::EIO) => {
                    return Poll::Ready(Ok(()));
                }
                Ok(Err(error)) => return Poll::Ready(Err(error)),
                Err(_would_block) => {}
            }
        }
    }
}

impl AsyncWrite for StreamFd {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            let mut guard = ready!(self.fd.poll_write_ready(cx))?;
            match guard.try_io(|fd| write(fd.as_raw_fd(), data)) {
                Ok(result) => return Poll::Ready(result),
                Err(_would_block) => {}
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

fn read(fd: RawFd, buffer: &mut [std::mem::MaybeUninit<u8>]) -> io::Result<usize> {
    // SAFETY: the pointer and the length come from the same slice.
    let count = unsafe { libc::read(fd, buffer.as_mut_ptr().cast(), buffer.len()) };
    Ok(Errno::result(count)? as usize)
}

fn write(fd: RawFd, data: &[u8]) -> io::Result<usize> {
    // SAFETY: the pointer and the length come from the same slice.
    let count = unsafe { libc::write(fd, data.as_ptr().cast(), data.len()) };
    Ok(Errno::result(count)? as usize)
}

/// A descriptor whose readiness tokio watches.
pub(crate) fn watched(fd: OwnedFd, interest: Interest) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: an owned descriptor stays open, under the same number, until the value is dropped.
    let registered = unsafe { AsyncFd::register_with_interest(fd, interest) };
    registered.map_err(|error| error.into_parts().1)
}
