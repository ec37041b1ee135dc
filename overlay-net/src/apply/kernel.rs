//! Reads the kernel's links, addresses, routes, neighbours and rules, and changes those that differ
//! from the plan.

use super::diff::Difference;
use super::error::ApplyError;
use super::rules::{Rule, rule_of};
use crate::local::links::{delete, dump, errno, index_of, link_error};
use crate::local::settings;
use crate::plan::{
    FdbEntry, LinkNames, MemberIndex, Neighbour, PROTOCOL, Plan, Route, RouteTarget,
    TUNNEL_OVERHEAD, TUNNEL_PORT, TUNNEL_VNI, tunnel_mac,
};
use ipnet::IpNet;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage};
use rtnetlink::packet_route::link::{LinkAttribute, LinkFlags};
use rtnetlink::packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteMessage, RouteMetric, RouteProtocol, RouteScope, RouteType,
};
use rtnetlink::{Handle, LinkUnspec, LinkVxlan, NeighbourMessageBuilder, RouteMessageBuilder};
use shoal_model::network::MeshAddress;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A netlink connection to the host's network namespace.
#[derive(Debug, Clone)]
pub(super) struct Kernel {
    netlink: Handle,
    member_index: MemberIndex,
    /// Link group of the cluster's links.
    pub(super) group: u32,
    /// The alias that tells other daemons who owns the mesh device and the tunnel.
    alias: String,
}

/// The current state of one of our devices.
struct Device {
    index: u32,
    mac: Vec<u8>,
    mtu: u32,
    up: bool,
    group: u32,
    alias: String,
}

/// Devices by name, and names by index.
struct Devices {
    by_name: BTreeMap<String, Device>,
    names: BTreeMap<u32, String>,
}

impl Devices {
    fn index(&self, name: &str) -> Option<u32> {
        self.by_name.get(name).map(|device| device.index)
    }
}

impl Kernel {
    pub(super) fn new(
        netlink: Handle,
        member_index: MemberIndex,
        group: u32,
        alias: String,
    ) -> Self {
        Self { netlink, member_index, group, alias }
    }

    pub(super) fn netlink(&self) -> &Handle {
        &self.netlink
    }

    /// Reconciles links, addresses, routes, neighbours and rules with the plan, and returns the
    /// number of changes. Items for a device that does not exist yet are deferred to the next call.
    pub(super) async fn apply(&self, plan: &Plan) -> Result<usize, ApplyError> {
        if plan.mesh.is_some() || !plan.host_links.is_empty() {
            settings::prepare_host(plan.ipv6)?;
        }
        let mut changes = self.tunnel(plan).await?;
        let devices = self.devices(&plan.names.prefix).await?;
        changes += self.stamp(&plan.names, &devices).await?;
        changes += self.mesh_addresses(plan, &devices).await?;
        changes += self.neighbours(plan, &devices).await?;
        changes += self.fdb(plan, &devices).await?;
        changes += self.routes(plan, &devices).await?;
        changes += self.rules(plan).await?;
        Ok(changes)
    }

    /// Marks this node's links, so that other daemons on the host see that its member index is
    /// taken.
    pub(super) async fn claim(&self, names: &LinkNames) -> Result<(), ApplyError> {
        self.stamp(names, &self.devices(&names.prefix).await?).await.map(drop)
    }

    /// Sets the link group and the alias on links that lack them.
    async fn stamp(&self, names: &LinkNames, devices: &Devices) -> Result<usize, ApplyError> {
        let mut changes = 0;
        for (name, device) in &devices.by_name {
            let is_own = *name == names.mesh || *name == names.tunnel;
            let alias = if is_own { &self.alias } else { &device.alias };
            let is_right = device.group == self.group && device.alias == *alias;
            if is_right || !(is_own || name.starts_with(&names.container_prefix)) {
                continue;
            }
            let mut link =
                LinkUnspec::new_with_ifindex(device.index).link_group(self.group).build();
            link.attributes.extend(is_own.then(|| LinkAttribute::IfAlias(alias.clone())));
            gone_is_fine(self.netlink.link().set(link).execute().await, "mark", name)?;
            changes += 1;
        }
        Ok(changes)
    }

    /// Names of the links that begin with `prefix`.
    pub(super) async fn links(&self, prefix: &str) -> Result<Vec<String>, ApplyError> {
        Ok(self.devices(prefix).await?.by_name.into_keys().collect())
    }

