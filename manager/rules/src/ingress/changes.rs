//! Validates and applies users' changes to the ingress settings.

use super::floating_settings;
use super::leaving::progress;
use super::members::runs_proxy;
use crate::Failure;
use crate::ingress::dns_records;
use shoal_model::ingress::{
    Departure, Entrance, HOLD_MAX, IngressNodesChange, LeaveProgress, WAIT_MAX,
};
use shoal_model::{Node, NodeId, Timestamp};
use shoal_store::State;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

const REPEAT_MARGIN: Duration = Duration::from_secs(60);

/// Checks a user's change, and applies it to `ingress_nodes`.
pub fn change(
    state: &State,
    ingress_nodes: &mut Entrance,
    change: &IngressNodesChange,
) -> Result<(), Failure> {
    match change {
        IngressNodesChange::Addresses { node_id, addresses } if addresses.is_empty() => {
            ingress_nodes.addresses.remove(node_id);
        }
        IngressNodesChange::Addresses { node_id, addresses } => {
            check_addresses(state, ingress_nodes, find(state, *node_id)?, addresses)?;
            ingress_nodes.addresses.insert(*node_id, addresses.clone());
        }
        IngressNodesChange::Times { leave_timeout, balancer_delay } => {
            let settings = &mut ingress_nodes.settings;
            settings.leave_timeout = leave_timeout.unwrap_or(settings.leave_timeout);
            settings.balancer_delay = balancer_delay.unwrap_or(settings.balancer_delay);
            check_time("the leave timeout", settings.leave_timeout, WAIT_MAX)?;
            check_time("the load balancer's delay", settings.balancer_delay, WAIT_MAX)?;
        }
        IngressNodesChange::Records(change) => {
            dns_records::change(state, &mut ingress_nodes.settings.records, change)?;
        }
        IngressNodesChange::Return(node_id) => {
            ingress_nodes.departures.remove(node_id);
            // An explicit request from the operator also ends the flap damping of a node.
            if let Some(member) = ingress_nodes.members.get_mut(node_id) {
                member.failures = 0;
                member.steady_at = Timestamp::default();
            }
        }
        IngressNodesChange::PutFloating { address, .. } if !can_be_visited(*address) => {
            return Err(Failure::invalid(format!(
                "clients can't connect to `{address}`, so it can't be a floating IP"
            )));
        }
        IngressNodesChange::PutFloating { address, mover } => {
            floating_settings::put(state, ingress_nodes, *address, mover)?;
        }
        IngressNodesChange::RemoveFloating(address) => {
            floating_settings::remove(ingress_nodes, *address)?;
        }
    }
    Ok(())
}

/// Records that a node should leave the ingress, and returns its progress. The node stays out of
/// service for at least `hold` after the wait. A node that runs no proxy is not in the ingress, so
/// it need not leave.
pub fn depart(
    state: &State,
    ingress_nodes: &mut Entrance,
    node_id: NodeId,
    hold: Duration,
    now: Timestamp,
) -> Result<LeaveProgress, Failure> {
    check_time("the time out of service", hold, HOLD_MAX)?;
    if !runs_proxy(state, find(state, node_id)?) || state.routes().next().is_none() {
        return Ok(LeaveProgress::Left);
    }
    // The margin keeps a caller that repeats its request from causing a write each time.
    let until = now.plus(ingress_nodes.settings.leave_timeout + hold + REPEAT_MARGIN);
    let departure =
        ingress_nodes.departures.entry(node_id).or_insert(Departure { since: now, until });
    if departure.until < now.plus(hold) {
        departure.until = until;
    }
    Ok(progress(state, ingress_nodes, node_id, now))
}

fn find(state: &State, node_id: NodeId) -> Result<&Node, Failure> {
    state.node(node_id).map(|node| &**node).ok_or_else(|| Failure::not_found("node", node_id))
}

fn check_time(what: &str, time: Duration, longest: Duration) -> Result<(), Failure> {
    if time <= longest {
        return Ok(());
    }
    Err(Failure::invalid(format!("{what} must be at most {} h", longest.as_secs() / 3_600)))
}

fn check_addresses(
    state: &State,
    ingress_nodes: &Entrance,
    node: &Node,
    addresses: &BTreeSet<IpAddr>,
) -> Result<(), Failure> {
    let name = node.display_name();
    let ipv4_count = addresses.iter().filter(|address| address.is_ipv4()).count();
    if ipv4_count > 1 || addresses.len() - ipv4_count > 1 {
        return Err(Failure::invalid(format!(
            "node `{name}` can have one IPv4 address and one IPv6 address: clients that try a second \
             one would wait twice for the same machine"
        )));
    }
    for address in addresses {
        if !can_be_visited(*address) {
            return Err(Failure::invalid(format!(
                "clients can't reach node `{name}` at `{address}`: specify the address that they \
                 connect to"
            )));
        }
        if ingress_nodes.floating.contains_key(address) {
            return Err(Failure::precondition(format!(
                "`{address}` is a floating IP: specify an address that belongs only to node \
                 `{name}`"
            )));
        }
        let mut others = ingress_nodes.addresses.iter().filter(|(id, _)| **id != node.id);
        let holder = others.find(|(_, confirmed)| confirmed.contains(address));
        if let Some(holder) = holder.and_then(|(id, _)| state.node(*id)) {
            let holder = holder.display_name();
            return Err(Failure::precondition(format!(
                "`{address}` is the address of node `{holder}`: run `shoal ingress address --rm {holder}` first"
            )));
        }
    }
    Ok(())
}

fn can_be_visited(address: IpAddr) -> bool {
    let is_special = match address {
        IpAddr::V4(address) => address.is_broadcast() || address.is_link_local(),
        IpAddr::V6(address) => {
            address.is_unicast_link_local() || address.to_ipv4_mapped().is_some()
        }
    };
    !(is_special || address.is_unspecified() || address.is_loopback() || address.is_multicast())
}
