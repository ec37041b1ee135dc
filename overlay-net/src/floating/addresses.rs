//! Floating IPs in the kernel, and the links that they belong on.
//!
//! An address is marked as ours by its metric. The address has no route of its own, so the metric
//! has no other effect.

use super::error::FloatingError;
use crate::InstanceTag;
use crate::local::connect;
use crate::local::links::{dump, errno, index_of, link_error};
use futures_util::TryStreamExt as _;
use ipnet::IpNet;
use rtnetlink::Handle;
use rtnetlink::packet_route::address::{
    AddressAttribute, AddressCacheInfo, AddressFlags, AddressMessage,
};
use rtnetlink::packet_route::link::{LinkAttribute, LinkFlags};
use shoal_model::ingress::floating_ip::{AddressBinding, Mac};
use std::net::IpAddr;

/// The index of `lo` in every network namespace.
const LOOPBACK_INDEX: u32 = 1;

/// A link that an address may be put on.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) index: u32,
    pub(super) name: String,
    pub(super) mac: Mac,
    /// Whether the link is up and has a carrier.
    pub(super) is_running: bool,
}

impl Link {
    /// Whether other machines can be on the link, which is true for every link except loopback.
    pub(super) const fn is_shared(&self) -> bool {
        self.index != LOOPBACK_INDEX
    }
}

/// The machine's addresses at one moment.
pub(super) struct Addresses {
    netlink: Handle,
    tag: InstanceTag,
    all: Vec<AddressMessage>,
}

impl Addresses {
    pub(super) async fn read(tag: &InstanceTag) -> Result<Self, FloatingError> {
        let netlink = connect().map_err(FloatingError::Netlink)?;
        let listed = dump(|| netlink.address().dump().execute()).await;
        let all = listed.map_err(link_error("list addresses of", "all links"))?;
        Ok(Self { netlink, tag: tag.clone(), all })
    }

    /// This daemon's floating IPs, each with the index of its link.
    pub(super) fn floating(&self) -> Vec<(IpAddr, u32)> {
        let ours = self.all.iter().filter(|message| self.is_ours(message));
        ours.filter_map(|message| Some((network_of(message)?.addr(), message.header.index)))
            .collect()
    }

    /// Whether the address was configured on this machine by something other than this daemon.
    pub(super) fn is_configured_by_others(&self, address: IpAddr) -> bool {
        self.entries(address).any(|message| !self.is_ours(message))
    }

    /// Returns the link that the address belongs on. If no interface name is given, that is the
    /// link whose network contains the address.
    pub(super) async fn link_for(
        &self,
        address: IpAddr,
        place: &AddressBinding,
    ) -> Result<Option<Link>, FloatingError> {
        let index = match place {
            AddressBinding::Loopback => return self.link(LOOPBACK_INDEX).await,
            AddressBinding::Link { interface: Some(name) } => index_of(&self.netlink, name).await?,
            // A floating IP that is already on a link matches its own entry, so it stays there
            // while DHCP replaces the link's own address.
            AddressBinding::Link { interface: None } => {
                let shared = self.all.iter().filter(|entry| entry.header.index != LOOPBACK_INDEX);
                let around = shared.filter_map(|entry| {
                    let network = network_of(entry).filter(|network| is_host(*network, address))?;
                    Some((network.prefix_len(), entry.header.index))
                });
                around.max().map(|(_, index)| index)
            }
        };
        let Some(index) = index else { return Ok(None) };
        let is_machines = |link: &Link| !link.name.starts_with(&self.tag.link_prefix());
        Ok(self.link(index).await?.filter(Link::is_shared).filter(is_machines))
    }

    /// `None` if the link is gone, or has no Ethernet address.
    pub(super) async fn link(&self, index: u32) -> Result<Option<Link>, FloatingError> {
        let mut found = self.netlink.link().dump().match_ifindex(index).execute();
        let message = match found.try_next().await {
            Err(err) if errno(&err) == libc::ENODEV => None,
            other => other.map_err(link_error("look up link", &index.to_string()))?,
        };
        let Some(message) = message else { return Ok(None) };
        let is_running = message.header.flags.contains(LinkFlags::Up | LinkFlags::LowerUp);
        let mut name = String::new();
        let mut mac = None;
        for attribute in message.attributes {
            match attribute {
                LinkAttribute::IfName(text) => name = text,
                LinkAttribute::Address(bytes) => mac = <[u8; 6]>::try_from(bytes).ok().map(Mac),
                _ => {}
            }
        }
        Ok(mac.map(|mac| Link { index, name, mac, is_running }))
    }