    /// Removes a link; harmless if it is not there.
    pub(super) async fn remove_link(&self, name: &str) -> Result<(), ApplyError> {
        match index_of(&self.netlink, name).await? {
            Some(index) => Ok(delete(&self.netlink, name, index).await?),
            None => Ok(()),
        }
    }

    async fn devices(&self, prefix: &str) -> Result<Devices, ApplyError> {
        let links = dump(|| self.netlink.link().dump().execute()).await;
        let links = links.map_err(link_error("list", "links"))?;
        let mut devices = Devices { by_name: BTreeMap::new(), names: BTreeMap::new() };
        for link in links {
            let mut name = String::new();
            let mut mac = Vec::new();
            let mut mtu = 0;
            let mut group = 0;
            let mut alias = String::new();
            for attribute in link.attributes {
                match attribute {
                    LinkAttribute::IfName(text) => name = text,
                    LinkAttribute::Address(bytes) => mac = bytes,
                    LinkAttribute::Mtu(bytes) => mtu = bytes,
                    LinkAttribute::Group(number) => group = number,
                    LinkAttribute::IfAlias(text) => alias = text,
                    _ => {}
                }
            }
            if name.starts_with(prefix) {
                let index = link.header.index;
                let up = link.header.flags.contains(LinkFlags::Up);
                devices.names.insert(index, name.clone());
                let device = Device { index, mac, mtu, up, group, alias };
                devices.by_name.insert(name, device);
            }
        }
        Ok(devices)
    }

    /// Sets up the tunnel device. It contains the node's mesh address, so it is recreated when that
    /// address changes.
    async fn tunnel(&self, plan: &Plan) -> Result<usize, ApplyError> {
        let name = plan.names.tunnel.as_str();
        let mtu = plan.mesh_mtu.saturating_sub(TUNNEL_OVERHEAD);
        let devices = self.devices(name).await?;
        let device = devices.by_name.get(name);
        let Some(mesh) = plan.mesh else {
            return match device {
                Some(device) => {
                    delete(&self.netlink, name, device.index).await?;
                    Ok(1)
                }
                None => Ok(0),
            };
        };
        let mac = tunnel_mac(&mesh);
        match device {
            Some(device) if device.mac == mac && device.up && device.mtu == mtu => return Ok(0),
            Some(device) => delete(&self.netlink, name, device.index).await?,
            None => {}
        }
        let message = LinkVxlan::new(name, TUNNEL_VNI)
            .port(self.member_index.tunnel_port())
            .local(mesh.ipv4)
            .learning(false)
            .address(mac.to_vec())
            .mtu(mtu)
            .up()
            .build();
        self.netlink
            .link()
            .add(message)
            .execute()
            .await
            .map_err(link_error("create tunnel", name))?;
        settings::prepare_tunnel(name)?;
        Ok(1)
    }

    /// Assigns the node's addresses to the mesh device. The device itself is created by the mesh.
    async fn mesh_addresses(&self, plan: &Plan, devices: &Devices) -> Result<usize, ApplyError> {
        let name = plan.names.mesh.as_str();
        let Some(device) = devices.by_name.get(name) else {
            return Ok(0);
        };
        let failed = || link_error("assign an address to", name);
        let found = dump(|| self.netlink.address().dump().match_ifindex(device.index).execute());
        let found = found.await.map_err(failed())?;
        let now: BTreeMap<IpAddr, AddressMessage> = found
            .into_iter()
            .filter_map(|message| Some((address_of(&message)?, message)))
            .collect();
        let wanted: BTreeSet<IpAddr> = plan.mesh.iter().flat_map(mesh_addresses).collect();
        let mut changes = 0;
        for (address, message) in &now {
            if !wanted.contains(address) && !is_link_local(address) {
                let deleted = self.netlink.address().del(message.clone()).execute().await;
                deleted.map_err(failed())?;
                changes += 1;
            }
        }
        for address in wanted.iter().filter(|address| !now.contains_key(address)) {
            let bits = if address.is_ipv4() { 32 } else { 128 };
            let add = self.netlink.address().add_ip(device.index, *address, bits);
            add.execute().await.map_err(failed())?;
            changes += 1;
        }
        if !device.up {
            let up = LinkUnspec::new_with_ifindex(device.index).up().build();
            let set = self.netlink.link().set(up).execute().await;
            set.map_err(link_error("set up", name))?;
            changes += 1;
        }
        Ok(changes)
    }

