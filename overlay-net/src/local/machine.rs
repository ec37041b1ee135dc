//! Reads the machine's own addresses, and the networks that it has routes to. No subnet of a
//! cluster may overlap those networks.

use super::error::LocalNetError;
use super::{LocalNet, links};
use crate::host_addresses::lacks_ipv4_way_out;
use crate::plan::is_link_group;
use ipnet::IpNet;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage, AddressScope};
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteType,
};
use shoal_model::cluster::node::{MACHINE_ADDRESSES_MAX, MACHINE_NETWORKS_MAX};
use std::collections::BTreeSet;
use std::net::IpAddr;

impl LocalNet {
    /// Whether the machine has outbound access only over IPv6. It may still have a private network
    /// with IPv4.
    ///
    /// # Errors
    /// Fails if a netlink request to the kernel fails.
    pub async fn is_ipv6_only(&self) -> Result<bool, LocalNetError> {
        Ok(lacks_ipv4_way_out() && self.machine_addresses().await?.iter().any(IpAddr::is_ipv6))
    }

    /// Returns the networks that the machine has routes to in its main table, including local
    /// bridges. Excludes the default route, link-local networks, and anything that an overlay has
    /// created. If there are too many, the largest are kept.
    ///
    /// # Errors
    /// Fails if a netlink request to the kernel fails.
    pub async fn machine_networks(&self) -> Result<Vec<IpNet>, LocalNetError> {
        let all = links::all(&self.netlink).await?.into_iter();
        let overlay = all.filter(|link| link.is_overlay(&self.tag) || is_link_group(link.group));
        let overlay = overlay.map(|link| link.index);
        let mut networks = self.routed_networks(&overlay.collect()).await?;
        networks.sort_by_key(|network| (network.prefix_len(), *network));
        networks.truncate(MACHINE_NETWORKS_MAX);
        networks.sort();
        Ok(networks)
    }

    /// Returns all networks that the machine has routes to, except those behind the links with
    /// these indexes.
    ///
    /// # Errors
    /// Fails if a netlink request to the kernel fails.
    pub async fn routed_networks(
        &self,
        except: &BTreeSet<u32>,
    ) -> Result<Vec<IpNet>, LocalNetError> {
        let mut networks = BTreeSet::new();
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let routes = links::dump(|| self.netlink.route().dump().match_family(family).execute());
            let routes = routes.await.map_err(|err| LocalNetError::Link {
                action: "list routes of",
                name: "main".to_owned(),
                err,
            })?;
            networks.extend(routes.iter().filter_map(|route| network(route, except)));
        }
        Ok(networks.into_iter().collect())
    }

    /// Returns the machine's addresses that other machines may see. Excludes host-local and
    /// link-local addresses, and those of the overlay.
    ///
    /// # Errors
    /// Fails if a netlink request to the kernel fails.
    pub async fn machine_addresses(&self) -> Result<Vec<IpAddr>, LocalNetError> {
        let all = links::all(&self.netlink).await?.into_iter();
        let own = all.filter(|link| {
            link.is_local(&self.tag) || link.is_overlay(&self.tag) || is_link_group(link.group)
        });
        let own: BTreeSet<u32> = own.map(|link| link.index).collect();
        let found = links::dump(|| self.netlink.address().dump().execute());
        let found = found.await.map_err(|err| LocalNetError::Link {
            action: "list addresses of",
            name: "all".to_owned(),
            err,
        })?;
        let global = found.iter().filter(|message| {
            message.header.scope == AddressScope::Universe && !own.contains(&message.header.index)
        });
        let addresses: BTreeSet<IpAddr> = global.filter_map(address).collect();
        Ok(addresses.into_iter().take(MACHINE_ADDRESSES_MAX).collect())
    }
}

fn address(message: &AddressMessage) -> Option<IpAddr> {
    // `Local` takes precedence, because on a point-to-point link `Address` is the peer's address.
    let local = message.attributes.iter().find_map(|attribute| match attribute {
        AddressAttribute::Local(ip) => Some(*ip),
        _ => None,
    });
    local.or_else(|| {
        message.attributes.iter().find_map(|attribute| match attribute {
            AddressAttribute::Address(ip) => Some(*ip),
            _ => None,
        })
    })
}

fn network(route: &RouteMessage, overlay: &BTreeSet<u32>) -> Option<IpNet> {
    let header = &route.header;
    let prefix_len = header.destination_prefix_length;
    if header.table != RouteHeader::RT_TABLE_MAIN
        || header.kind != RouteType::Unicast
        || prefix_len == 0
    {
        return None;
    }
    let mut destination = None;
    for attribute in &route.attributes {
        match attribute {
            RouteAttribute::Oif(index) if overlay.contains(index) => return None,
            RouteAttribute::Destination(RouteAddress::Inet(ip)) => {
                destination = Some(IpAddr::from(*ip));
            }
            RouteAttribute::Destination(RouteAddress::Inet6(ip)) => {
                destination = Some(IpAddr::from(*ip));
            }
            _ => {}
        }
    }
    let ip = destination?;
    let on_one_link = match ip {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_multicast(),
        IpAddr::V6(ip) => ip.is_unicast_link_local() || ip.is_multicast(),
    };
    let network = IpNet::new(ip, prefix_len).ok()?;
    (!on_one_link).then(|| network.trunc())
}
