//! Decides which node owns each floating IP, and which instructions each node receives about it.
//!
//! An address moves only when its owner is out of service or can't hold it, and another node is
//! known to be able to take it. So it never fails back automatically, and never moves without a
//! target.

use super::members::is_ingress_node;
use shoal_model::ingress::floating_ip::{FloatingAddress, FloatingProblem, Mover, Obstacle, Role};
use shoal_model::ingress::{Entrance, IngressNodeState};
use shoal_model::primitives::quote::Quote;
use shoal_model::{Availability, Node, NodeId, Timestamp};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};

/// How many times an unreachable owner is told to hand over an address. The first request to a
/// daemon that has just restarted is likely to fail.
const HAND_OVER_TRIES: u8 = 3;

/// A node's response to its latest instruction about an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    Silence {
        /// The number of consecutive handover requests that got no response.
        missed_hand_overs: u8,
    },
    Given {
        role: Role,
        obstacle: Option<Obstacle>,
    },
}

/// The information that the leader has gathered about one floating IP during its term.
#[derive(Debug, Clone, Default)]
pub struct Knowledge {
    /// Each node's latest response. A node that has not responded yet has no entry.
    pub answers: BTreeMap<NodeId, Answer>,
    /// The nodes that have recently failed to take over the address.
    pub shunned: BTreeSet<NodeId>,
    pub leader: Option<NodeId>,
    /// The result of the last provider call for the current owner.
    pub assignment: Option<Result<(), Quote>>,
}

/// The next step for one floating IP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The address's next state, or `None` once a removed address has been released by all nodes.
    pub next: Option<FloatingAddress>,
    /// The owner must drain its connections, and the address moves after that.
    pub hands_over: bool,
}

impl Knowledge {
    /// Returns the role that the node has taken on, if its response reports no obstacle. Once this
    /// node has the address, another machine responding for it too does not count as an obstacle.
    pub fn fulfilled(&self, node_id: NodeId) -> Option<Role> {
        let Answer::Given { role, obstacle } = self.answers.get(&node_id)? else { return None };
        let is_harmless = |obstacle: &Obstacle| obstacle.is_rival() && role.has_address();
        obstacle.as_ref().is_none_or(is_harmless).then_some(*role)
    }

    /// Records that the provider has no server for a node. Such a node has no link to the address,
    /// regardless of what it reports. The owner is evaluated by its provider assignment instead.
    pub fn note_no_server(&mut self, floating: &FloatingAddress, node_id: NodeId) {
        if floating.holder != Some(node_id)
            && let Some(Answer::Given { obstacle, .. }) = self.answers.get_mut(&node_id)
        {
            *obstacle = Some(Obstacle::NoLink);
        }
    }

    fn obstacle(&self, node_id: NodeId) -> Option<&Obstacle> {
        match self.answers.get(&node_id)? {
            Answer::Given { obstacle, .. } => obstacle.as_ref(),
            Answer::Silence { .. } => None,
        }
    }

    fn has_obstacle(&self, node_id: NodeId) -> bool {
        self.obstacle(node_id).is_some() && self.fulfilled(node_id).is_none()
    }

    /// Whether the owner may have open connections that it can still drain. Its proxy keeps serving
    /// while its daemon is unreachable.
    fn owes_hand_over(&self, holder: NodeId) -> bool {
        match self.answers.get(&holder) {
            None => true,
            Some(Answer::Silence { missed_hand_overs }) => *missed_hand_overs < HAND_OVER_TRIES,
            Some(Answer::Given { .. }) => matches!(self.fulfilled(holder), Some(Role::Hold { .. })),
        }
    }

    fn has_released(&self, node_id: NodeId) -> bool {
        matches!(self.answers.get(&node_id), Some(Answer::Given { role, .. }) if !role.has_address())
    }
}