    async fn neighbours(&self, plan: &Plan, devices: &Devices) -> Result<usize, ApplyError> {
        let mut now = BTreeMap::new();
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let found = self.neighbour_messages(family).await?;
            let ours = found
                .into_iter()
                .filter_map(|message| Some((neighbour_of(&message, devices)?, message)));
            now.extend(ours);
        }
        let wanted = plan.neighbours.iter().cloned();
        let wanted: BTreeSet<Neighbour> =
            wanted.filter(|neighbour| devices.index(&neighbour.device).is_some()).collect();
        let known: BTreeSet<Neighbour> = now.keys().cloned().collect();
        let difference = Difference::between(&known, &wanted);
        for neighbour in &difference.excess {
            if let Some(message) = now.get(neighbour) {
                let deleted = self.netlink.neighbour().del(message.clone()).execute();
                gone_is_fine(deleted.await, "remove a neighbour of", &neighbour.device)?;
            }
        }
        for neighbour in &difference.missing {
            self.add_neighbour(neighbour, devices.index(&neighbour.device)).await?;
        }
        Ok(difference.len())
    }

    pub(super) async fn add_neighbour(
        &self,
        neighbour: &Neighbour,
        index: Option<u32>,
    ) -> Result<(), ApplyError> {
        add_neighbour(&self.netlink, neighbour, index.unwrap_or_default()).await
    }

    async fn neighbour_messages(
        &self,
        family: AddressFamily,
    ) -> Result<Vec<NeighbourMessage>, ApplyError> {
        let found = dump(|| self.netlink.neighbour().dump().match_family(family).execute()).await;
        Ok(found.map_err(link_error("list neighbours of", "links"))?)
    }

    async fn fdb(&self, plan: &Plan, devices: &Devices) -> Result<usize, ApplyError> {
        let name = plan.names.tunnel.as_str();
        let Some(index) = devices.index(name) else {
            return Ok(0);
        };
        let found = self.neighbour_messages(AddressFamily::Bridge).await?;
        let now: BTreeMap<FdbEntry, NeighbourMessage> = found
            .into_iter()
            .filter(|message| message.header.ifindex == index)
            .filter_map(|message| Some((fdb_entry_of(&message)?, message)))
            .collect();
        let known: BTreeSet<FdbEntry> = now.keys().copied().collect();
        let difference = Difference::between(&known, &plan.fdb);
        for entry in &difference.excess {
            if let Some(message) = now.get(entry) {
                let deleted = self.netlink.neighbour().del(message.clone()).execute();
                gone_is_fine(deleted.await, "remove a node behind", name)?;
            }
        }
        for entry in &difference.missing {
            let message = NeighbourMessageBuilder::new()
                .family(AddressFamily::Bridge)
                .ifindex(index)
                .link_layer_address(&entry.mac)
                .destination(IpAddr::V4(entry.node))
                .flags(NeighbourFlags::Own)
                .append_attribute(NeighbourAttribute::Port(TUNNEL_PORT))
                .build();
            let added = self.netlink.neighbour().replace(message).execute().await;
            added.map_err(link_error("add a node behind", name))?;
        }
        Ok(difference.len())
    }

    async fn routes(&self, plan: &Plan, devices: &Devices) -> Result<usize, ApplyError> {
        let mut now = BTreeMap::new();
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let found = dump(|| self.netlink.route().dump().match_family(family).execute()).await;
            let found = found.map_err(link_error("list routes of", "links"))?;
            let ours = found
                .into_iter()
                .filter(|route| route.header.protocol == RouteProtocol::Other(PROTOCOL))
                .filter_map(|message| Some((route_of(&message, devices)?, message)))
                .filter(|(route, _)| {
                    route.target != RouteTarget::Unreachable
                        || route.metric == self.member_index.unreachable_metric()
                });
            now.extend(ours);
        }
        let wanted: BTreeSet<Route> = plan
            .routes
            .iter()
            .filter(|route| match &route.target {
                RouteTarget::Device(name) | RouteTarget::Router(_, name) => {
                    devices.by_name.get(name).is_some_and(|device| device.up)
                }
                RouteTarget::Unreachable => true,
            })
            .cloned()
            .collect();
        let known: BTreeSet<Route> = now.keys().cloned().collect();
        let difference = Difference::between(&known, &wanted);
        let is_changed = |old: &Route| difference.missing.iter().any(|new| new.is_way_of(old));
        for route in &difference.excess {
            // If only a route's MTU changes, the old route is not deleted first, because the route
            // must never be missing.
            if let Some(message) = now.get(route).filter(|_| !is_changed(route)) {
                let deleted = self.netlink.route().del(message.clone()).execute().await;
                gone_is_fine(deleted, "remove the route", &route.destination.to_string())?;
            }
        }
        for route in &difference.missing {
            let index = match &route.target {
                RouteTarget::Device(name) | RouteTarget::Router(_, name) => devices.index(name),
                RouteTarget::Unreachable => None,
            };
            if difference.excess.iter().any(|old| old.is_way_of(route)) {
                let changed = self.netlink.route().replace(route_message(route, index));
                let changed = changed.execute().await;
                changed.map_err(link_error("change the route", &route.destination.to_string()))?;
            } else {
                add_route(&self.netlink, route, index).await?;
            }
        }
        Ok(difference.len())
    }

    /// Syncs the routing rules. One rule makes packets without our marks skip our other rules, so
    /// that those rules add no cost for them.
    async fn rules(&self, plan: &Plan) -> Result<usize, ApplyError> {
        let mut now = BTreeMap::new();
        for (ipv6, family) in [(false, AddressFamily::Inet), (true, AddressFamily::Inet6)] {
            let found = dump(|| self.netlink.rule().dump().match_family(family).execute()).await;
            let found = found.map_err(link_error("list", "routing rules"))?;
            let ours = found
                .into_iter()
                .filter_map(|message| Some((rule_of(&message, ipv6, self.member_index)?, message)));
            now.extend(ours);
        }
        let mut wanted: BTreeSet<Rule> = plan.rules.iter().map(|rule| Rule::Mark(*rule)).collect();
        if !wanted.is_empty() {
            for ipv6 in [false, true] {
                wanted.extend([Rule::Skip { ipv6 }, Rule::End { ipv6 }]);
            }
        }
        wanted.extend(plan.senders.iter().copied().map(Rule::Sender));
        let known: BTreeSet<Rule> = now.keys().copied().collect();
        let difference = Difference::between(&known, &wanted);
        for rule in &difference.excess {
            if let Some(message) = now.get(rule) {
                let deleted = self.netlink.rule().del(message.clone()).execute().await;
                gone_is_fine(deleted, "remove", "a routing rule")?;
            }
        }
        for rule in &difference.missing {
            let message = rule.message(self.member_index, &plan.names.mesh);
            let added = self.netlink.rule().add(message).execute().await;
            added.map_err(link_error("add", "a routing rule"))?;
        }
        Ok(difference.len())
    }
}

