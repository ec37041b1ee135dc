//! Devices, routes, neighbours and rules for marked packets.

use super::input::{AttachedInterface, PlanInput};
use super::marks::{self, KIND_MASK, OUTGOING};
use super::member_index::MemberIndex;
use super::peers::{PeerPlan, own_addresses};
use crate::InstanceTag;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use shoal_model::NodeId;
use shoal_model::network::MeshAddress;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Origin of our routes and rules, as `ip route` shows it (`proto 83`).
pub(crate) const PROTOCOL: u8 = 83;

/// The hardware address of the host's end of every container link. It is the same everywhere, so
/// that a container's router never changes.
pub const CONTAINER_ROUTER_MAC: [u8; 6] = [0x02, 0x53, 0x48, 0x4f, 0x41, 0x4c];

/// Returns a container's hardware address: `02:42:` followed by the four bytes of its IPv4 address,
/// as in Docker.
pub(crate) const fn container_mac(address: Ipv4Addr) -> [u8; 6] {
    let [a, b, c, d] = address.octets();
    [0x02, 0x42, a, b, c, d]
}

/// The hardware address of a node's end of the tunnel.
pub(crate) const fn tunnel_mac(mesh: &MeshAddress) -> [u8; 6] {
    let [a, b, c, d] = mesh.ipv4.octets();
    [0x02, 0x53, a, b, c, d]
}

/// Names of an instance's devices in the overlay.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LinkNames {
    pub mesh: String,
    /// The name of the tunnel that carries the traffic of published ports between nodes.
    pub tunnel: String,
    /// The name prefix of the host's ends of containers' veth pairs.
    pub container_prefix: String,
    /// Name prefix of all the instance's devices.
    pub prefix: String,
    /// The packet filter's table.
    pub table: String,
    /// Link group of the local bridges.
    pub group: u32,
}

impl LinkNames {
    /// Returns the device names of the instance with this tag.
    pub fn of(tag: &InstanceTag) -> Self {
        let prefix = tag.link_prefix();
        Self {
            mesh: format!("{prefix}w"),
            tunnel: format!("{prefix}x"),
            container_prefix: format!("{prefix}o"),
            table: format!("{}-net", tag.table_name()),
            prefix,
            group: tag.link_group(),
        }
    }
}

/// Where a route leads.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum RouteTarget {
    /// Directly through this device, without a router.
    Device(String),
    /// Via a router that is assumed to be directly reachable on the device.
    Router(IpAddr, String),
    /// The destination is unreachable, and the sender is notified.
    Unreachable,
}

/// A route.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    pub destination: IpNet,
    pub target: RouteTarget,
    /// Routing table; 254 is the main one.
    pub table: u32,
    /// Routes with a lower metric are preferred.
    pub metric: u32,
    /// The route's MTU in bytes, or `None` to use the device's MTU.
    pub mtu: Option<u32>,
}

/// The address prefix of IPv6 routers in the tunnel. A router's address is this prefix followed by
/// its node's IPv4 address.
const TUNNEL_ROUTERS: u128 = 0xfe80_0000_0000_0000_0000_5348_0000_0000;

/// Number of the main routing table.
const MAIN: u32 = 254;

impl Route {
    fn device(destination: IpNet, device: &str) -> Self {
        Self {
            destination,
            target: RouteTarget::Device(device.to_owned()),
            table: MAIN,
            metric: metric(&destination),
            mtu: None,
        }
    }

    /// Whether this route equals `other` apart from its MTU.
    pub(crate) fn is_way_of(&self, other: &Self) -> bool {
        let way = |route: &Self| (route.destination, route.table, route.metric);
        way(self) == way(other) && self.target == other.target
    }

    fn unreachable(destination: IpNet, member_index: MemberIndex) -> Self {
        Self {
            destination,
            target: RouteTarget::Unreachable,
            table: MAIN,
            metric: member_index.unreachable_metric(),
            mtu: None,
        }
    }
}

/// The metric that the kernel gives a route without one.
const fn metric(destination: &IpNet) -> u32 {
    match destination {
        IpNet::V4(_) => 0,
        IpNet::V6(_) => 1024,
    }
}

/// A rule that routes packets with a mark by one of our tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct MarkRule {
    /// Whether the rule is for IPv6 rather than IPv4.
    pub ipv6: bool,
    /// The packet mark to match, which is also the number of the routing table to use.
    pub mark: u32,
}

/// A class of packets that must leave through this member's mesh device, because peers accept them
/// from no other device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sender {
    /// Packets from these addresses of the member.
    Own(IpNet),
    /// Packets that the member relays for other nodes.
    Mesh { ipv6: bool },
    /// Packets from the host's own programs to these tasks. This member runs the proxy, and the
    /// tasks' nodes would reject packets from the mesh address of another member on this host.
    Proxy(IpNet),
}

/// A permanent entry in the kernel's neighbour table.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Neighbour {
    /// The device that the neighbour is on.
    pub device: String,
    pub address: IpAddr,
    pub mac: [u8; 6],
}

/// A forwarding entry that maps a hardware address in the tunnel to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct FdbEntry {
    pub mac: [u8; 6],
    /// The node's address in the mesh.
    pub node: Ipv4Addr,
}

