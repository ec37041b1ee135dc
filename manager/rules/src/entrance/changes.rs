//! What users ask of the entrance.

use super::floating_settings;
use super::leaving::progress;
use super::members::runs_proxy;
use crate::{Failure, records};
use shoal_model::entrance::{
    Departure, Entrance, EntranceChange, HOLD_MAX, LeaveProgress, WAIT_MAX,
};
use shoal_model::{Node, NodeId, Timestamp};
use shoal_store::State;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

const REPEAT_MARGIN: Duration = Duration::from_secs(60);

/// Checks a user's change, and applies it to `entrance`.
pub fn change(
    state: &State,
    entrance: &mut Entrance,
    change: &EntranceChange,
) -> Result<(), Failure> {
    match change {
        EntranceChange::Addresses { node_id, addresses } if addresses.is_empty() => {
            entrance.addresses.remove(node_id);
        }
        EntranceChange::Addresses { node_id, addresses } => {
            check_addresses(state, entrance, find(state, *node_id)?, addresses)?;
            entrance.addresses.insert(*node_id, addresses.clone());
        }
        EntranceChange::Times { leave_timeout, balancer_delay } => {
            let settings = &mut entrance.settings;
            settings.leave_timeout = leave_timeout.unwrap_or(settings.leave_timeout);
            settings.balancer_delay = balancer_delay.unwrap_or(settings.balancer_delay);
            check_time("the leave timeout", settings.leave_timeout, WAIT_MAX)?;
            check_time("the load balancer's delay", settings.balancer_delay, WAIT_MAX)?;
        }
        EntranceChange::Records(change) => {
            records::change(state, &mut entrance.settings.records, change)?;
        }
        EntranceChange::Return(node_id) => {
            entrance.departures.remove(node_id);
            // The operator's word also ends the damping of a node that has flapped.
            if let Some(member) = entrance.members.get_mut(node_id) {
                member.failures = 0;
                member.steady_at = Timestamp::default();
            }
        }
        EntranceChange::PutFloating { address, .. } if !can_be_visited(*address) => {
            return Err(Failure::invalid(format!(
                "visitors can't connect to `{address}`, so it can't be a floating address"
            )));
        }
        EntranceChange::PutFloating { address, mover } => {
            floating_settings::put(state, entrance, *address, mover)?;
        }
        EntranceChange::RemoveFloating(address) => {
            floating_settings::remove(entrance, *address)?;
        }
    }
    Ok(())
}

/// Records that a node is to leave, and says how far it has come. It stays out for at least `hold`
/// after the wait. A node that runs no proxy has nothing to leave.
pub fn depart(
    state: &State,
    entrance: &mut Entrance,
    node_id: NodeId,
    hold: Duration,
    now: Timestamp,
) -> Result<LeaveProgress, Failure> {
    check_time("the time out of service", hold, HOLD_MAX)?;
    if !runs_proxy(state, find(state, node_id)?) || state.routes().next().is_none() {
        return Ok(LeaveProgress::Left);
    }
    // The margin keeps a caller that repeats its request from causing a write each time.
    let until = now.plus(entrance.settings.leave_timeout + hold + REPEAT_MARGIN);
    let departure = entrance.departures.entry(node_id).or_insert(Departure { since: now, until });
    if departure.until < now.plus(hold) {
        departure.until = until;
    }
    Ok(progress(state, entrance, node_id, now))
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
    entrance: &Entrance,
    node: &Node,
    addresses: &BTreeSet<IpAddr>,
) -> Result<(), Failure> {
    let name = node.display_name();
    let ipv4_count = addresses.iter().filter(|address| address.is_ipv4()).count();
    if ipv4_count > 1 || addresses.len() - ipv4_count > 1 {
        return Err(Failure::invalid(format!(
            "node `{name}` can have one IPv4 address and one IPv6 address: visitors who try a second \
             one would wait twice for the same machine"
        )));
    }
    for address in addresses {
        if !can_be_visited(*address) {
            return Err(Failure::invalid(format!(
                "visitors can't reach node `{name}` at `{address}`: give the address that they connect to"
            )));
        }
        if entrance.floating.contains_key(address) {
            return Err(Failure::precondition(format!(
                "`{address}` is a floating address: give one that only node `{name}` ever has"
            )));
        }
        let mut others = entrance.addresses.iter().filter(|(id, _)| **id != node.id);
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