pub(super) async fn add_neighbour(
    netlink: &Handle,
    neighbour: &Neighbour,
    index: u32,
) -> Result<(), ApplyError> {
    let message = NeighbourMessageBuilder::new()
        .ifindex(index)
        .destination(neighbour.address)
        .link_layer_address(&neighbour.mac)
        .build();
    let added = netlink.neighbour().replace(message).execute().await;
    Ok(added.map_err(link_error("add a neighbour of", &neighbour.device))?)
}

/// Adds one of our routes. Does nothing if the route already exists.
pub(super) async fn add_route(
    netlink: &Handle,
    route: &Route,
    index: Option<u32>,
) -> Result<(), ApplyError> {
    let added = netlink.route().add(route_message(route, index));
    match added.execute().await {
        Err(err) if errno(&err) == libc::EEXIST => Ok(()),
        other => Ok(other.map_err(link_error("add the route", &route.destination.to_string()))?),
    }
}

fn route_message(route: &Route, index: Option<u32>) -> RouteMessage {
    let mut message = match route.destination {
        IpNet::V4(net) => RouteMessageBuilder::<Ipv4Addr>::new_static()
            .destination_prefix(net.addr(), net.prefix_len())
            .build(),
        IpNet::V6(net) => RouteMessageBuilder::<Ipv6Addr>::new_static()
            .destination_prefix(net.addr(), net.prefix_len())
            .build(),
    };
    message.header.protocol = RouteProtocol::Other(PROTOCOL);
    set_table(&mut message, route.table);
    if route.metric != 0 {
        let metric = RouteAttribute::Priority(route.metric);
        message.attributes.push(metric);
    }
    match &route.target {
        RouteTarget::Device(_) => message.header.scope = RouteScope::Link,
        RouteTarget::Router(router, _) => {
            message.header.flags |= rtnetlink::packet_route::route::RouteFlags::OnLink;
            let router = RouteAttribute::Gateway(RouteAddress::from(*router));
            message.attributes.push(router);
        }
        RouteTarget::Unreachable => message.header.kind = RouteType::Unreachable,
    }
    let mtu = route.mtu.map(|mtu| RouteAttribute::Metrics(vec![RouteMetric::Mtu(mtu)]));
    message.attributes.extend(mtu);
    message.attributes.extend(index.map(RouteAttribute::Oif));
    message
}

