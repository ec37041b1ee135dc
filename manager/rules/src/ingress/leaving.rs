//! Decides when a node that is leaving the ingress may stop its proxy.

use super::floating::is_moving_from;
use crate::ingress::dns_records::{self, sends_clients_to};
use shoal_model::ingress::floating_ip::FloatingAddress;
use shoal_model::ingress::{Awaited, Entrance, IngressNodeState, LeaveProgress, Member};
use shoal_model::{NodeId, Timestamp};
use shoal_store::State;

/// Returns the progress of a node that is drained or was asked to leave. Every reboot, upgrade and
/// removal relies on this.
pub fn progress(
    state: &State,
    ingress_nodes: &Entrance,
    node_id: NodeId,
    now: Timestamp,
) -> LeaveProgress {
    let Some(node) = state.node(node_id) else { return LeaveProgress::Left };
    let departure = ingress_nodes.departures.get(&node_id);
    let (awaited, since) = match (ingress_nodes.members.get(&node_id), departure) {
        (Some(member), Some(departure)) if member.standing < IngressNodeState::Leaving => {
            (Some(Awaited::Checks), departure.since)
        }
        (Some(member), None) if member.standing == IngressNodeState::Serving => {
            (Some(Awaited::Checks), node.meta.updated_at)
        }
        (None, Some(departure)) if ingress_nodes.members.is_empty() && has_routes(state) => {
            (Some(Awaited::Checks), departure.since)
        }
        (None, _) => return LeaveProgress::Left,
        // A node that has failed leaves at once, because waiting would help no client.
        (Some(member), _) if member.standing == IngressNodeState::Failed => {
            return LeaveProgress::Left;
        }
        (Some(_), _) if ingress_nodes.in_service().contains(&node_id) => {
            return LeaveProgress::Last;
        }
        (Some(member), _) => (awaited(state, ingress_nodes, node_id, now), member.since),
    };
    let Some(awaited) = awaited else {
        let is_last = is_last_of_a_way(state, ingress_nodes, node_id);
        return if is_last { LeaveProgress::Last } else { LeaveProgress::Left };
    };
    let time_left = ingress_nodes.settings.leave_timeout.saturating_sub(now.since(since));
    if time_left.is_zero() {
        return LeaveProgress::TimedOut(awaited);
    }
    LeaveProgress::Waiting { awaited, time_left }
}

/// Returns what still sends clients to a node whose proxy is serving, and which has been out of
/// service since its [`Member::since`].
///
/// Each mechanism that sends clients to a node has a clause here. A clause delays the node only
/// while waiting helps, so there is no delay if no other node is eligible for that mechanism.
/// [`progress`] applies the user's timeout.
fn awaited(
    state: &State,
    ingress_nodes: &Entrance,
    node_id: NodeId,
    now: Timestamp,
) -> Option<Awaited> {
    let member = ingress_nodes.members.get(&node_id)?;
    let clauses = [
        is_moving_from(ingress_nodes, node_id).then_some(Awaited::FloatingAddress),
        sends_clients_to(state, node_id, now).then_some(Awaited::Records),
        is_balancer_behind(ingress_nodes, member, now).then_some(Awaited::LoadBalancer),
    ];
    clauses.into_iter().flatten().next()
}

/// Whether clients keep arriving at a node that is out of service, because no node in service has a
/// confirmed address or can hold a floating IP.
fn is_last_of_a_way(state: &State, ingress_nodes: &Entrance, node_id: NodeId) -> bool {
    ingress_nodes
        .floating
        .values()
        .any(|floating| !floating.is_removed && floating.holder == Some(node_id))
        || is_in_records(state, ingress_nodes, node_id)
}

/// Why clients could no longer reach the cluster if the node were gone permanently, and how to fix
/// that.
pub(crate) fn sole_way_in(state: &State, node_id: NodeId) -> Option<String> {
    let ingress_nodes = state.ingress_nodes()?;
    let is_stuck = |floating: &FloatingAddress| {
        floating.holder == Some(node_id) && floating.able.iter().all(|id| *id == node_id)
    };
    if let Some((address, _)) =
        ingress_nodes.floating.iter().find(|(_, floating)| is_stuck(floating))
    {
        return Some(format!(
            "no other node can take over the floating IP {address} (see `shoal ingress floating \
             ls`)"
        ));
    }
    let has_address =
        |id: &NodeId| *id != node_id && ingress_nodes.addresses_of(*id).next().is_some();
    (is_in_records(state, ingress_nodes, node_id) && !ingress_nodes.members.keys().any(has_address))
        .then(|| {
            "the DNS records point to no other node (confirm another node's address with `shoal \
         ingress address`)"
                .to_owned()
        })
}

fn is_in_records(state: &State, ingress_nodes: &Entrance, node_id: NodeId) -> bool {
    if dns_records::settings(state).is_none() {
        return false;
    }
    let published = dns_records::target(state).addresses;
    ingress_nodes.addresses_of(node_id).any(|address| published.contains(&address))
}

/// Whether the node has recovered enough from its last absence for the next node to leave.
pub fn is_settled(ingress_nodes: &Entrance, node_id: NodeId, now: Timestamp) -> bool {
    let is_back = |member: &Member| match member.standing {
        IngressNodeState::Serving => !is_balancer_behind(ingress_nodes, member, now),
        IngressNodeState::Drained | IngressNodeState::Blocked => {
            !(ingress_nodes.in_service().contains(&node_id)
                && is_balancer_behind(ingress_nodes, member, now))
        }
        IngressNodeState::Recovering | IngressNodeState::Leaving | IngressNodeState::Failed => {
            false
        }
    };
    !ingress_nodes.departures.contains_key(&node_id)
        && ingress_nodes.members.get(&node_id).is_none_or(is_back)
}

fn is_balancer_behind(ingress_nodes: &Entrance, member: &Member, now: Timestamp) -> bool {
    member.is_balanced && now.since(member.since) < ingress_nodes.settings.balancer_delay
}

fn has_routes(state: &State) -> bool {
    state.routes().next().is_some()
}
