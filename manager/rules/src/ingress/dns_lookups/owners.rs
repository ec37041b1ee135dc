//! Tracks which node owns an address, or owned it last.

use super::answers::Lookups;
use crate::ingress::{self, runs_proxy};
use shoal_model::cluster::level;
use shoal_model::ingress::KnownAddress;
use shoal_model::store::command::StoreAction;
use shoal_model::{Node, NodeId, Timestamp};
use shoal_store::State;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Maximum number of remembered addresses per ingress node that no name resolves to.
const UNNAMED_PER_NODE_MAX: usize = 8;
const KNOWN_MAX: usize = 512;

/// The node that has an address, or had it last.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner {
    pub node_id: NodeId,
    pub name: String,
    pub fate: Fate,
}

/// The current status of the [`Owner`] of an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fate {
    Up,
    Down,
    /// The node is up, but the proxy that ran at this address is gone.
    NoProxy,
    /// The node has another address now.
    Moved,
    Removed,
    /// The node was removed, and an unknown machine responds at its address.
    Superseded,
}

/// Returns the addresses that names resolve to but at which no node is serving. The leader probes
/// their ports.
pub fn suspects(state: &State, lookups: &Lookups) -> Vec<IpAddr> {
    let owners = owners(state, lookups, None).into_iter();
    owners.filter(|(_, owner)| owner.fate != Fate::Up).map(|(address, _)| address).collect()
}

/// Returns the write that records the owners of the current addresses, if anything has changed. It
/// does not wait for a name to resolve to an ingress node, since the resolver may not respond until
/// that node is gone.
pub fn remember(state: &State, lookups: &Lookups, now: Timestamp) -> Option<StoreAction> {
    if state.feature_level() < level::V0_3 {
        return None;
    }
    let named = lookups.addresses();
    let mut wanted = named.clone();
    for node in state.nodes().filter(|node| runs_proxy(state, node)) {
        wanted.extend(addresses_of(state, node).take(UNNAMED_PER_NODE_MAX));
    }
    let present = holders(state, &wanted, None);
    let mut next = ingress::current(state);
    for (address, node) in &present {
        let old = next.known.get(address);
        let known = KnownAddress {
            node_id: node.id,
            node_name: node.display_name(),
            had_proxy: runs_proxy(state, node) || old.is_some_and(|old| old.had_proxy),
            since: old.map_or(now, |old| old.since),
        };
        next.known.insert(*address, known);
    }
    let mut all = Vec::from_iter(std::mem::take(&mut next.known));
    // Current addresses are not ranked by age. Otherwise, when there are more than the limit, they
    // would keep evicting each other.
    all.sort_by_key(|(address, known)| {
        let age = (!present.contains_key(address)).then_some(Reverse(known.since));
        (!named.contains(address), age)
    });
    next.known = all.into_iter().take(KNOWN_MAX).collect();
    ingress::write(state, next)
}

/// Returns the owners of the addresses that names resolve to. A node that is `leaving` owns only
/// addresses that no other node has.
pub(super) fn owners(
    state: &State,
    lookups: &Lookups,
    leaving: Option<NodeId>,
) -> BTreeMap<IpAddr, Owner> {
    let mut named = lookups.addresses();
    named.retain(|address| !is_floating(state, *address));
    let present = holders(state, &named, leaving);
    let owner = |address: IpAddr| {
        let known =
            state.ingress_nodes().and_then(|ingress_nodes| ingress_nodes.known.get(&address));
        let Some(node) = present.get(&address) else {
            let known = known?;
            let fate = state.node(known.node_id).map_or(Fate::Removed, |_| Fate::Moved);
            return Some(Owner { node_id: known.node_id, name: known.node_name.clone(), fate });
        };
        // Use `NoProxy` only for a node that once had a proxy. A node that never had one may run
        // the user's own load balancer.
        let fate = if node.is_down() {
            Fate::Down
        } else if !runs_proxy(state, node) && known.is_some_and(|known| known.had_proxy) {
            Fate::NoProxy
        } else {
            Fate::Up
        };
        Some(Owner { node_id: node.id, name: node.display_name(), fate })
    };
    named.iter().filter_map(|address| Some((*address, owner(*address)?))).collect()
}

/// The addresses of a node: the confirmed ones, the advertised one, and those of its interfaces.
/// The address that its session comes from does not count, because it may be that of a NAT.
pub(super) fn addresses_of(state: &State, node: &Node) -> impl Iterator<Item = IpAddr> {
    let mut all = confirmed(state, node.id);
    if let Some(description) = &node.description {
        all.extend(description.control_addr.map(|address| address.ip()));
        all.extend(&description.local_addresses);
    }
    all.retain(|address| !address.is_loopback() && !is_floating(state, *address));
    all.into_iter()
}

pub(super) fn confirmed(state: &State, id: NodeId) -> Vec<IpAddr> {
    state
        .ingress_nodes()
        .into_iter()
        .flat_map(|ingress_nodes| ingress_nodes.addresses_of(id))
        .collect()
}

/// Returns the healthiest node that has each of these addresses. A dead node still lists the
/// address that its replacement has taken over.
fn holders<'a>(
    state: &'a State,
    wanted: &BTreeSet<IpAddr>,
    leaving: Option<NodeId>,
) -> BTreeMap<IpAddr, &'a Node> {
    let mut holders = BTreeMap::new();
    if wanted.is_empty() {
        return holders;
    }
    let mut nodes: Vec<&Node> = state.nodes().map(|node| &**node).collect();
    nodes.sort_by_key(|node| (node.is_down(), Some(node.id) == leaving, !runs_proxy(state, node)));
    for node in nodes {
        for address in addresses_of(state, node).filter(|address| wanted.contains(address)) {
            holders.entry(address).or_insert(node);
        }
    }
    holders
}

/// Whether the address is a floating IP. A floating IP moves off a dead node automatically, and has
/// its own condition.
fn is_floating(state: &State, address: IpAddr) -> bool {
    state.ingress_nodes().is_some_and(|ingress_nodes| ingress_nodes.floating.contains_key(&address))
}
