//! A container's interfaces in local networks, and its default routes.

use super::error::LocalNetError;
use super::links::{self, errno, link_error, write_ipv6_setting, write_setting};
use super::plan::{AttachSpec, LinkKind};
use super::{LocalNet, netns, sources};
use nix::sched::{CloneFlags, setns};
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::link::{
    InfoData, InfoIpVlan, InfoKind, InfoMacVlan, InfoVeth, IpVlanFlags, LinkMessage,
};
use rtnetlink::packet_route::route::{
    RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use rtnetlink::{Handle, LinkBridgePort, LinkMessageBuilder, LinkUnspec};
use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::os::fd::AsRawFd;
use std::path::Path;

/// A netlink connection inside a container's network namespace.
pub struct Inside(Handle);

impl LocalNet {
    /// Creates an interface with its addresses in the network namespace at `path`.
    ///
    /// # Errors
    /// Fails if the kernel rejects a request. [`Self::detach`] removes whatever was already
    /// created.
    pub async fn attach(&self, path: &Path, spec: &AttachSpec) -> Result<Inside, LocalNetError> {
        let not_entered =
            |err| LocalNetError::Namespace { action: "enter", path: path.to_owned(), err };
        if spec.host_link.starts_with(&self.tag.apart_prefix())
            && !self.filter(|filter| Ok(filter.sees_frames)).await?
        {
            return Err(LocalNetError::Unsupported {
                what: "`icc=false` on a kernel without CONFIG_NF_TABLES_BRIDGE",
            });
        }
        let namespace = File::open(path).map_err(not_entered)?;
        let paired = matches!(spec.kind, LinkKind::Veth { .. });
        self.make_link(&namespace, spec).await?;
        if paired {
            // With bridge-nf-call-iptables on, a container's packet to its own published port is
            // sent back through the bridge port that it came from. A bridge refuses that unless the
            // bridge port is in hairpin mode.
            let hairpin = LinkBridgePort::new(0).name(spec.host_link.clone()).hairpin(true).build();
            self.netlink
                .link()
                .change(hairpin)
                .execute()
                .await
                .map_err(link_error("set hairpin mode of", &spec.host_link))?;
        } else {
            let Inside(inside) = Inside::enter(path).await?;
            let index = links::get(&inside, &spec.host_link).await?.index;
            let named = LinkUnspec::new_with_ifindex(index).name(spec.interface.clone()).build();
            inside
                .link()
                .set(named)
                .execute()
                .await
                .map_err(link_error("name", &spec.interface))?;
        }
        let runtime = tokio::runtime::Handle::current();
        let copy = spec.clone();
        let prepared = netns::on_own_thread(move || {
            // A bridge port needs no IPv6. With IPv6 enabled, each new port makes the kernel scan
            // the routes of all other ports.
            write_ipv6_setting(&copy.host_link, "disable_ipv6", "1").map_err(io::Error::other)?;
            setns(&namespace, CloneFlags::CLONE_NEWNET)?;
            let index = nix::net::if_::if_nametoindex(copy.interface.as_str())?;
            let _entered = runtime.enter();
            Ok((netns::connect()?, index, write_settings(&copy)))
        });
        let (inside, index, written) = prepared.await.map_err(not_entered)?;
        written?;
        let name = spec.interface.as_str();
        for address in &spec.addresses {
            links::add_address(&inside, name, index, *address).await?;
        }
        let link = || LinkUnspec::new_with_ifindex(index);
        inside
            .link()
            .set(link().up().build())
            .execute()
            .await
            .map_err(link_error("set up", name))?;
        if paired {
            links::until_it_carries(&self.netlink, &spec.host_link).await?;
        }
        let inside = Inside(inside);
        if paired && spec.announce {
            // Wait for the carrier, because the kernel starts IPv6 on a link only after it has
            // detected the link's carrier.
            links::until_it_carries(&inside.0, name).await?;
            links::until_it_carries(&self.netlink, &spec.parent).await?;
            inside.announce(name).await?;
        }
        Ok(inside)
    }

    /// Removes an interface. Does nothing if it no longer exists.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn detach(&self, path: &Path, spec: &AttachSpec) -> Result<(), LocalNetError> {
        if matches!(spec.kind, LinkKind::Veth { .. }) {
            return links::delete_named(&self.netlink, &spec.host_link).await;
        }
        let Inside(inside) = Inside::enter(path).await?;
        // If the link was never renamed, delete it by its temporary name. An interface that has the
        // final name is then a different link, and must be kept.
        let unnamed = links::find(&inside, &spec.host_link).await?.is_some();
        links::delete_named(&inside, if unnamed { &spec.host_link } else { &spec.interface }).await
    }

    /// Sets the host's end of a veth pair down, which is much quicker than removing the pair.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn silence(&self, host_link: &str) -> Result<(), LocalNetError> {
        match self
            .netlink
            .link()
            .set(LinkUnspec::new_with_name(host_link).down().build())
            .execute()
            .await
        {
            Err(err) if errno(&err) == libc::ENODEV => Ok(()),
            other => other.map_err(link_error("set down", host_link)),
        }
    }

    async fn make_link(&self, namespace: &File, spec: &AttachSpec) -> Result<(), LocalNetError> {
        let parent = links::get(&self.netlink, &spec.parent).await?.index;
        let add = || self.netlink.link().add(link_message(spec, parent, namespace)).execute();
        let mut added = add().await;
        if added.as_ref().is_err_and(|err| errno(err) == libc::EEXIST) {
            // Delete the link of the container that had this address before. That container has
            // exited, but its namespace still exists and would keep responding at the address.
            links::delete_named(&self.netlink, &spec.host_link).await?;
            added = add().await;
        }
        added.map_err(|err| match errno(&err) {
            libc::EOPNOTSUPP => {
                LocalNetError::Unsupported { what: "on this kernel, the network's driver" }
            }
            _ => link_error("create interface", &spec.interface)(err),
        })
    }
}

