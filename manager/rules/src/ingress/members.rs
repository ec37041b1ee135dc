//! Which nodes run a proxy, and whether the leader checks them.

use shoal_model::ingress::{Fault, IngressNodeState, Member};
use shoal_model::route::proxy::INGRESS_LABEL;
use shoal_model::{Availability, Node, NodeId, NodeRole, Timestamp};
use shoal_store::{State, role_now};
use std::collections::BTreeMap;

/// Whether the node should serve routes. Its label decides or, if it has no label, its role.
pub fn is_ingress_node(node: &Node) -> bool {
    match node.spec.labels.get(INGRESS_LABEL).map(String::as_str) {
        Some("true" | "") => true,
        Some("false") => false,
        Some(_) | None => role_now(node) == NodeRole::Manager,
    }
}

/// Whether the node runs a proxy while there are routes. One that is demoted, or loses its label,
/// keeps its proxy until it has left.
pub fn runs_proxy(state: &State, node: &Node) -> bool {
    is_ingress_node(node)
        || state
            .ingress_nodes()
            .is_some_and(|ingress_nodes| ingress_nodes.members.contains_key(&node.id))
}

/// Whether the node's proxy tells load balancers to use other nodes. If no node is in service, it
/// does so only when its machine is shutting down.
pub fn is_out_of_service(state: &State, node: &Node) -> bool {
    if node.is_shutting_down() {
        return true;
    }
    if let Some(ingress_nodes) =
        state.ingress_nodes().filter(|ingress_nodes| !ingress_nodes.members.is_empty())
    {
        let in_service = ingress_nodes.in_service();
        return !in_service.is_empty() && !in_service.contains(&node.id);
    }
    let is_serving =
        |other: &Node| is_ingress_node(other) && unchecked(other) == IngressNodeState::Serving;
    at_rest(node) == IngressNodeState::Drained && state.nodes().any(|other| is_serving(other))
}

/// Whether anything depends on the set of nodes in service. Only then does the leader check the
/// proxies and maintain the member list.
pub fn is_followed(state: &State) -> bool {
    let Some(ingress_nodes) = state.ingress_nodes() else { return false };
    let followers = [
        // Managed DNS records depend on the nodes in service, and contain only confirmed addresses.
        !ingress_nodes.addresses.is_empty(),
        !ingress_nodes.departures.is_empty(),
        ingress_nodes.floating.values().any(|floating| !floating.is_removed),
        ingress_nodes.members.values().any(|member| member.is_balanced),
    ];
    followers.contains(&true)
}

/// Derives the members from the store alone, for a cluster whose proxies the leader does not check.
pub fn assumed(state: &State) -> BTreeMap<NodeId, Member> {
    if state.routes().next().is_none() {
        return BTreeMap::new();
    }
    let member = |node: &Node| {
        let fault = node.is_down().then_some(Fault::NodeDown);
        Member { fault, ..newcomer(unchecked(node), Timestamp::default()) }
    };
    state.nodes().filter(|node| is_ingress_node(node)).map(|node| (node.id, member(node))).collect()
}

/// Returns the status of a node whose proxy is assumed to be serving.
pub fn unchecked(node: &Node) -> IngressNodeState {
    if node.is_down() {
        IngressNodeState::Failed
    } else if node.is_shutting_down() {
        IngressNodeState::Leaving
    } else {
        at_rest(node)
    }
}

/// Returns the status of a healthy node.
pub(super) fn at_rest(node: &Node) -> IngressNodeState {
    match node.spec.availability {
        Availability::Drain => IngressNodeState::Drained,
        Availability::Active | Availability::Pause => IngressNodeState::Serving,
    }
}

pub(super) fn newcomer(standing: IngressNodeState, now: Timestamp) -> Member {
    Member {
        standing,
        since: now,
        fault: None,
        steady_at: Timestamp::default(),
        failures: 0,
        failed_at: Timestamp::default(),
        is_balanced: false,
    }
}