/// Decides the next step for one floating IP.
pub fn step(
    state: &State,
    ingress_nodes: &Entrance,
    stored: &FloatingAddress,
    known: &Knowledge,
    now: Timestamp,
) -> Step {
    let mut next = stored.clone();
    next.holder = stored.holder.filter(|id| state.node(*id).is_some());
    let is_holding = next.holder.and_then(|id| known.fulfilled(id)).is_some_and(Role::has_address);
    let is_routed = !stored.mover.is_provider() || known.assignment == Some(Ok(()));
    next.is_settled = next.holder.is_some() && (stored.is_settled || (is_holding && is_routed));
    let may_forget = next.is_settled || next.is_removed;
    next.former.retain(|id| state.node(*id).is_some() && !(may_forget && known.has_released(*id)));
    if next.is_removed {
        return Step { next: (!next.former.is_empty()).then_some(next), hands_over: false };
    }
    next.able = able(state, stored, known);
    let fittest = fittest(state, ingress_nodes, |id| !is_unfit(stored, known, id));
    let stays = next.holder.is_some_and(|id| fittest.contains(&id));
    let successor = if stays { None } else { successor(ingress_nodes, stored, known, &fittest) };
    let Some(successor) = successor else {
        next.problem = problem(state, ingress_nodes, &next, known, stays);
        return Step { next: Some(next), hands_over: false };
    };
    let has_clients =
        |id: NodeId| known.owes_hand_over(id) && !has_failed(state, ingress_nodes, id);
    if next.is_settled && next.holder.is_some_and(has_clients) {
        return Step { next: Some(next), hands_over: true };
    }
    next.former.extend(next.holder);
    next.former.remove(&successor);
    let holder = Some(successor);
    let moved = FloatingAddress { holder, since: now, is_settled: false, problem: None, ..next };
    Step { next: Some(moved), hands_over: false }
}

/// Returns a node's role for an address.
pub fn role(floating: &FloatingAddress, hands_over: bool, node_id: NodeId) -> Role {
    let is_routed_here = floating.mover.is_provider() && !floating.is_settled;
    match floating.holder {
        _ if floating.is_removed => Role::StandBy,
        Some(holder) if holder == node_id && hands_over => Role::HandOver,
        Some(holder) if holder == node_id => {
            Role::Hold { is_contested: !floating.former.is_empty() }
        }
        Some(_) if is_routed_here && floating.former.contains(&node_id) => Role::Keep,
        Some(_) => Role::StandBy,
        None => Role::Probe,
    }
}

/// Returns the nodes that receive instructions: those that have an address, and those that may get
/// one.
pub fn concerned(state: &State, ingress_nodes: &Entrance) -> BTreeSet<NodeId> {
    let all = ingress_nodes.floating.values();
    let mut nodes: BTreeSet<NodeId> =
        all.flat_map(|floating| floating.former.iter().copied().chain(floating.holder)).collect();
    if ingress_nodes.floating.values().any(|floating| !floating.is_removed) {
        let up = state.nodes().filter(|node| is_ingress_node(node) && !node.is_down());
        nodes.extend(up.map(|node| node.id));
    }
    nodes
}

/// Whether a node that is out of service has to wait, because an address is moving away from it or
/// is about to.
pub(super) fn is_moving_from(ingress_nodes: &Entrance, node_id: NodeId) -> bool {
    ingress_nodes.floating.values().any(|floating| {
        let has_successor = || {
            let best =
                ingress_nodes.in_service_among(|id| id == node_id || floating.able.contains(&id));
            !best.is_empty() && !best.contains(&node_id)
        };
        floating.former.contains(&node_id) || (floating.holder == Some(node_id) && has_successor())
    })
}

/// Whether the address's problem prevents clients from connecting. An address that never had an
/// owner has no clients yet. Clients can still connect if only a standby is affected, or if the
/// provider just can't be queried about an existing assignment.
pub fn loses_clients(state: &State, ingress_nodes: &Entrance, floating: &FloatingAddress) -> bool {
    let Some(problem) = &floating.problem else { return false };
    let Some(holder) = floating.holder else { return floating.since != Timestamp::default() };
    let hinders_holder =
        matches!(problem, FloatingProblem::Obstacle { node_id, .. } if *node_id == holder);
    !floating.is_settled || hinders_holder || has_failed(state, ingress_nodes, holder)
}

/// Returns the eligible nodes that clients should be sent to.
///
/// Without a route no proxy runs, and the address only serves published ports. Then the nodes' own
/// states decide.
pub(super) fn fittest(
    state: &State,
    ingress_nodes: &Entrance,
    eligible: impl Fn(NodeId) -> bool,
) -> BTreeSet<NodeId> {
    if !ingress_nodes.members.is_empty() || state.routes().next().is_some() {
        return ingress_nodes.in_service_among(eligible);
    }
    let rank =
        |node: &Node| (node.is_shutting_down(), node.spec.availability == Availability::Drain);
    let up = state.nodes().filter(|node| is_ingress_node(node) && !node.is_down());
    let ranked: Vec<_> =
        up.filter(|node| eligible(node.id)).map(|node| (rank(node), node.id)).collect();
    let best = ranked.iter().map(|(rank, _)| *rank).min();
    ranked.into_iter().filter(|(rank, _)| Some(*rank) == best).map(|(_, id)| id).collect()
}

