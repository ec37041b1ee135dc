//! Advises the user which DNS records to change.

use super::answers::Lookups;
use super::owners::{Fate, Owner, addresses_of, confirmed, owners};
use crate::ingress::{is_ingress_node, is_out_of_service};
use shoal_model::ingress::IngressNodeState;
use shoal_model::{Node, NodeId};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The suggested record changes for a set of host names that resolve to the same addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Advice {
    pub names: Vec<String>,
    /// The records to delete.
    pub stale: BTreeMap<IpAddr, Owner>,
    /// Whether all records of these names are in `stale`.
    pub is_total: bool,
    /// The records to add, each with its node's name. Behind a NAT the address is unknown.
    missing: Vec<(String, Option<IpAddr>)>,
}

/// Returns the record changes that the user should make now, most urgent first.
pub fn advise(state: &State, lookups: &Lookups) -> Vec<Advice> {
    compare(state, lookups, None)
}

/// Returns the record changes that the names pointing to this node would need if it failed or were
/// removed.
pub fn advise_without(state: &State, lookups: &Lookups, id: NodeId) -> Vec<Advice> {
    let mut all = compare(state, lookups, Some(id));
    all.retain(|advice| advice.stale.values().any(|owner| owner.node_id == id));
    all
}

impl Advice {
    /// Whether some clients currently get no response. If not, the changes would only add safety.
    pub fn loses_clients(&self) -> bool {
        self.stale.values().any(|owner| owner.fate != Fate::Superseded)
    }

    /// Whether no client gets an answer.
    pub fn loses_all_clients(&self) -> bool {
        self.is_total && self.stale.values().all(|owner| owner.fate != Fate::Superseded)
    }

    /// Returns one sentence that lists all names, where they point, and the suggested changes.
    pub fn text(&self) -> String {
        let names = Vec::from_iter(self.names.iter().map(|name| format!("`{name}`")));
        self.text_about(&names.join(", "))
    }

    /// Like `text`, but with `names` in place of the list of host names.
    pub fn text_about(&self, names: &str) -> String {
        let added = Vec::from_iter(self.missing.iter().map(|(node, address)| match address {
            Some(address) => format!("`{}` ({node})", record(*address)),
            None => format!("the public address of `{node}`"),
        }));
        let added = added.join(", ");
        if self.stale.is_empty() {
            return format!(
                "DNS does not send the clients of {names} to every ingress node: at your DNS \
                 provider, add {added}"
            );
        }
        let addition = match (added.is_empty(), self.is_total) {
            (false, _) => format!(", and add {added}"),
            (true, true) => ", and add the address of another ingress node".to_owned(),
            (true, false) => String::new(),
        };
        let places = BTreeSet::from_iter(self.stale.values().map(place));
        let deleted = self.stale.keys().map(|address| format!("`{}`", record(*address)));
        format!(
            "DNS sends {} clients of {names} to {}: at your DNS provider, delete {}{addition}",
            if self.is_total { "all" } else { "some" },
            Vec::from_iter(places).join(" and "),
            Vec::from_iter(deleted).join(", "),
        )
    }
}

fn compare(state: &State, lookups: &Lookups, leaving: Option<NodeId>) -> Vec<Advice> {
    let owners = owners(state, lookups, leaving);
    if owners.is_empty() {
        return Vec::new();
    }
    let mut serving: Vec<&Node> = state.nodes().map(|node| &**node).collect();
    serving.retain(|node| is_ingress_node(node) && !node.is_down() && Some(node.id) != leaving);
    serving.retain(|node| !is_out_of_service(state, node) || is_starting(state, node));
    serving.sort_by_key(|node| node.display_name());
    let stale_record = |address: &IpAddr| {
        let owner = owners.get(address)?;
        let is_open = lookups.is_open.get(address) == Some(&true);
        let fate = match owner.fate {
            Fate::Up | Fate::Down if Some(owner.node_id) == leaving => owner.fate,
            Fate::Up => return None,
            Fate::Removed if is_open => Fate::Superseded,
            // The record is not stale if its port is open: a proxy keeps running without its
            // daemon, and a provider may route the address to another machine.
            _ if is_open => return None,
            fate => fate,
        };
        Some((*address, Owner { fate, ..owner.clone() }))
    };
    let mut all = Vec::new();
    for (addresses, names) in lookups.groups() {
        let stale = BTreeMap::from_iter(addresses.iter().filter_map(&stale_record));
        // Suggest new records only if every address belongs to a node. Any other address may be in
        // front of all nodes, such as a load balancer's.
        let is_direct = addresses.iter().all(|address| owners.contains_key(address));
        let lacking = serving.iter().filter(|_| is_direct);
        let missing = Vec::from_iter(lacking.flat_map(|node| missing(state, node, addresses)));
        if !stale.is_empty() || !missing.is_empty() {
            all.push(Advice { names, is_total: stale.len() == addresses.len(), stale, missing });
        }
    }
    all.sort_by_key(|it| (!it.loses_all_clients(), !it.loses_clients(), it.stale.is_empty()));
    all
}

/// Whether the node is not in service yet. A node that has just joined is in service only once the
/// leader has checked its proxy.
fn is_starting(state: &State, node: &Node) -> bool {
    let member =
        state.ingress_nodes().and_then(|ingress_nodes| ingress_nodes.members.get(&node.id));
    node.takes_tasks()
        && member.is_none_or(|member| member.standing == IngressNodeState::Recovering)
}

/// Returns the records to add so that the name also points to this node: one for each address
/// family that the name has.
fn missing(state: &State, node: &Node, named: &BTreeSet<IpAddr>) -> Vec<(String, Option<IpAddr>)> {
    let confirmed = confirmed(state, node.id);
    let mut missing = Vec::new();
    for is_ipv4 in [true, false] {
        let Some(example) = named.iter().find(|it| it.is_ipv4() == is_ipv4) else { continue };
        let own = Vec::from_iter(addresses_of(state, node).filter(|it| it.is_ipv4() == is_ipv4));
        if own.iter().any(|address| named.contains(address)) {
            continue;
        }
        let fits = |it: &IpAddr| confirmed.contains(it) || is_private(*it) == is_private(*example);
        let address = own.into_iter().find(fits);
        if address.is_some() || is_ipv4 {
            missing.push((node.display_name(), address));
        }
    }
    missing
}

/// Whether the address is private. That includes 100.64.0.0/10, which providers' NATs and Tailscale
/// use.
fn is_private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(ip) => ip.is_private() || matches!(ip.octets(), [100, 64..=127, ..]),
        IpAddr::V6(ip) => ip.is_unique_local(),
    }
}

fn record(address: IpAddr) -> String {
    format!("{} {address}", if address.is_ipv4() { "A" } else { "AAAA" })
}

fn place(Owner { name, fate, .. }: &Owner) -> String {
    match fate {
        Fate::Up => format!("node `{name}`"),
        Fate::Down => format!("node `{name}`, which is down"),
        Fate::NoProxy => format!("node `{name}`, which runs no proxy"),
        Fate::Moved => format!("a former address of node `{name}`"),
        Fate::Removed => format!("the removed node `{name}`"),
        Fate::Superseded => format!("a machine with the address of the removed node `{name}`"),
    }
}
