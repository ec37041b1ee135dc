//! The standing of each node that runs a proxy.

use crate::store::{State, role_now};
use shoal_model::entrance::{Fault, Member, Standing};
use shoal_model::ingress::INGRESS_LABEL;
use shoal_model::{Availability, Node, NodeId, NodeRole, Timestamp};
use std::collections::BTreeMap;

/// Whether the node should serve routes. Its label decides, and without one its role.
pub fn is_ingress_node(node: &Node) -> bool {
    match node.spec.labels.get(INGRESS_LABEL).map(String::as_str) {
        Some("true" | "") => true,
        Some("false") => false,
        Some(_) | None => role_now(node) == NodeRole::Manager,
    }
}

/// Whether anything follows the set of nodes in service. Only then does the leader check the proxies, and keep
/// the members.
pub(crate) fn is_followed(state: &State) -> bool {
    let Some(entrance) = state.entrance() else { return false };
    let followers = [
        // DNS records name only confirmed addresses.
        !entrance.addresses.is_empty(),
        !entrance.departures.is_empty(),
        entrance.members.values().any(|member| member.is_balanced),
    ];
    followers.contains(&true)
}

/// The members as they follow from the store alone, for a cluster whose proxies the leader does not check.
pub(crate) fn assumed(state: &State) -> BTreeMap<NodeId, Member> {
    if state.routes().next().is_none() {
        return BTreeMap::new();
    }
    let member = |node: &Node| {
        let fault = node.is_down().then_some(Fault::NodeDown);
        let standing = match fault {
            Some(_) => Standing::Failed,
            None if node.is_shutting_down() => Standing::Leaving,
            None => at_rest(node),
        };
        Member { fault, ..newcomer(standing, Timestamp::default()) }
    };
    state.nodes().filter(|node| is_ingress_node(node)).map(|node| (node.id, member(node))).collect()
}

/// The standing of a node with which nothing is wrong.
fn at_rest(node: &Node) -> Standing {
    match node.spec.availability {
        Availability::Drain => Standing::Drained,
        Availability::Active | Availability::Pause => Standing::Serving,
    }
}

fn newcomer(standing: Standing, now: Timestamp) -> Member {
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