    /// Adds the address to the link, and removes it from any other link. Returns whether anything
    /// had to change.
    ///
    /// The kernel does not choose the floating IP as a source address: IPv4 prefers the link's own
    /// address, and an IPv6 address is marked as deprecated.
    pub(super) async fn add(&self, address: IpAddr, link: &Link) -> Result<bool, FloatingError> {
        if self.floating().contains(&(address, link.index)) {
            return Ok(false);
        }
        self.remove(address).await?;
        let prefix_len = IpNet::from(address).prefix_len();
        let mut request = self.netlink.address().add_ip(link.index, address, prefix_len);
        let attributes = &mut request.message_mut().attributes;
        attributes.push(self.mark());
        if address.is_ipv6() {
            let mut lifetimes = AddressCacheInfo::default();
            lifetimes.ifa_valid = u32::MAX;
            attributes.push(AddressAttribute::CacheInfo(lifetimes));
            // Duplicate address detection is turned off, because the last owner may still answer,
            // and the kernel would then disable the address.
            let flags = AddressFlags::NoDad | AddressFlags::NoPrefixRoute;
            attributes.push(AddressAttribute::Flags(flags));
        }
        request.execute().await.map_err(link_error("add a floating IP to", &link.name))?;
        Ok(true)
    }

    /// Removes the address if it is one of ours.
    pub(super) async fn remove(&self, address: IpAddr) -> Result<(), FloatingError> {
        let ours: Vec<_> = self.entries(address).filter(|message| self.is_ours(message)).collect();
        for message in ours {
            match self.netlink.address().del(message.clone()).execute().await {
                Err(err) if [libc::EADDRNOTAVAIL, libc::ENODEV].contains(&errno(&err)) => {}
                other => other.map_err(link_error("remove the address", &address.to_string()))?,
            }
        }
        Ok(())
    }

    fn entries(&self, address: IpAddr) -> impl Iterator<Item = &AddressMessage> {
        let has_it = move |network: IpNet| network.addr() == address;
        self.all.iter().filter(move |message| network_of(message).is_some_and(has_it))
    }

    fn is_ours(&self, message: &AddressMessage) -> bool {
        message.attributes.contains(&self.mark())
    }

    fn mark(&self) -> AddressAttribute {
        AddressAttribute::RoutePriority(self.tag.link_group())
    }
}

/// Removes the floating IPs of all daemons from the network namespace of `netlink`, as a
/// reboot does.
///
/// # Errors
/// Fails if a netlink request to the kernel fails.
pub async fn forget_floating_addresses(netlink: &Handle) -> Result<(), rtnetlink::Error> {
    let all = dump(|| netlink.address().dump().execute()).await?;
    for message in all {
        if message.attributes.iter().any(is_any_mark) {
            netlink.address().del(message).execute().await?;
        }
    }
    Ok(())
}

fn is_any_mark(attribute: &AddressAttribute) -> bool {
    matches!(attribute, AddressAttribute::RoutePriority(metric) if InstanceTag::is_mark(*metric))
}

/// The address with the length of its prefix.
fn network_of(message: &AddressMessage) -> Option<IpNet> {
    let mut own = None;
    for attribute in &message.attributes {
        match attribute {
            // `Local` takes precedence, because on a point-to-point link `Address` is the peer's
            // address.
            AddressAttribute::Local(address) => own = Some(*address),
            AddressAttribute::Address(address) => own = own.or(Some(*address)),
            _ => {}
        }
    }
    IpNet::new(own?, message.header.prefix_len).ok()
}

/// Whether the address is a valid host address in the network.
fn is_host(network: IpNet, address: IpAddr) -> bool {
    let is_reserved =
        address == network.network() || (address.is_ipv4() && address == network.broadcast());
    let is_tiny = network.prefix_len() + 1 >= network.max_prefix_len();
    network.contains(&address) && (is_tiny || !is_reserved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_and_the_last_address_of_a_network_belong_to_no_machine() {
        for (network, address, expected) in [
            ("10.0.0.5/24", "10.0.0.100", true),
            ("10.0.0.5/24", "10.0.1.100", false),
            ("10.0.0.5/24", "10.0.0.0", false),
            ("10.0.0.5/24", "10.0.0.255", false),
            ("10.0.0.100/32", "10.0.0.100", true),
            ("fd00::5/64", "fd00::100", true),
            ("fd00::5/64", "10.0.0.100", false),
        ] {
            let found = is_host(network.parse().unwrap(), address.parse().unwrap());
            assert_eq!(found, expected, "{address} in {network}");
        }
    }
}