fn set_table(message: &mut RouteMessage, table: u32) {
    match u8::try_from(table) {
        Ok(small) => message.header.table = small,
        Err(_) => {
            message.header.table = 0;
            message.attributes.push(RouteAttribute::Table(table));
        }
    }
}

pub(super) fn gone_is_fine(
    result: Result<(), rtnetlink::Error>,
    action: &'static str,
    name: &str,
) -> Result<(), ApplyError> {
    match result {
        Err(err) if [libc::ENOENT, libc::ESRCH, libc::ENODEV].contains(&errno(&err)) => Ok(()),
        other => Ok(other.map_err(link_error(action, name))?),
    }
}

fn mesh_addresses(mesh: &MeshAddress) -> [IpAddr; 2] {
    [IpAddr::V4(mesh.ipv4), IpAddr::V6(mesh.ipv6)]
}

fn is_link_local(address: &IpAddr) -> bool {
    match address {
        IpAddr::V4(_) => false,
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

fn address_of(message: &AddressMessage) -> Option<IpAddr> {
    message.attributes.iter().find_map(|attribute| match attribute {
        AddressAttribute::Address(address) => Some(*address),
        _ => None,
    })
}

fn neighbour_of(message: &NeighbourMessage, devices: &Devices) -> Option<Neighbour> {
    let device = devices.names.get(&message.header.ifindex)?.clone();
    if message.header.state != NeighbourState::Permanent {
        return None;
    }
    let mut address = None;
    let mut mac = None;
    for attribute in &message.attributes {
        match attribute {
            NeighbourAttribute::Destination(NeighbourAddress::Inet(v4)) => {
                address = Some(IpAddr::V4(*v4));
            }
            NeighbourAttribute::Destination(NeighbourAddress::Inet6(v6)) => {
                address = Some(IpAddr::V6(*v6));
            }
            NeighbourAttribute::LinkLayerAddress(bytes) => mac = bytes.as_slice().try_into().ok(),
            _ => {}
        }
    }
    Some(Neighbour { device, address: address?, mac: mac? })
}

fn fdb_entry_of(message: &NeighbourMessage) -> Option<FdbEntry> {
    let mut node = None;
    let mut mac = None;
    for attribute in &message.attributes {
        match attribute {
            NeighbourAttribute::Destination(NeighbourAddress::Inet(v4)) => node = Some(*v4),
            NeighbourAttribute::Destination(NeighbourAddress::Other(bytes)) => {
                let octets: [u8; 4] = bytes.as_slice().try_into().ok()?;
                node = Some(Ipv4Addr::from(octets));
            }
            NeighbourAttribute::LinkLayerAddress(bytes) => mac = bytes.as_slice().try_into().ok(),
            _ => {}
        }
    }
    Some(FdbEntry { mac: mac?, node: node? })
}

/// Parses a route that is marked with our origin. If its device is not ours, or we would not have
/// created it that way, the result matches no desired route.
fn route_of(message: &RouteMessage, devices: &Devices) -> Option<Route> {
    let unspecified = match message.header.address_family {
        AddressFamily::Inet => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        _ => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    };
    let mut destination = unspecified;
    let mut router = None;
    let mut device = None;
    let mut table = u32::from(message.header.table);
    let mut metric = 0;
    let mut mtu = None;
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Destination(address) => destination = ip(address)?,
            RouteAttribute::Gateway(address) => router = ip(address),
            RouteAttribute::Oif(index) => device = devices.names.get(index).cloned(),
            RouteAttribute::Table(number) => table = *number,
            RouteAttribute::Priority(number) => metric = *number,
            RouteAttribute::Metrics(metrics) => {
                mtu = metrics.iter().find_map(|metric| match metric {
                    RouteMetric::Mtu(mtu) => Some(*mtu),
                    _ => None,
                });
            }
            _ => {}
        }
    }
    let target = match (message.header.kind, router, device) {
        (RouteType::Unreachable, _, _) => RouteTarget::Unreachable,
        (_, Some(router), Some(device)) => RouteTarget::Router(router, device),
        (_, None, Some(device)) => RouteTarget::Device(device),
        (_, _, None) => return None,
    };
    Some(Route {
        destination: IpNet::new(destination, message.header.destination_prefix_length).ok()?,
        target,
        table,
        metric,
        mtu,
    })
}

fn ip(address: &RouteAddress) -> Option<IpAddr> {
    match address {
        RouteAddress::Inet(v4) => Some(IpAddr::V4(*v4)),
        RouteAddress::Inet6(v6) => Some(IpAddr::V6(*v6)),
        _ => None,
    }
}
