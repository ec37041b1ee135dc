//! Handles users' requests about floating IPs, and builds the views that they are shown.

use super::floating::fittest;
use crate::Failure;
use ipnet::IpNet;
use shoal_model::ingress::Entrance;
use shoal_model::ingress::floating_ip::{
    FLOATING_ADDRESSES_MAX, FloatingAddress, FloatingProblem, FloatingView, Mover, MoverKind,
    Obstacle,
};
use shoal_model::primitives::quote::Quote;
use shoal_model::{Node, NodeId};
use shoal_store::State;
use std::net::IpAddr;

/// The longest name that Linux gives to a network interface.
const INTERFACE_BYTES_MAX: usize = 15;

/// Adds a floating IP, or changes the mechanism that moves it. An address that already has an owner
/// stays on that node.
pub(super) fn put(
    state: &State,
    ingress_nodes: &mut Entrance,
    address: IpAddr,
    mover: &Mover,
) -> Result<(), Failure> {
    check_interface(mover)?;
    check_unused(state, ingress_nodes, address, mover)?;
    let others =
        ingress_nodes.floating.iter().filter(|(at, other)| **at != address && !other.is_removed);
    if others.count() >= FLOATING_ADDRESSES_MAX {
        return Err(Failure::precondition(format!(
            "a cluster has at most {FLOATING_ADDRESSES_MAX} floating IPs: remove one first"
        )));
    }
    let new = || FloatingAddress::new(mover.clone());
    let floating = ingress_nodes.floating.entry(address).or_insert_with(new);
    if floating.mover != *mover || floating.is_removed {
        floating.mover = mover.clone();
        floating.is_removed = false;
        floating.is_settled = false;
        floating.problem = None;
    }
    Ok(())
}

/// Tells the owner to release the address. Its record is deleted once that has happened.
pub(super) fn remove(ingress_nodes: &mut Entrance, address: IpAddr) -> Result<(), Failure> {
    let floating = ingress_nodes.floating.get_mut(&address);
    let floating = floating.ok_or_else(|| Failure::not_found("floating IP", address))?;
    floating.former.extend(floating.holder.take());
    floating.is_removed = true;
    floating.is_settled = false;
    floating.problem = None;
    Ok(())
}

/// Resets the floating IPs in a restored cluster, which may be a copy whose original is still
/// serving.
///
/// An address on a local link loses its owner, so the link is probed again before a node takes it.
/// A provider's address can't be probed, so the user has to add it again.
pub fn forget_holders(ingress_nodes: &mut Entrance) {
    ingress_nodes
        .floating
        .retain(|_, floating| !floating.is_removed && !floating.mover.is_provider());
    for floating in ingress_nodes.floating.values_mut() {
        *floating = FloatingAddress::new(floating.mover.clone());
    }
}

fn check_interface(mover: &Mover) -> Result<(), Failure> {
    let Mover::Link { interface: Some(name) } = mover else { return Ok(()) };
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"/:`".contains(&byte);
    if (1..=INTERFACE_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_plain) {
        return Ok(());
    }
    Err(Failure::invalid("the interface must be the name of a network interface, such as `eth0`"))
}

fn check_unused(
    state: &State,
    ingress_nodes: &Entrance,
    address: IpAddr,
    mover: &Mover,
) -> Result<(), Failure> {
    // A node may legitimately list the address as its own: an owner reports a floating IP among its
    // machine's addresses, and a provider's floating IP may be configured on every machine.
    let may_be_listed = mover.is_provider() || ingress_nodes.floating.contains_key(&address);
    let lists_it = |node: &Node| {
        node.description.as_ref().is_some_and(|found| found.local_addresses.contains(&address))
    };
    let owner = state.nodes().find(|node| {
        own_addresses(ingress_nodes, node).contains(&address) || (!may_be_listed && lists_it(node))
    });
    if let Some(owner) = owner {
        return Err(Failure::precondition(format!(
            "`{address}` is an address of node `{}`: a floating IP must not be a machine's own address",
            owner.display_name()
        )));
    }
    let descriptions = state.nodes().filter_map(|node| node.description.as_ref());
    let mut networks = descriptions.flat_map(|description| &description.local_networks);
    if let Some(network) =
        networks.find(|network| !mover.is_provider() && is_reserved(network, address))
    {
        return Err(Failure::invalid(format!(
            "`{address}` is a reserved address of the network {network}: choose a host address"
        )));
    }
    if let Some(network) = state.networks().find(|network| network.subnets.contains(address)) {
        return Err(Failure::precondition(format!(
            "`{address}` is in the subnet of network `{}`: choose an address at which clients can reach the machines",
            network.spec.name
        )));
    }
    Ok(())
}