/// Whether the node is unfit to own the address. An established owner whose daemon is unreachable
/// is not unfit, since its proxy may still be serving; its ingress status decides instead.
fn is_unfit(stored: &FloatingAddress, known: &Knowledge, id: NodeId) -> bool {
    let is_established = stored.holder == Some(id) && stored.is_settled;
    let is_doubtful = matches!(known.answers.get(&id), Some(Answer::Silence { .. }))
        || known.shunned.contains(&id);
    known.has_obstacle(id) || (is_doubtful && !is_established)
}

fn has_failed(state: &State, ingress_nodes: &Entrance, id: NodeId) -> bool {
    match ingress_nodes.members.get(&id) {
        Some(member) => member.standing == IngressNodeState::Failed,
        None => state.node(id).is_none_or(|node| node.is_down()),
    }
}

fn able(state: &State, stored: &FloatingAddress, known: &Knowledge) -> BTreeSet<NodeId> {
    let is_able = |id: &NodeId| match known.answers.get(id) {
        Some(Answer::Given { .. }) => known.fulfilled(*id).is_some(),
        Some(Answer::Silence { .. }) | None => stored.able.contains(id),
    };
    state.nodes().filter(|node| is_ingress_node(node)).map(|node| node.id).filter(is_able).collect()
}

/// Chooses the next owner. Prefers a node that is not the leader, so that its failure needs no
/// election. Among those, it keeps addresses on the same node.
fn successor(
    ingress_nodes: &Entrance,
    stored: &FloatingAddress,
    known: &Knowledge,
    fittest: &BTreeSet<NodeId>,
) -> Option<NodeId> {
    // Before the first assignment, require a successful probe, because a machine outside the
    // cluster may be using the address.
    let is_ready = |role: Role| stored.holder.is_some() || role == Role::Probe;
    let ready = fittest.iter().copied().filter(|id| known.fulfilled(*id).is_some_and(is_ready));
    // For a new address, wait until all candidates have responded. Otherwise the leader would be
    // chosen, because its own response arrives first, and a new address can afford to wait.
    if stored.holder.is_none() && fittest.iter().any(|id| !known.answers.contains_key(id)) {
        return None;
    }
    let holds_other = |id| ingress_nodes.floating.values().any(|other| other.holder == Some(id));
    ready.min_by_key(|id| (known.leader == Some(*id), !holds_other(*id)))
}

/// Returns the problem of an address that is not moving now. Anything that a new leader does not
/// know yet keeps its stored value.
fn problem(
    state: &State,
    ingress_nodes: &Entrance,
    floating: &FloatingAddress,
    known: &Knowledge,
    stays: bool,
) -> Option<FloatingProblem> {
    let obstacle_of = |node_id: NodeId| {
        let obstacle = known.obstacle(node_id)?.clone();
        Some(FloatingProblem::Obstacle { node_id, obstacle })
    };
    let holder = floating.holder.filter(|id| stays || !has_failed(state, ingress_nodes, *id));
    let Some(holder) = holder else {
        let has_rival = |id: &NodeId| known.obstacle(*id).is_some_and(Obstacle::is_rival);
        let hindered = known.answers.keys().copied().filter(|id| known.obstacle(*id).is_some());
        let gravest = hindered.min_by_key(|id| !has_rival(id));
        let is_deserted = fittest(state, ingress_nodes, |_| true).is_empty();
        let fallback =
            if is_deserted { Some(FloatingProblem::NoNode) } else { floating.problem.clone() };
        return gravest.and_then(obstacle_of).or(fallback);
    };
    let is_at_hetzner = matches!(floating.mover, Mover::Hetzner(_));
    let awaits_provider =
        is_at_hetzner || matches!(floating.problem, Some(FloatingProblem::Provider(_)));
    let has_no_server =
        |id: &NodeId| is_at_hetzner && known.obstacle(*id) == Some(&Obstacle::NoLink);
    obstacle_of(holder).or_else(|| match &known.assignment {
        Some(Err(quote)) => Some(FloatingProblem::Provider(quote.clone())),
        None if awaits_provider || !known.answers.contains_key(&holder) => floating.problem.clone(),
        Some(Ok(())) | None => {
            known.answers.keys().copied().find(has_no_server).and_then(obstacle_of)
        }
    })
}

#[cfg(test)]
#[path = "floating_tests.rs"]
mod tests;
