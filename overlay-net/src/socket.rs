//! The protocols of ports, and calls on sockets that several modules need.

use nix::errno::Errno;
use nix::sys::socket::{SockaddrStorage, bind, setsockopt, sockopt};
use shoal_model::spec::Protocol;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::{fmt, io};

/// The protocol of a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Transport {
    Tcp,
    Udp,
    Sctp,
}

impl Transport {
    /// IP protocol number.
    pub(crate) const fn number(self) -> u8 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
            Self::Sctp => 132,
        }
    }

    /// Returns the protocol's name in Docker's API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        }
    }
}

impl From<Protocol> for Transport {
    fn from(protocol: Protocol) -> Self {
        match protocol {
            Protocol::Tcp => Self::Tcp,
            Protocol::Udp => Self::Udp,
        }
    }
}

impl fmt::Display for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// A non-blocking socket that is bound with `SO_REUSEADDR`.
pub(crate) fn bind_shared(
    transport: Transport,
    at: SocketAddr,
    one_family: bool,
) -> io::Result<OwnedFd> {
    bind_socket(transport, at, one_family, true)
}

/// Creates a non-blocking socket that is bound to `at`. With `one_family`, an IPv6 socket does not
/// accept IPv4 traffic.
pub(crate) fn bind_socket(
    transport: Transport,
    at: SocketAddr,
    one_family: bool,
    reuse: bool,
) -> io::Result<OwnedFd> {
    let family = if at.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    let kind = if transport == Transport::Udp { libc::SOCK_DGRAM } else { libc::SOCK_STREAM };
    let kind = kind | libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK;
    // SAFETY: socket(2) takes no pointers.
    let fd = Errno::result(unsafe { libc::socket(family, kind, transport.number().into()) })?;
    // SAFETY: the descriptor is new, and nothing else owns it.
    let fd = unsafe { OwnedFd::from_raw_fd(fd) };
    setsockopt(&fd, sockopt::ReuseAddr, &reuse)?;
    if at.is_ipv6() {
        setsockopt(&fd, sockopt::Ipv6V6Only, &one_family)?;
    }
    bind(fd.as_raw_fd(), &SockaddrStorage::from(at))?;
    Ok(fd)
}

/// Sets a numeric socket option that nix does not support.
pub(crate) fn set_number(
    fd: &impl AsRawFd,
    level: i32,
    option: i32,
    value: i32,
) -> nix::Result<()> {
    // SAFETY: the descriptor is open, and pointer and length are those of `value`.
    let result = unsafe {
        libc::setsockopt(
            fd.as_raw_fd(),
            level,
            option,
            (&raw const value).cast(),
            size_of::<i32>() as libc::socklen_t,
        )
    };
    Errno::result(result).map(drop)
}
