//! Computes the next status of each ingress node from the results of the checks. This is where
//! flapping is damped.

use super::leaving::progress;
use super::members::{assumed, at_rest, is_followed, is_ingress_node, newcomer, runs_proxy};
use shoal_model::ingress::{Entrance, Fault, IngressNodeState, LeaveProgress, Member};
use shoal_model::{Node, NodeId, Timestamp};
use shoal_store::State;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a proxy must serve after a planned absence before its node is back in service. The node
/// uses that time to reconnect to the other nodes.
const RECOVERY_PLANNED: Duration = Duration::from_secs(3);
/// How long a proxy must serve after its first failure before its node is back in service. Each
/// further failure doubles this time.
const RECOVERY_FIRST: Duration = Duration::from_secs(10);
const RECOVERY_MAX: Duration = Duration::from_secs(600);
/// A node's failure count is reset if this much time has passed since its last failure.
const FAILURES_FORGOTTEN_AFTER: Duration = Duration::from_secs(1_800);

/// Within this time a new proxy has detected a load balancer, even one that sends health checks
/// only once a minute.
const BALANCER_SEEN_WITHIN: Duration = Duration::from_secs(200);

/// The current results of the leader's checks of one node. The default value means that nothing is
/// known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Evidence {
    /// A check of the node has completed, whatever its result.
    pub is_checked: bool,
    pub outcome: Option<ProxyOutcome>,
    /// Whether clients can't reach a port that routes need, or the proxy can't reach its tasks.
    /// `None` if unknown.
    pub is_blocked: Option<bool>,
    pub is_balanced: bool,
    /// The earliest time at which the node's daemon can have started.
    pub started_at: Option<Timestamp>,
}

/// Whether a node's proxy serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProxyOutcome {
    Serves,
    Fails(Fault),
}

/// The nodes whose proxies the leader must check.
pub fn watched(state: &State) -> Vec<&Node> {
    if !is_followed(state) || state.routes().next().is_none() {
        return Vec::new();
    }
    let nodes = state.nodes().map(|node| &**node);
    nodes.filter(|node| runs_proxy(state, node)).collect()
}

/// Updates `ingress_nodes`, a copy of the stored set, with the check results. A node without
/// results keeps its health status.
pub fn settle(
    state: &State,
    ingress_nodes: &mut Entrance,
    evidence: &BTreeMap<NodeId, Evidence>,
    now: Timestamp,
) {
    let of = |node_id: NodeId| evidence.get(&node_id).copied().unwrap_or_default();
    let stored = ingress_nodes.clone();
    ingress_nodes.addresses.retain(|node_id, _| state.node(*node_id).is_some());
    ingress_nodes.departures.retain(|node_id, departure| {
        let has_restarted = of(*node_id).started_at.is_some_and(|start| start > departure.since);
        state.node(*node_id).is_some() && now < departure.until && !has_restarted
    });
    let mut nodes = watched(state);
    // A load balancer needs no configuration: it is detected by its health checks. From then on,
    // the set of ingress nodes is maintained.
    if nodes.is_empty() && evidence.values().any(|evidence| evidence.is_balanced) {
        ingress_nodes.members = assumed(state);
        for (node_id, member) in &mut ingress_nodes.members {
            member.since = now;
            member.is_balanced = of(*node_id).is_balanced;
        }
        if ingress_nodes.members.values().any(|member| member.is_balanced) {
            return;
        }
    }
    // The initial set is stored only once every node's state is known. Otherwise all clients would
    // be sent to the node that responded first.
    let is_known = |node: &&Node| node.is_down() || of(node.id).is_checked;
    if stored.members.is_empty() && !nodes.iter().all(is_known) {
        return;
    }
    nodes.retain(|node| is_ingress_node(node) || is_still_needed(state, &stored, node.id, now));
    let next = |node: &Node| {
        let old = stored.members.get(&node.id);
        let is_leaving = ingress_nodes.departures.contains_key(&node.id)
            || node.is_shutting_down()
            || !is_ingress_node(node);
        let is_new = old.is_none() && !stored.members.is_empty();
        let is_undecided = is_new && !node.is_down() && of(node.id).outcome.is_none();
        (!is_undecided).then(|| (node.id, next_member(node, old, is_leaving, of(node.id), now)))
    };
    let members = nodes.into_iter().filter_map(next).collect();
    ingress_nodes.members = members;
    let before = stored.in_service();
    let after = ingress_nodes.in_service();
    for node_id in before.symmetric_difference(&after) {
        ingress_nodes.members.entry(*node_id).and_modify(|member| member.since = now);
    }
}

