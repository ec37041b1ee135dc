//! The host's links of local networks: bridges, and VLANs that are parents of macvlan and ipvlan
//! networks.

use super::LocalNet;
use super::error::LocalNetError;
use super::links::{self, errno, link_error, write_ipv6_setting, write_setting};
use super::plan::BridgeSpec;
use super::settings::forward_ipv6;
use ipnet::IpNet;
use rtnetlink::packet_route::link::{InfoKind, LinkMessage};
use rtnetlink::{LinkBridge, LinkUnspec, LinkVlan};

impl LocalNet {
    /// Creates a bridge with its addresses, NAT and isolation rules. It is safe to call if the
    /// bridge already exists.
    ///
    /// # Errors
    /// Fails if the kernel rejects a request. The error includes the bridge's name.
    pub async fn ensure_bridge(&self, bridge: &BridgeSpec) -> Result<(), LocalNetError> {
        let name = bridge.name.as_str();
        let mut message = LinkBridge::new(name).mtu(bridge.mtu).link_group(self.tag.link_group());
        // A bridge without its own hardware address uses that of one of its ports, so the address
        // changes as ports come and go. A bridge with its own address has no carrier while it has
        // no ports. That rules it out for a bridge that replaces a parent link, which never has any
        // ports.
        if !bridge.subnets.is_empty() {
            message = message.address(links::random_mac());
        }
        self.create(name, message.build()).await?;
        let link = links::get(&self.netlink, name).await?;
        if link.kind != Some(InfoKind::Bridge) {
            return Err(LocalNetError::NoBridge { name: link.name });
        }
        let spec = bridge.clone();
        self.filter(move |filter| filter.set_bridge(&spec.name.clone(), Some(spec))).await?;
        let addresses = bridge
            .subnets
            .iter()
            .filter_map(|subnet| IpNet::new(subnet.address?, subnet.net.prefix_len()).ok());
        let addresses: Vec<_> = addresses.collect();
        let ipv6 = addresses.iter().any(|address| address.addr().is_ipv6());
        let mut up = LinkUnspec::new_with_ifindex(link.index).up();
        if link.is_local(&self.tag) {
            // Router advertisements are ignored, so that a container can't become the host's IPv6
            // router.
            write_ipv6_setting(name, "accept_ra", "0")?;
            // Duplicate address detection is turned off, because the host finds no neighbour for
            // forwarded packets while its link-local address is tentative.
            write_ipv6_setting(name, "accept_dad", "0")?;
            write_ipv6_setting(name, "disable_ipv6", if ipv6 { "0" } else { "1" })?;
            up = up.mtu(bridge.mtu).alias(self.owner_note(bridge.movable));
        }
        for address in addresses {
            links::add_address(&self.netlink, name, link.index, address).await?;
        }
        self.netlink.link().set(up.build()).execute().await.map_err(link_error("set up", name))?;
        if bridge.internal {
            return Ok(());
        }
        // Published ports are reachable on 127.0.0.1 too. The raw chain drops packets that
        // containers send to that address (see `ruleset`).
        write_setting(&format!("/proc/sys/net/ipv4/conf/{name}/route_localnet"), "1")?;
        if self.policy.leave_forwarding {
            return Ok(());
        }
        write_setting("/proc/sys/net/ipv4/ip_forward", "1")?;
        if ipv6 { forward_ipv6() } else { Ok(()) }
    }

    /// Ensures that a parent link exists. A name of the form `LINK.NUMBER` is created as that VLAN.
    ///
    /// # Errors
    /// Fails if there is no such link, or the kernel does not support VLANs.
    pub async fn ensure_parent(&self, name: &str) -> Result<(), LocalNetError> {
        if self.owns(name).await?.is_some() {
            return Ok(());
        }
        let vlan = name.rsplit_once('.').and_then(|(base, id)| Some((base, id.parse().ok()?)));
        let (base, id) = vlan.ok_or_else(|| LocalNetError::NoLink { name: name.to_owned() })?;
        let base = links::get(&self.netlink, base).await?.index;
        self.create(
            name,
            LinkVlan::new(name, base, id).link_group(self.tag.link_group()).up().build(),
        )
        .await
    }

    /// Returns whether this instance created the link, or `None` if the link does not exist.
    ///
    /// # Errors
    /// Fails if a netlink request to the kernel fails.
    pub async fn owns(&self, name: &str) -> Result<Option<bool>, LocalNetError> {
        Ok(links::find(&self.netlink, name).await?.map(|link| link.is_local(&self.tag)))
    }

    /// Removes a bridge or a parent link if this instance created it. Its rules are removed in any
    /// case.
    ///
    /// # Errors
    /// Fails if the kernel rejects a request. The error includes the link's name.
    pub async fn remove_link(&self, name: &str) -> Result<(), LocalNetError> {
        let owned = self.owns(name).await?;
        if owned == Some(true) {
            links::delete_named(&self.netlink, name).await?;
        }
        let known = name.to_owned();
        if !self.filter(move |filter| Ok(filter.has_bridge(&known))).await? {
            return Ok(());
        }
        if owned == Some(false) {
            // The bridge stays, so `route_localnet` is turned off: the rules that protect the
            // host's loopback addresses are about to be removed.
            write_setting(&format!("/proc/sys/net/ipv4/conf/{name}/route_localnet"), "0")?;
        }
        let name = name.to_owned();
        self.filter(move |filter| filter.set_bridge(&name, None)).await
    }

    async fn create(&self, name: &str, message: LinkMessage) -> Result<(), LocalNetError> {
        match self.netlink.link().add(message).execute().await {
            Err(err) if errno(&err) == libc::EEXIST => Ok(()),
            other => other.map_err(link_error("create link", name)),
        }
    }
}