/// Whether the address is the first of the network or, for IPv4, its last. The smallest networks
/// reserve neither.
fn is_reserved(network: &IpNet, address: IpAddr) -> bool {
    network.prefix_len() + 1 < network.max_prefix_len()
        && (address == network.network() || (address.is_ipv4() && address == network.broadcast()))
}

/// Returns the addresses at which others reach a node: the confirmed ones, and those that the
/// cluster uses.
pub fn own_addresses(ingress_nodes: &Entrance, node: &Node) -> Vec<IpAddr> {
    let description = node.description.as_ref();
    let advertised = description.and_then(|found| found.control_addr).map(|socket| socket.ip());
    let data_path = description.and_then(|found| found.data_path_addr);
    let used = [node.status.addr.parse().ok(), advertised, data_path].into_iter().flatten();
    let mut addresses = Vec::new();
    for address in ingress_nodes.addresses_of(node.id).chain(used) {
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    addresses
}

/// The floating IPs, as users see them.
pub fn floating_views(state: &State, ingress_nodes: &Entrance) -> Vec<FloatingView> {
    let view = |(address, floating): (&IpAddr, &FloatingAddress)| {
        let (mover, interface) = match &floating.mover {
            Mover::Link { interface } => (MoverKind::Link, interface.clone()),
            Mover::Hetzner(_) => (MoverKind::Hetzner, None),
            Mover::Hook { .. } => (MoverKind::Hook, None),
        };
        let is_spare = |id: NodeId| {
            !floating.is_removed && floating.holder != Some(id) && floating.able.contains(&id)
        };
        let mut standby = Vec::from_iter(
            fittest(state, ingress_nodes, is_spare).into_iter().map(|id| name_of(state, id)),
        );
        standby.sort();
        let (problem, quote) = explain(state, *address, floating).unzip();
        FloatingView {
            address: *address,
            mover,
            interface,
            is_removed: floating.is_removed,
            holder: floating.holder.map(|id| name_of(state, id)),
            since: floating.since,
            is_settled: floating.is_settled,
            former: floating.former.iter().map(|id| name_of(state, *id)).collect(),
            standby,
            problem,
            quote: quote.unwrap_or_default(),
        }
    };
    ingress_nodes.floating.iter().map(view).collect()
}

/// Describes an address's problem in Shoal's own words, along with any output from another program.
fn explain(state: &State, address: IpAddr, floating: &FloatingAddress) -> Option<(String, Quote)> {
    let (node_id, obstacle) = match floating.problem.as_ref()? {
        FloatingProblem::NoNode => {
            let words = format!("no ingress node is in service to hold `{address}`");
            return Some((words, Quote::default()));
        }
        FloatingProblem::Provider(quote) => {
            let holder = floating.holder.map(|id| name_of(state, id)).unwrap_or_default();
            let verb = if floating.is_settled { "confirm" } else { "assign" };
            let words = format!("the provider did not {verb} `{address}` for node `{holder}`");
            return Some((words, quote.clone()));
        }
        FloatingProblem::Obstacle { node_id, obstacle } => (*node_id, obstacle),
    };
    let node = name_of(state, node_id);
    let words = match (obstacle, &floating.mover) {
        (Obstacle::Rival(mac), _) => {
            format!("another machine, {mac}, answers for `{address}` on the link of node `{node}`")
        }
        (Obstacle::Configured, _) => format!("node `{node}` has `{address}` as its own address"),
        (Obstacle::NoLink, Mover::Link { interface: Some(name) }) => {
            format!("node `{node}` has no Ethernet interface `{name}` for `{address}`")
        }
        (Obstacle::NoLink, Mover::Hetzner(_)) => format!(
            "`{address}` can't be assigned to node `{node}`, because no Hetzner server has the \
             node's address; confirm its public address with `shoal ingress address`"
        ),
        (Obstacle::NoLink, _) => format!(
            "node `{node}` is in no subnet that contains `{address}`; specify its interface with `--interface`"
        ),
        (Obstacle::LinkDown, _) => format!("the link for `{address}` is down on node `{node}`"),
        (Obstacle::Failed(quote), _) => {
            return Some((format!("node `{node}` failed to acquire `{address}`"), quote.clone()));
        }
    };
    Some((words, Quote::default()))
}

fn name_of(state: &State, id: NodeId) -> String {
    state.node(id).map_or_else(|| id.to_string(), |node| node.display_name())
}
