//! The description of a container's interface.

use crate::plan::{AttachedInterface, container_mac};
use ipnet::IpNet;
use shoal_model::network::{Endpoint, Subnets};
use std::net::IpAddr;

/// An interface that a container gets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InterfaceSpec {
    /// The name of the host's end of the veth pair.
    pub host_link: String,
    /// The name inside the container, such as `eth0`.
    pub name: String,
    pub endpoint: Endpoint,
    /// The network's addresses.
    pub subnets: Subnets,
    /// MTU in bytes.
    pub mtu: u32,
    /// Whether this interface carries the container's default route.
    pub default_route: bool,
    /// Whether this interface carries the IPv6 default route, because the interface with the
    /// default route has no IPv6.
    pub ipv6_default_route: bool,
}

impl InterfaceSpec {
    /// Returns the fields of this interface that are needed to compute the network plan.
    pub fn attached(&self) -> AttachedInterface {
        AttachedInterface { host_link: self.host_link.clone(), endpoint: self.endpoint.clone() }
    }

    /// The hardware address of the container's end.
    pub const fn mac(&self) -> [u8; 6] {
        container_mac(self.endpoint.ipv4)
    }

    /// The interface's addresses, each with its router and its subnet.
    pub(super) fn families(&self) -> impl Iterator<Item = (IpAddr, IpAddr, IpNet)> {
        let subnets = self.subnets;
        let ipv4 = (
            IpAddr::V4(self.endpoint.ipv4),
            IpAddr::V4(subnets.gateway),
            IpNet::V4(subnets.ipv4.trunc()),
        );
        let ipv6 = match (self.endpoint.ipv6, subnets.gateway_ipv6, subnets.ipv6) {
            (Some(address), Some(gateway), Some(net)) => {
                Some((IpAddr::V6(address), IpAddr::V6(gateway), IpNet::V6(net.trunc())))
            }
            _ => None,
        };
        std::iter::once(ipv4).chain(ipv6)
    }
}