/// The interface is created directly in the container's namespace, because moving it there would
/// wait for an RCU grace period.
fn link_message(spec: &AttachSpec, parent: u32, namespace: &File) -> LinkMessage {
    type Builder = LinkMessageBuilder<LinkUnspec>;
    let sized = |link: Builder| spec.mtu.into_iter().fold(link, Builder::mtu);
    let inner = |link: Builder| {
        let link = sized(link).setns_by_fd(namespace.as_raw_fd());
        spec.mac.map(Vec::from).into_iter().fold(link, Builder::address)
    };
    // Create the link under a temporary name. Older kernels look up a new link's name in the host's
    // namespace, so the link can't be called `eth0` yet.
    let of = |kind, data| {
        Builder::new_with_info_kind(kind).name(spec.host_link.clone()).set_info_data(data)
    };
    let link = match spec.kind {
        LinkKind::Veth { checked } => {
            let peer = inner(Builder::new().name(spec.interface.clone())).build();
            let group = sources::link_group(spec.addresses.first().map(ipnet::IpNet::addr));
            sized(of(InfoKind::Veth, InfoData::Veth(vec![InfoVeth::Peer(peer)])))
                .controller(parent)
                .link_group(if checked { group } else { 0 })
                .up()
        }
        LinkKind::Macvlan { mode } => {
            inner(of(InfoKind::MacVlan, InfoData::MacVlan(vec![InfoMacVlan::Mode(mode.into())])))
                .link(parent)
        }
        LinkKind::Ipvlan { mode, flags } => {
            let data = vec![
                InfoIpVlan::Mode(mode.into()),
                InfoIpVlan::Flags(IpVlanFlags::from_bits_retain(flags)),
            ];
            inner(of(InfoKind::IpVlan, InfoData::IpVlan(data))).link(parent)
        }
    };
    link.build()
}

