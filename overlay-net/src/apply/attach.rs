//! The interfaces of a container.
//!
//! A container's address is a /32 (and a /128), so it has no neighbours and sends everything to its
//! router. Every host acts as that router, with the same fixed hardware address. So neither ARP nor
//! neighbour discovery is used, inside or outside the container.

use super::error::ApplyError;
use super::interface::InterfaceSpec;
use super::kernel::{Kernel, add_neighbour, add_route};
use super::sources;
use crate::local::links::{delete, index_of, link_error, until_it_carries, write_ipv6_setting};
use crate::local::{LocalNetError, netns, settings};
use crate::plan::{CONTAINER_ROUTER_MAC, Neighbour, Route, RouteTarget, endpoint_links};
use ipnet::IpNet;
use rtnetlink::packet_route::address::{AddressAttribute, AddressFlags};
use rtnetlink::packet_route::link::{InfoData, InfoVeth};
use rtnetlink::{Handle, LinkMessageBuilder, LinkUnspec, LinkVeth};
use std::fs::File;
use std::net::IpAddr;
use std::os::fd::AsRawFd;
use std::path::Path;

/// Creates the interfaces in the host's and the container's namespace. After a failure, some may be
/// left behind.
pub(super) async fn make(
    kernel: &Kernel,
    netns_path: &Path,
    interfaces: &[InterfaceSpec],
) -> Result<(), ApplyError> {
    let namespace = File::open(netns_path).map_err(|err| LocalNetError::Namespace {
        action: "enter",
        path: netns_path.to_owned(),
        err,
    })?;
    let inside = async {
        let connected = netns::connect_in(netns_path.to_owned()).await;
        connected.map_err(ApplyError::Links)
    };
    let outside = async {
        for spec in interfaces {
            make_pair(kernel, &namespace, spec).await?;
        }
        Ok(())
    };
    let (inside, ()) = futures_util::try_join!(inside, outside)?;
    for spec in interfaces {
        configure(&inside, spec).await?;
    }
    sources::lead_back(&inside, interfaces).await?;
    for spec in interfaces {
        until_it_carries(kernel.netlink(), &spec.host_link).await?;
    }
    Ok(())
}

/// Creates the veth pair, and configures the host's end.
async fn make_pair(
    kernel: &Kernel,
    namespace: &File,
    spec: &InterfaceSpec,
) -> Result<(), ApplyError> {
    let netlink = kernel.netlink();
    if let Some(index) = index_of(netlink, &spec.host_link).await? {
        // An existing link with this name is left over from the container's last run, so it is
        // deleted. Its namespace is gone, but the kernel is still cleaning up.
        delete(netlink, &spec.host_link, index).await?;
    }
    // The inner end is created in the container's namespace under its final name, which saves a
    // move and a rename.
    let peer = LinkMessageBuilder::<LinkUnspec>::new()
        .name(spec.name.clone())
        .mtu(spec.mtu)
        .address(spec.mac().to_vec())
        .setns_by_fd(namespace.as_raw_fd())
        .build();
    let message = LinkMessageBuilder::<LinkVeth>::new(&spec.host_link, &spec.name)
        .set_info_data(InfoData::Veth(vec![InfoVeth::Peer(peer)]))
        .mtu(spec.mtu)
        .address(CONTAINER_ROUTER_MAC.to_vec())
        .link_group(kernel.group)
        .up()
        .build();
    let made = netlink.link().add(message).execute().await;
    made.map_err(link_error("create the link pair", &spec.host_link))?;
    let index = index_of(netlink, &spec.host_link)
        .await?
        .ok_or_else(|| LocalNetError::NoLink { name: spec.host_link.clone() })?;
    write_ipv6_setting(&spec.host_link, "accept_ra", "0")?;
    settings::accept_loopback_answers(&spec.host_link)?;
    let (routes, neighbours) = endpoint_links(&spec.attached());
    for neighbour in &neighbours {
        kernel.add_neighbour(neighbour, Some(index)).await?;
    }
    for route in &routes {
        add_route(netlink, route, Some(index)).await?;
    }
    Ok(())
}

/// Configures the container's end of the veth pair.
async fn configure(inside: &Handle, spec: &InterfaceSpec) -> Result<(), ApplyError> {
    let name = spec.name.as_str();
    let index = index_of(inside, name)
        .await?
        .ok_or_else(|| LocalNetError::NoLink { name: name.to_owned() })?;
    for (address, _, _) in spec.families() {
        let bits = if address.is_ipv4() { 32 } else { 128 };
        let mut add = inside.address().add_ip(index, address, bits);
        if address.is_ipv6() {
            // Duplicate address detection is turned off: the address can't be a duplicate, and the
            // container must not wait for the detection.
            let no_detection = AddressAttribute::Flags(AddressFlags::NoDad);
            add.message_mut().attributes.push(no_detection);
        }
        let added = add.execute().await;
        added.map_err(link_error("assign an address to", name))?;
    }
    let up = LinkUnspec::new_with_ifindex(index).up().build();
    let set = inside.link().set(up).execute().await;
    set.map_err(link_error("set up", name))?;
    for (_, gateway, net) in spec.families() {
        let neighbour =
            Neighbour { device: name.to_owned(), address: gateway, mac: CONTAINER_ROUTER_MAC };
        add_neighbour(inside, &neighbour, index).await?;
        for route in routes_inside(spec, gateway, net) {
            add_route(inside, &route, Some(index)).await?;
        }
    }
    Ok(())
}

/// Recreates a container's outbound and return routes, because they may have disappeared with a
/// removed interface.
pub(super) async fn lead_out(
    netns_path: &Path,
    interfaces: &[InterfaceSpec],
) -> Result<(), ApplyError> {
    let inside = netns::connect_in(netns_path.to_owned()).await.map_err(ApplyError::Links)?;
    sources::forget(&inside, interfaces).await?;
    sources::lead_back(&inside, interfaces).await?;
    for spec in interfaces.iter().filter(|spec| spec.default_route || spec.ipv6_default_route) {
        let index = index_of(&inside, &spec.name)
            .await?
            .ok_or_else(|| LocalNetError::NoLink { name: spec.name.clone() })?;
        for (_, gateway, net) in spec.families() {
            for route in routes_inside(spec, gateway, net) {
                add_route(&inside, &route, Some(index)).await?;
            }
        }
    }
    Ok(())
}

/// Returns the container's routes: to the router, to the network via the router, and the default
/// route if this interface carries it.
fn routes_inside(spec: &InterfaceSpec, gateway: IpAddr, net: IpNet) -> Vec<Route> {
    const MAIN: u32 = 254;
    let device = spec.name.clone();
    let route =
        |destination, target| Route { destination, target, table: MAIN, metric: 0, mtu: None };
    let by_router = || RouteTarget::Router(gateway, device.clone());
    let mut routes = vec![
        route(IpNet::from(gateway), RouteTarget::Device(device.clone())),
        route(net, by_router()),
    ];
    if spec.default_route || (spec.ipv6_default_route && gateway.is_ipv6()) {
        routes.push(route(crate::plan::everywhere(gateway), by_router()));
    }
    routes
}
