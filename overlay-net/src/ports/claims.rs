//! Sockets that reserve published ports, so that other processes can't bind them.

use super::loopback::Proxy;
use super::{HostPort, PortClaims};
use crate::host_addresses::host_addresses;
use crate::socket::bind_shared;
use ipnet::IpNet;
use nix::sys::socket::{Backlog, listen, setsockopt, sockopt};
use shoal_model::spec::Protocol;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;

/// A published port that this process has reserved.
struct Held {
    /// The sockets that reserve the port. They are bound, but never listen.
    _sockets: Vec<OwnedFd>,
    /// The addresses that the sockets are bound to. An empty set means all addresses.
    addresses: BTreeSet<IpAddr>,
    /// The proxy that serves the port at `[::1]`.
    _proxy: Option<Proxy>,
}

/// The published ports that netd has reserved for the cluster.
#[derive(Default)]
pub(crate) struct Claims(BTreeMap<HostPort, Held>);

impl Claims {
    /// Reserves exactly these ports, and returns the ports that another process already uses. Must
    /// be called within a tokio runtime.
    pub(crate) fn set(&mut self, wanted: &PortClaims) -> BTreeSet<HostPort> {
        let own = if wanted.values().any(|blocks| !blocks.is_empty()) {
            host_addresses().unwrap_or_else(|err| {
                tracing::warn!(%err, "failed to list the host's addresses");
                BTreeSet::new()
            })
        } else {
            BTreeSet::new()
        };
        let addresses = |blocks: &BTreeSet<IpNet>| -> BTreeSet<IpAddr> {
            let within = |address: &&IpAddr| blocks.iter().any(|block| block.contains(*address));
            own.iter().filter(within).copied().collect()
        };
        self.0.retain(|port, held| {
            wanted.get(port).is_some_and(|blocks| held.addresses == addresses(blocks))
        });
        let mut taken = BTreeSet::new();
        for (port, blocks) in wanted {
            if self.0.contains_key(port) {
                continue;
            }
            let held = if blocks.is_empty() {
                hold_everywhere(*port)
            } else {
                hold_at(*port, addresses(blocks))
            };
            match held {
                Ok(held) => {
                    self.0.insert(*port, held);
                }
                Err(err) if err.kind() == io::ErrorKind::AddrInUse => {
                    taken.insert(*port);
                }
                // Only warn: the published port still works, although other processes are not
                // prevented from binding it.
                Err(err) => tracing::warn!(%port, %err, "failed to reserve a published port"),
            }
        }
        taken
    }
}

fn hold_everywhere(port: HostPort) -> io::Result<Held> {
    let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port.port));
    let all = match bound(port.protocol, any) {
        Ok(socket) => socket,
        // The host has no IPv6, so bind only the IPv4 wildcard address.
        Err(err) if err.raw_os_error() == Some(libc::EAFNOSUPPORT) => {
            let any = SocketAddr::from((Ipv4Addr::UNSPECIFIED, port.port));
            let socket = bound(port.protocol, any)?;
            return held(vec![socket], BTreeSet::new(), None);
        }
        Err(err) => return Err(err),
    };
    // The proxy must bind before `held` makes the wildcard socket `all` exclusive, because that
    // socket covers `[::1]` too.
    let own = SocketAddr::from((Ipv6Addr::LOCALHOST, port.port));
    let proxy = match proxy(port.protocol, own, (Ipv4Addr::LOCALHOST, port.port).into()) {
        Ok(proxy) => Some(proxy),
        Err(err) => {
            tracing::debug!(%port, %err, "a published port is not reachable at [::1]");
            None
        }
    };
    held(vec![all], BTreeSet::new(), proxy)
}

/// Listens on `at`, for IPv6 only, and forwards all traffic to `to`.
pub(crate) fn proxy(protocol: Protocol, at: SocketAddr, to: SocketAddr) -> io::Result<Proxy> {
    let socket = bind_shared(protocol.into(), at, true)?;
    match protocol {
        // TCP keeps `SO_REUSEADDR`, because a listener is exclusive anyway. Its connections inherit
        // the option, so their TIME_WAIT blocks no later bind.
        Protocol::Tcp => listen(&socket, Backlog::MAXCONN)?,
        Protocol::Udp => setsockopt(&socket, sockopt::ReuseAddr, &false)?,
    }
    Proxy::start(protocol, socket, to)
}

fn hold_at(port: HostPort, addresses: BTreeSet<IpAddr>) -> io::Result<Held> {
    let sockets =
        addresses.iter().map(|address| bound(port.protocol, SocketAddr::new(*address, port.port)));
    let sockets = sockets.collect::<io::Result<Vec<_>>>()?;
    held(sockets, addresses, None)
}

/// Makes the sockets exclusive, so that no other socket can share their port.
fn held(
    sockets: Vec<OwnedFd>,
    addresses: BTreeSet<IpAddr>,
    proxy: Option<Proxy>,
) -> io::Result<Held> {
    for socket in &sockets {
        setsockopt(socket, sockopt::ReuseAddr, &false)?;
    }
    Ok(Held { _sockets: sockets, addresses, _proxy: proxy })
}

/// Creates a socket that is bound but does not listen, so that a connection that bypasses NAT gets
/// a reset instead of being queued in a backlog. As long as `SO_REUSEADDR` is set, it can share its
/// port with another of our sockets, and is not blocked by a former owner's connections in
/// TIME_WAIT.
fn bound(protocol: Protocol, address: SocketAddr) -> io::Result<OwnedFd> {
    bind_shared(protocol.into(), address, !address.ip().is_unspecified())
}
