//! Reserves a host port while NAT serves it, so that no other process can bind it.
//!
//! NAT redirects packets before any socket sees them, so a conflict between two owners of one port
//! would go unnoticed. A bound socket that never listens makes the kernel refuse any other bind
//! with EADDRINUSE.

use super::error::LocalNetError;
use super::firewall::ListenPort;
use crate::Transport;
use crate::socket::{bind_shared, bind_socket};
use nix::sys::socket::{setsockopt, sockopt};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::os::fd::OwnedFd;

/// The maximum number of ephemeral ports to try. A port that the kernel picks for one address may
/// be in use at another.
const PICKS_MAX: usize = 32;

/// A request to reserve one host port, on one or more addresses, for a container's port.
#[derive(Debug)]
pub struct PortRequest<'a> {
    pub container: &'a str,
    pub container_port: u16,
    pub transport: Transport,
    pub addresses: &'a [IpAddr],
}

/// The host ports that are reserved for containers.
#[derive(Debug, Default)]
pub struct HostPorts(BTreeMap<(Transport, u16), Vec<Held>>);

#[derive(Debug)]
struct Held {
    address: IpAddr,
    container: String,
    container_port: u16,
    /// The bound socket that reserves the port, or `None` where netd's proxy holds the port.
    _socket: Option<OwnedFd>,
}

impl HostPorts {
    /// Reserves the first port in the range that is free on all addresses. The range `(0, 0)` means
    /// any port. A host port that is already reserved for the same container port counts as free.
    ///
    /// # Errors
    /// [`LocalNetError::PortTaken`] says what is using the port.
    pub fn take(
        &mut self,
        request: &PortRequest<'_>,
        (first, last): (u16, u16),
    ) -> Result<u16, LocalNetError> {
        let picks = std::iter::repeat_n(0, if first == 0 { PICKS_MAX } else { 0 });
        for port in picks.chain(first..last) {
            match self.take_one(request, port) {
                Err(LocalNetError::PortTaken { .. }) => {}
                other => return other,
            }
        }
        self.take_one(request, last)
    }

    /// Records a port of a container that was started before this daemon. The container keeps the
    /// port even if another process has bound it.
    pub fn adopt(&mut self, request: &PortRequest<'_>, port: u16) {
        for address in request.addresses {
            let socket = hold(request.transport, (*address, port).into())
                .ok()
                .and_then(|(_, socket)| socket);
            self.0
                .entry((request.transport, port))
                .or_default()
                .push(held(request, *address, socket));
        }
    }

    /// All ports that containers hold.
    pub fn all(&self) -> impl Iterator<Item = ListenPort> {
        self.0.iter().flat_map(|(&(transport, port), holders)| {
            holders.iter().map(move |held| ListenPort { address: held.address, transport, port })
        })
    }

    /// Releases a port. Does nothing if the container does not hold it.
    pub fn release(&mut self, container: &str, transport: Transport, at: SocketAddr) {
        let key = (transport, at.port());
        let mut all = self.0.remove(&key).unwrap_or_default();
        all.retain(|held| held.container != container || held.address != at.ip());
        if !all.is_empty() {
            self.0.insert(key, all);
        }
    }

    fn take_one(&mut self, request: &PortRequest<'_>, mut port: u16) -> Result<u16, LocalNetError> {
        let transport = request.transport;
        let mut new = Vec::new();
        for &host_ip in request.addresses {
            let taken = |host_port, holder| LocalNetError::PortTaken {
                host_ip,
                host_port,
                transport,
                holder,
            };
            match self.holder(transport, host_ip, port) {
                Some(held)
                    if (&*held.container, held.container_port, held.address)
                        == (request.container, request.container_port, host_ip) =>
                {
                    continue;
                }
                Some(held) => return Err(taken(port, format!("`{}`", held.container))),
                None => {}
            }
            let (bound, socket) =
                hold(transport, (host_ip, port).into()).map_err(|err| match err.kind() {
                    io::ErrorKind::AddrInUse => taken(port, "another process".to_owned()),
                    _ => LocalNetError::Reserve { host_ip, host_port: port, transport, err },
                })?;
            port = bound;
            if let Some(held) = self.holder(transport, host_ip, port) {
                return Err(taken(port, format!("`{}`", held.container)));
            }
            new.push(held(request, host_ip, socket));
        }
        self.0.entry((transport, port)).or_default().extend(new);
        Ok(port)
    }

    fn holder(&self, transport: Transport, address: IpAddr, port: u16) -> Option<&Held> {
        self.0.get(&(transport, port))?.iter().find(|held| {
            let any = address.is_unspecified() || held.address.is_unspecified();
            held.address == address || (any && held.address.is_ipv4() == address.is_ipv4())
        })
    }
}

fn held(request: &PortRequest<'_>, address: IpAddr, socket: Option<OwnedFd>) -> Held {
    Held {
        address,
        container: request.container.to_owned(),
        container_port: request.container_port,
        _socket: socket,
    }
}

/// Binds without listening, so that a packet that bypasses NAT gets a reset instead of being queued
/// in a backlog.
fn hold(transport: Transport, at: SocketAddr) -> io::Result<(u16, Option<OwnedFd>)> {
    let socket = match bind_socket(transport, at, true, false) {
        // Retry with `SO_REUSEADDR`, because connections of the port's previous owner may still be
        // in `TIME_WAIT`.
        Err(err) if err.kind() == io::ErrorKind::AddrInUse && transport == Transport::Tcp => {
            bind_shared(transport, at, true)?
        }
        other => other?,
    };
    // Two sockets with `SO_REUSEADDR` can bind the same port as long as neither listens. So clear
    // the option on a socket that we keep, to make it exclusive. Set it if netd takes the port
    // over, because a child process between fork and exec may still have a copy of this socket.
    let proxied = at.is_ipv6() && transport != Transport::Sctp;
    setsockopt(&socket, sockopt::ReuseAddr, &proxied)?;
    let socket = TcpListener::from(socket);
    Ok((socket.local_addr()?.port(), (!proxied).then(|| socket.into())))
}
