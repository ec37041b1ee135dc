//! Finds the path MTU to other nodes, from the probes and from the machine's own devices. Larger
//! packets would arrive too, but in two fragments each.

use crate::mesh::MESH_MTU;
use crate::probe::Narrow;
use nix::sys::socket::getsockopt;
use nix::sys::socket::sockopt::IpMtu;
use nix::{getsockopt_impl, sockopt_impl};
use shoal_model::NodeId;
use shoal_model::messages::netstate::NetNode;
use shoal_model::network::MTU_MIN;
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Bytes that the mesh adds to each packet: the IPv6, UDP and WireGuard headers.
const OVERHEAD: u32 = 80;
/// How long the MTU of the machine's route to an address is cached.
const ASK_AGAIN: Duration = Duration::from_secs(30);

/// A cache of the MTU that the machine's route to each address allows.
#[derive(Debug, Default)]
pub(super) struct PathMtus(BTreeMap<SocketAddr, (Instant, u32)>);

impl PathMtus {
    /// Returns the path MTU of each of `nodes` whose path MTU is lower than the mesh device's MTU.
    pub(super) fn narrow<'a>(
        &mut self,
        nodes: impl Iterator<Item = &'a NetNode>,
        probed: &Narrow,
    ) -> Narrow {
        let now = Instant::now();
        self.0.retain(|_, (asked, _)| now.duration_since(*asked) < ASK_AGAIN);
        let sizes = nodes.filter_map(|node| {
            let own = node.addrs.first().map(|at| self.first_hop(*at, now));
            let found = probed.get(&node.id).copied();
            let size = own.into_iter().chain(found).min()?;
            (size < MESH_MTU).then_some((node.id, size))
        });
        let narrow: BTreeMap<NodeId, u32> = sizes.collect();
        Arc::new(narrow)
    }

    fn first_hop(&mut self, at: SocketAddr, now: Instant) -> u32 {
        let (_, size) = self.0.entry(at).or_insert_with(|| {
            // If there is no route to the address, assume the mesh's MTU, and leave it to the
            // probes to find a smaller one.
            let device = first_hop(at).map_or(MESH_MTU, |mtu| mtu.saturating_sub(OVERHEAD));
            (now, device.clamp(MTU_MIN, MESH_MTU))
        });
        *size
    }
}

sockopt_impl!(
    /// The MTU of a connected IPv6 socket's route.
    Ipv6Mtu,
    GetOnly,
    libc::IPPROTO_IPV6,
    libc::IPV6_MTU,
    libc::c_int
);

/// Returns the MTU of the local device through which this address is reached.
fn first_hop(at: SocketAddr) -> io::Result<u32> {
    let socket = UdpSocket::bind(if at.is_ipv6() { "[::]:0" } else { "0.0.0.0:0" })?;
    // Connecting a UDP socket sends nothing. It only selects the route.
    socket.connect(at)?;
    let mtu = if at.is_ipv6() { getsockopt(&socket, Ipv6Mtu) } else { getsockopt(&socket, IpMtu) };
    u32::try_from(mtu?).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loopback_device_takes_more_than_the_mesh() {
        let at = "127.0.0.1:9".parse().unwrap();
        assert!(first_hop(at).unwrap() > 1_500);
        assert!(first_hop("[::1]:9".parse().unwrap()).unwrap() > 1_500);
        assert_eq!(PathMtus::default().first_hop(at, Instant::now()), MESH_MTU);
    }
}
