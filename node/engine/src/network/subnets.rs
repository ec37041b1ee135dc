//! Chooses free subnets from the daemon's address pools.

use crate::config::network_options::AddressPool;
use crate::error::{EngineError, ErrorKind, Result};
use ipnet::IpNet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The address pools, and the subnets that a new subnet must not overlap.
pub(super) struct Subnets {
    pub(super) pools: Vec<AddressPool>,
    /// Other networks, and the host's own addresses.
    pub(super) used: Vec<IpNet>,
    /// The host's routes. A VPN may route all private addresses, so these subnets are avoided only
    /// as long as that is possible.
    pub(super) routed: Vec<IpNet>,
}

impl Subnets {
    /// Allocates the first free subnet of an IP family. It has the pool's subnet size unless `size`
    /// is given.
    pub(super) fn take(&mut self, ipv6: bool, size: Option<u8>) -> Result<IpNet> {
        let search = |used: &[IpNet]| {
            let mut pools = self.pools.iter().filter(|pool| pool.base.addr().is_ipv6() == ipv6);
            pools.find_map(|pool| {
                first_free(pool.base, size.unwrap_or(pool.size.max(pool.base.prefix_len())), used)
            })
        };
        let found = search(&[&self.used[..], &self.routed].concat()).or_else(|| search(&self.used));
        self.used.extend(found);
        found.ok_or_else(|| EngineError::refused(ErrorKind::InvalidArgument, "all predefined address pools have been fully subnetted: remove unused networks, name a subnet, or set `default-address-pools`"))
    }
}

/// Returns the configured pools, or else Docker's default pools. For IPv6 the fallback is a unique
/// local /48 derived from `seed`, which is a hexadecimal string.
pub(super) fn pools(configured: &[AddressPool], seed: &str) -> Vec<AddressPool> {
    let pool = |base: IpAddr, bits, size| AddressPool { base: IpNet::new_assert(base, bits), size };
    let mut pools = configured.to_vec();
    if !pools.iter().any(|pool| pool.base.addr().is_ipv4()) {
        pools.extend((17..=31).map(|second| pool([172, second, 0, 0].into(), 16, 16)));
        pools.push(pool([192, 168, 0, 0].into(), 16, 20));
    }
    if !pools.iter().any(|pool| pool.base.addr().is_ipv6()) {
        let global = u128::from_str_radix(&format!("{seed:.10}"), 16).unwrap_or_default();
        pools.push(pool(Ipv6Addr::from_bits(0xfd << 120 | global << 80).into(), 48, 64));
    }
    pools
}

fn first_free(base: IpNet, size: u8, used: &[IpNet]) -> Option<IpNet> {
    let mut start = base.network();
    loop {
        let candidate = IpNet::new(start, size).ok().filter(|net| base.contains(net))?;
        let Some(other) = used.iter().find(|other| overlap(other, &candidate)) else {
            return Some(candidate);
        };
        start = after(other.broadcast().max(candidate.broadcast()))?;
    }
}

pub(super) fn overlap(one: &IpNet, other: &IpNet) -> bool {
    one.contains(&other.network()) || other.contains(&one.network())
}

/// Returns every address of a subnet, in ascending order.
pub(super) fn addresses(net: IpNet) -> impl Iterator<Item = IpAddr> {
    std::iter::successors(Some(net.network()), move |last| {
        after(*last).filter(|next| net.contains(next))
    })
}

fn after(address: IpAddr) -> Option<IpAddr> {
    Some(match address {
        IpAddr::V4(address) => Ipv4Addr::from_bits(address.to_bits().checked_add(1)?).into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits().checked_add(1)?).into(),
    })
}

pub(super) fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

/// Returns the host's addresses, each with the name of its interface.
pub(super) fn host_addresses() -> Result<Vec<(String, IpNet)>> {
    let all = nix::ifaddrs::getifaddrs().map_err(|errno| EngineError::Network {
        action: "list the host's addresses",
        reason: errno.to_string(),
    })?;
    let ip = |address: nix::sys::socket::SockaddrStorage| {
        let ipv4 = address.as_sockaddr_in().map(|one| IpAddr::V4(one.ip()));
        ipv4.or_else(|| address.as_sockaddr_in6().map(|one| one.ip().into()))
    };
    let found = all.filter_map(|one| {
        Some((one.interface_name, IpNet::with_netmask(ip(one.address?)?, ip(one.netmask?)?).ok()?))
    });
    Ok(found.filter(|(_, net)| net.prefix_len() > 0).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(used: &str, routed: &str, ipv6: bool, size: Option<u8>) -> Option<String> {
        let nets = |text: &str| text.split_whitespace().map(|net| net.parse().unwrap()).collect();
        let mut subnets =
            Subnets { pools: pools(&[], "0123456789ab"), used: nets(used), routed: nets(routed) };
        subnets.take(ipv6, size).ok().map(|net| net.to_string())
    }

    #[test]
    fn the_first_free_subnet_is_taken_and_routes_are_avoided_while_possible() {
        let private = "172.16.0.0/12 192.168.0.0/16";
        assert_eq!(take("172.17.3.1/24", "172.18.0.0/15", false, None).unwrap(), "172.20.0.0/16");
        assert_eq!(take("172.17.0.1/30", "", false, Some(24)).unwrap(), "172.17.1.0/24");
        assert_eq!(take("172.17.0.0/16", private, false, None).unwrap(), "172.18.0.0/16");
        assert_eq!(take(private, "", false, None), None);
        assert_eq!(
            take("fd01:2345:6789::/64", "", true, Some(120)).unwrap(),
            "fd01:2345:6789:1::/120"
        );
    }
}