/// Writes the interface's sysctls in the network namespace of the calling thread.
fn write_settings(spec: &AttachSpec) -> Result<(), LocalNetError> {
    let name = spec.interface.as_str();
    if spec.addresses.iter().any(|address| address.addr().is_ipv6()) {
        for (option, value) in [
            ("accept_dad", "0"),
            ("addr_gen_mode", "0"),
            ("ndisc_notify", "1"),
            ("disable_ipv6", "0"),
        ] {
            write_ipv6_setting(name, option, value)?;
        }
    } else {
        write_ipv6_setting(name, "disable_ipv6", "1")?;
    }
    if spec.announce {
        write_setting(&format!("/proc/sys/net/ipv4/conf/{name}/arp_notify"), "1")?;
    }
    spec.sysctls
        .iter()
        .try_for_each(|(path, value)| write_setting(&format!("/proc/sys/net/{path}"), value))
}

impl Inside {
    /// Connects to the namespace at `path`.
    ///
    /// # Errors
    /// Fails if the namespace can't be entered.
    pub async fn enter(path: &Path) -> Result<Self, LocalNetError> {
        netns::connect_in(path.to_owned()).await.map(Self)
    }

    /// Whether the container has this interface.
    ///
    /// # Errors
    /// Fails if a netlink request to the kernel fails.
    pub async fn has(&self, interface: &str) -> Result<bool, LocalNetError> {
        Ok(links::index_of(&self.0, interface).await?.is_some())
    }

    /// Announces an interface's addresses to its neighbours. The interface must have been attached
    /// with `announce`.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn announce(&self, interface: &str) -> Result<(), LocalNetError> {
        let link = links::get(&self.0, interface).await?;
        // Sets the hardware address to its current value, because the kernel announces an interface
        // whenever that address is set.
        let same = LinkUnspec::new_with_ifindex(link.index).address(link.mac).build();
        self.0.link().set(same).execute().await.map_err(link_error("announce", interface))
    }

    /// Adds a family's default route. Without a router, all destinations are treated as on-link.
    ///
    /// # Errors
    /// Fails if a default route already exists, or the interface is down.
    pub async fn add_default_route(
        &self,
        ipv6: bool,
        interface: &str,
        router: Option<IpAddr>,
    ) -> Result<(), LocalNetError> {
        let mut route = default_route(ipv6, links::get(&self.0, interface).await?.index);
        route.header.protocol = RouteProtocol::Boot;
        route.header.scope = if router.is_some() { RouteScope::Universe } else { RouteScope::Link };
        route.attributes.extend(router.map(|router| RouteAttribute::Gateway(router.into())));
        self.0.route().add(route).execute().await.map_err(|err| LocalNetError::Gateway {
            interface: interface.to_owned(),
            reason: nix::errno::Errno::from_raw(errno(&err)).desc().to_lowercase(),
        })
    }

    /// Removes a family's default route if it leads through that interface.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn remove_default_route(
        &self,
        ipv6: bool,
        interface: &str,
    ) -> Result<(), LocalNetError> {
        let Some(index) = links::index_of(&self.0, interface).await? else { return Ok(()) };
        match self.0.route().del(default_route(ipv6, index)).execute().await {
            Err(err) if errno(&err) == libc::ESRCH => Ok(()),
            other => other.map_err(link_error("remove the default route through", interface)),
        }
    }
}

/// A default route that matches any scope and origin.
fn default_route(ipv6: bool, link: u32) -> RouteMessage {
    let mut route = RouteMessage::default();
    route.header.address_family = if ipv6 { AddressFamily::Inet6 } else { AddressFamily::Inet };
    route.header.table = RouteHeader::RT_TABLE_MAIN;
    route.header.kind = RouteType::Unicast;
    route.header.scope = RouteScope::Nowhere;
    route.attributes.push(RouteAttribute::Oif(link));
    route
}
