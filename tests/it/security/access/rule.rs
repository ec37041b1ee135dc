//! The reference model of which client may reach which task. docs/explanations/security.md states
//! the same rules in prose.
//!
//! This is written from what users declare, and shares no code with the packet filter.

use shoal_model::spec::Protocol;
use std::net::{IpAddr, Ipv4Addr};

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Node {
    pub(super) name: &'static str,
    pub(super) is_ingress: bool,
    /// The node's addresses on the physical network, IPv4 first.
    pub(super) addresses: [IpAddr; 2],
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Network {
    /// A network that a user has made.
    Overlay { name: String, internal: bool, ipv6: bool },
    /// The built-in network of published ports and routes.
    Ingress,
    /// The default bridge of a node, for services that need no other network.
    Bridge(&'static str),
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Published {
    pub(super) protocol: Protocol,
    pub(super) port: u16,
    pub(super) target: u16,
    /// `addr=`; empty: all addresses.
    pub(super) addrs: Vec<IpAddr>,
    /// `allow=`; empty: all clients.
    pub(super) allow: Vec<IpAddr>,
}

/// The one task of a service.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Task {
    pub(super) name: String,
    pub(super) node: Node,
    /// The task's addresses, starting with those in its first network.
    pub(super) addresses: Vec<(Network, IpAddr)>,
    pub(super) published: Vec<Published>,
    /// The ports that a route forwards to, or that the `forward-auth` of a route queries.
    pub(super) routed: Vec<u16>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Client<'a> {
    /// A task, from one of its addresses.
    Task(&'a Task, &'a Network, IpAddr),
    /// A program of a node, or a container in its network.
    Node(&'a Node),
    /// A program of a node that runs as the proxy's user.
    Proxy(&'a Node),
    /// A machine beside the cluster that routes through the nodes, with its addresses.
    Outsider([IpAddr; 2]),
}

/// How a client tries to get to a task.
#[derive(Debug, Clone, Copy)]
pub(super) enum Way<'a> {
    /// To one of the task's addresses and a port.
    Direct(&'a Network, IpAddr, u16),
    /// To the virtual IP of its service in a network.
    Virtual(&'a Network),
    /// To one of its published ports, at an address of a node.
    Published(&'a Published, &'a Node, IpAddr),
    /// To one of its addresses and a port, through the tunnel that carries the clients of published
    /// ports.
    Tunnel(IpAddr, u16),
}

pub(super) const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Whether a client may open a connection to a task.
pub(super) fn may_reach(client: Client<'_>, task: &Task, way: Way<'_>, protocol: Protocol) -> bool {
    match (client, way) {
        // The members of a network reach each other at all ports. Being in the ingress network does
        // not count as membership.
        (Client::Task(_, own, _), Way::Direct(network, ..) | Way::Virtual(network)) => {
            own == network && *network != Network::Ingress
        }
        // As in Docker, a machine reaches the containers on its bridge.
        (Client::Node(node) | Client::Proxy(node), Way::Direct(Network::Bridge(owner), ..)) => {
            node.name == *owner
        }
        // A proxy reaches the ports of routes.
        (Client::Proxy(node), Way::Direct(_, address, port)) => {
            node.is_ingress
                && protocol == Protocol::Tcp
                && address == task.addresses[0].1
                && task.routed.contains(&port)
        }
        // Every node may forward the clients of published ports through the tunnel.
        (Client::Node(_), Way::Tunnel(address, port)) => {
            let leads_there = |one: &Published| (one.protocol, one.target) == (protocol, port);
            task.published.iter().any(leads_there)
                && task.ingress_nodes(address).is_some_and(|(_, own)| *own == address)
        }
        (_, Way::Published(published, node, address)) => {
            let Some((network, _)) = task.ingress_nodes(address) else { return false };
            let Some(seen) = seen_as(client, node, address, network) else { return false };
            protocol == published.protocol
                && (published.addrs.is_empty() || published.addrs.contains(&address))
                && (published.allow.is_empty() || published.allow.contains(&seen))
        }
        _ => false,
    }
}

/// The address with which a client arrives at `address` of a node, on its way into `network`.
/// `None`: it can't get there.
fn seen_as(client: Client<'_>, node: &Node, address: IpAddr, network: &Network) -> Option<IpAddr> {
    let family = usize::from(address.is_ipv6());
    match client {
        Client::Node(own) | Client::Proxy(own) if address == LOOPBACK => {
            (own == node).then_some(LOOPBACK)
        }
        _ if address == LOOPBACK => None,
        Client::Node(own) | Client::Proxy(own) => Some(own.addresses[family]),
        Client::Outsider(addresses) => Some(addresses[family]),
        Client::Task(task, own @ Network::Overlay { internal: true, .. }, source) => {
            (task.node == *node && own == network).then_some(source)
        }
        Client::Task(task, _, source) if task.node == *node => Some(source),
        Client::Task(task, ..) => Some(task.node.addresses[family]),
    }
}

impl Task {
    /// Returns the task's address to which published ports forward, in the IP family of `like`: the
    /// one in its first network, or else in the ingress network.
    fn ingress_nodes(&self, like: IpAddr) -> Option<&(Network, IpAddr)> {
        let first = &self.addresses[0].0;
        self.addresses.iter().find(|(network, address)| {
            address.is_ipv6() == like.is_ipv6()
                && (network == first || *network == Network::Ingress)
        })
    }
}