/// The part of a plan that concerns routing. The fields are documented in [`super::Plan`].
#[derive(Default)]
pub(super) struct Routing {
    pub(super) routes: BTreeSet<Route>,
    pub(super) rules: BTreeSet<MarkRule>,
    pub(super) senders: BTreeSet<Sender>,
    pub(super) neighbours: BTreeSet<Neighbour>,
    pub(super) fdb: BTreeSet<FdbEntry>,
}

pub(super) fn routing(
    input: &PlanInput<'_>,
    names: &LinkNames,
    peers: &BTreeMap<NodeId, PeerPlan>,
) -> Routing {
    let mut plan = Routing::default();
    if input.own_node().is_some() {
        add_peers(input, names, peers, &mut plan);
    }
    for network in input.state.networks.values() {
        // Add unreachable routes for the network's subnets, so that traffic to unassigned addresses
        // does not leave the node by its default route.
        let subnets = &network.subnets;
        plan.routes.insert(Route::unreachable(IpNet::V4(subnets.ipv4), input.member_index));
        let ipv6 = subnets.ipv6.map(|net| Route::unreachable(IpNet::V6(net), input.member_index));
        plan.routes.extend(ipv6);
    }
    for interface in input.interfaces() {
        let (routes, neighbours) = endpoint_links(interface);
        plan.routes.extend(routes);
        plan.neighbours.extend(neighbours);
    }
    plan
}

fn add_peers(
    input: &PlanInput<'_>,
    names: &LinkNames,
    peers: &BTreeMap<NodeId, PeerPlan>,
    plan: &mut Routing,
) {
    let mesh_device = names.mesh.clone();
    let tunnel = names.tunnel.clone();
    // Two indicators show that this node runs the proxy, and either is enough. Both are checked,
    // because a saved state lacks the proxy's record, and a leader running version 0.1.0 does not
    // mark ingress nodes.
    let is_ingress = input.own_node().is_some_and(|node| node.is_ingress);
    let has_proxy =
        input.state.proxy.own.is_some() || (is_ingress && !input.state.routed.is_empty());
    for (node, peer) in peers {
        let mtu = input.narrow.get(node).copied();
        for net in &peer.allowed_ips {
            let route = Route { mtu, ..Route::device(*net, &mesh_device) };
            if input.member_index.is_first() {
                plan.routes.insert(route);
                continue;
            }
            // A socket that is not bound yet uses the main table, so the routes to nodes' mesh
            // addresses are added to that table too.
            let is_node = [peer.mesh.ipv4.into(), IpAddr::V6(peer.mesh.ipv6)].contains(&net.addr());
            if is_node {
                let metric = route.metric + u32::from(input.member_index.0);
                plan.routes.insert(Route { metric, ..route.clone() });
            } else if has_proxy && net.addr().is_ipv4() {
                plan.senders.insert(Sender::Proxy(*net));
            }
            plan.routes.insert(Route { table: input.member_index.table(), ..route });
        }
    }
    if !input.member_index.is_first() && !peers.is_empty() {
        plan.senders.extend(own_addresses(input).into_iter().map(Sender::Own));
        plan.senders.extend([false, true].map(|ipv6| Sender::Mesh { ipv6 }));
    }
    for node in input.others() {
        let mac = tunnel_mac(&node.mesh);
        let mark = input.member_index.mark(OUTGOING) | marks::number(&node.mesh);
        plan.fdb.insert(FdbEntry { mac, node: node.mesh.ipv4 });
        // The IPv6 router has a link-local address, because its address must not be covered by a
        // route that leads elsewhere.
        let router_ipv6 =
            Ipv6Addr::from_bits(TUNNEL_ROUTERS | u128::from(node.mesh.ipv4.to_bits()));
        let addresses = [IpAddr::V4(node.mesh.ipv4), IpAddr::V6(router_ipv6)];
        for address in addresses {
            plan.neighbours.insert(Neighbour { device: tunnel.clone(), address, mac });
            let destination = everywhere(address);
            plan.routes.insert(Route {
                destination,
                target: RouteTarget::Router(address, tunnel.clone()),
                table: mark,
                metric: metric(&destination),
                mtu: None,
            });
            let ipv6 = address.is_ipv6();
            plan.rules.insert(MarkRule { ipv6, mark });
        }
    }
}

/// The host's routes to a container, and the permanent neighbours that replace ARP and neighbour
/// discovery.
pub(crate) fn endpoint_links(interface: &AttachedInterface) -> (Vec<Route>, Vec<Neighbour>) {
    let endpoint = &interface.endpoint;
    let mac = container_mac(endpoint.ipv4);
    let addresses = std::iter::once(IpAddr::V4(endpoint.ipv4)).chain(endpoint.ipv6.map(IpAddr::V6));
    addresses
        .map(|address| {
            let route = Route::device(IpNet::from(address), &interface.host_link);
            let neighbour = Neighbour { device: interface.host_link.clone(), address, mac };
            (route, neighbour)
        })
        .unzip()
}

/// Returns the network that covers all addresses in the same address family as `family`.
pub(crate) fn everywhere(family: IpAddr) -> IpNet {
    match family {
        IpAddr::V4(_) => IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::UNSPECIFIED, 0)),
        IpAddr::V6(_) => IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::UNSPECIFIED, 0)),
    }
}

/// The value and mask that match every packet mark that is routed by one of our routing rules.
pub(crate) const OUTGOING_MARKS: (u32, u32) = (OUTGOING, KIND_MASK);
