//! The description of a container's interface.

use crate::plan::{AttachedInterface, container_mac};
use ipnet::IpNet;
use shoal_model::network::{Endpoint, Subnets};
use std::net::IpAddr;

/// An interface that a container gets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InterfaceSpec {
    /// Name of the host's end.
    pub host_link: String,
    /// Name inside, `eth0`.
    pub name: String,
    pub endpoint: Endpoint,
    /// The network's addresses.
    pub subnets: Subnets,
    /// MTU in bytes.
    pub mtu: u32,
    /// It is the container's way out.
    pub default_route: bool,
}

impl InterfaceSpec {
    /// What the plan knows of it.
    pub fn attached(&self) -> AttachedInterface {
        AttachedInterface { host_link: self.host_link.clone(), endpoint: self.endpoint.clone() }
    }

    /// Hardware address inside.
    pub const fn mac(&self) -> [u8; 6] {
        container_mac(self.endpoint.ipv4)
    }

    /// Its addresses, each with its router and its network.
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