/// Whether a node that is no longer an ingress node must keep its proxy, because clients still
/// connect to it.
fn is_still_needed(state: &State, stored: &Entrance, node_id: NodeId, now: Timestamp) -> bool {
    let Some(member) = stored.members.get(&node_id) else { return false };
    if member.standing < IngressNodeState::Leaving {
        return true;
    }
    match progress(state, stored, node_id, now) {
        LeaveProgress::Waiting { .. } => true,
        // Keep the proxy of the last ingress node until the leave timeout, because the node that
        // replaces it may have been labelled only a moment ago.
        LeaveProgress::Last => {
            now.since(member.since) < stored.settings.leave_timeout
                && state.nodes().any(|node| is_ingress_node(node) && !node.is_down())
        }
        LeaveProgress::Left | LeaveProgress::TimedOut(_) => false,
    }
}

fn next_member(
    node: &Node,
    old: Option<&Member>,
    is_leaving: bool,
    evidence: Evidence,
    now: Timestamp,
) -> Member {
    let was = old.map(|old| old.standing);
    let mut member = old.cloned().unwrap_or_else(|| newcomer(IngressNodeState::Serving, now));
    member.fault = match evidence.outcome {
        _ if node.is_down() => Some(Fault::NodeDown),
        Some(ProxyOutcome::Fails(fault)) => Some(fault),
        Some(ProxyOutcome::Serves) => None,
        None => member.fault,
    };
    if was.is_some_and(|was| was != IngressNodeState::Failed) && member.fault.is_some() {
        count_failure(&mut member, is_leaving, now);
    }
    if matches!(was, Some(IngressNodeState::Failed | IngressNodeState::Leaving))
        && member.fault.is_none()
        && !is_leaving
    {
        let failures = if was == Some(IngressNodeState::Failed) { member.failures } else { 0 };
        member.steady_at = now.plus(recovery(failures));
    }
    // A clock that was set back must not keep a node out for longer than any recovery lasts.
    let is_recovering = now < member.steady_at && member.steady_at.since(now) <= RECOVERY_MAX;
    member.standing = if member.fault.is_some() {
        IngressNodeState::Failed
    } else if is_leaving {
        IngressNodeState::Leaving
    } else if evidence.is_blocked.unwrap_or(was == Some(IngressNodeState::Blocked)) {
        IngressNodeState::Blocked
    } else if is_recovering {
        IngressNodeState::Recovering
    } else {
        at_rest(node)
    };
    if was != Some(member.standing) {
        member.since = now;
    }
    // Clear `is_balanced` only after the proxy has run for a while, because a proxy that has just
    // started has not seen the load balancer's health checks yet.
    let is_forgotten = evidence.outcome == Some(ProxyOutcome::Serves)
        && evidence.started_at.is_some_and(|start| now.since(start) > BALANCER_SEEN_WITHIN);
    member.is_balanced = evidence.is_balanced || (member.is_balanced && !is_forgotten);
    member
}

/// Counts a failure of the node. A planned absence resets the count instead: the node has not
/// failed, and its reboot may well have fixed the earlier problem.
fn count_failure(member: &mut Member, is_planned: bool, now: Timestamp) {
    let is_recent = now.since(member.failed_at) < FAILURES_FORGOTTEN_AFTER;
    member.failures = match (is_planned, is_recent) {
        (true, _) => 0,
        (false, true) => member.failures.saturating_add(1),
        (false, false) => 1,
    };
    member.failed_at = now;
}

fn recovery(failures: u32) -> Duration {
    match failures.checked_sub(1) {
        None => RECOVERY_PLANNED,
        Some(doublings) => {
            RECOVERY_FIRST.saturating_mul(2_u32.saturating_pow(doublings)).min(RECOVERY_MAX)
        }
    }
}
