//! Rebalancing: finds a running task that would be better placed on another node.
//!
//! Nodes are compared as they are for a new task. A move must make the task's placement strictly
//! better, not counting the task on its old node. Each move therefore lowers a sum of squares, so
//! rebalancing terminates and no move undoes another.

use crate::cluster::Cluster;
use crate::constraint::Key;
use crate::filter::{AffinityFilter, Filters, Presence};
use crate::node::Candidate;
use crate::relation::Relation;
use crate::request::TaskRequest;
use shoal_model::{Node, NodeId, Timestamp};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The input for deciding whether a task of a service should move.
#[derive(Debug, Clone, Copy)]
pub struct Levelling<'a> {
    /// A placement request for any one of the service's tasks, as if that task had no node yet.
    pub request: &'a TaskRequest,
    /// The nodes that have a task which may move.
    pub sources: &'a BTreeSet<NodeId>,
    /// The affinities that require or prefer other services to be near this one. A task is moved
    /// away from those services only if it violates a hard rule.
    pub followers: &'a [Relation],
    /// Whether a task moves only if it breaks a rule.
    pub for_rules_only: bool,
}

/// The benefit of a move, from least to most important.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Gain {
    /// The total task counts of the nodes become more even, across all services.
    Load,
    /// The service is spread better, or meets more of its preferences.
    Spread,
    /// The task no longer breaks a rule of `--near` or `--apart`.
    Rule,
}

/// A move of one task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Relief {
    pub from: NodeId,
    pub to: NodeId,
    pub gain: Gain,
}

/// The cost of running a task on a node, not counting that task itself.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    breaks_rule: bool,
    /// The values to compare, in order: the number of the service's tasks in the node's branch of
    /// each spread preference, the affinity preferences that the node violates, and the number of
    /// the service's tasks on the node.
    spread: Vec<u32>,
    tasks: u32,
}

/// Finds the move that relieves the worst node. The target must be able to take the task now, and
/// must pass `is_target`. Returns `None` if the service is balanced.
pub fn best_move(
    cluster: &Cluster,
    levelling: Levelling<'_>,
    now: Timestamp,
    is_target: impl Fn(&Node) -> bool,
) -> Option<Relief> {
    let Levelling { request, sources, followers, for_rules_only } = levelling;
    let filters = Filters::new(cluster, request);
    let scale = Scale::new(cluster, request, &filters.affinity);
    let anchors = followers.iter().map(|relation| {
        let own = Presence::of(cluster, relation, Some(request.service_id));
        (own, Presence::of(cluster, relation, relation.other))
    });
    let anchors: Vec<_> = anchors.collect();
    let sources = sources.iter().filter_map(|&id| {
        let candidate = cluster.candidate(request.service_id, cluster.node_by_id(id)?.0);
        let node = candidate.node.node()?;
        let cost = scale.cost(candidate, Some(node))?;
        let is_needed = |(own, other): &(Presence<'_>, Presence<'_>)| {
            own.beside(node) == 1 && other.beside(node) > 0
        };
        let may_leave = cost.breaks_rule || !(for_rules_only || anchors.iter().any(is_needed));
        may_leave.then_some((cost, node))
    });
    let mut sources: Vec<_> = sources.collect();
    if sources.is_empty() {
        return None;
    }
    sources.sort_by(|a, b| (Reverse(&a.0), a.1.id).cmp(&(Reverse(&b.0), b.1.id)));
    let failing = cluster.failing_nodes(request.service_id, now);
    let able = cluster.candidates(request.service_id).filter(|it| {
        !failing.contains(&it.node.id)
            && it.node.node().is_some_and(&is_target)
            && filters.admits(*it)
    });
    let targets = scale.best_of_each_kind(able);
    sources.into_iter().find_map(|(here, from)| {
        let costs = targets
            .iter()
            .filter_map(|target| Some((scale.cost(*target, Some(from))?, target.node.id)));
        let (there, to) = costs.min().filter(|(there, _)| *there < here)?;
        let gain = match (here.breaks_rule, there.spread < here.spread) {
            (true, _) => Gain::Rule,
            (false, true) => Gain::Spread,
            (false, false) => Gain::Load,
        };
        Some(Relief { from: from.id, to, gain })
    })
}

/// Returns, for each affinity of the request, the number of the service's tasks that violate it on
/// their current nodes.
pub fn unmet(cluster: &Cluster, request: &TaskRequest) -> Vec<u32> {
    let filter = AffinityFilter::new(cluster, request);
    let mut counts = vec![0; request.relations.len()];
    for (&index, &tasks) in cluster.service_use(request.service_id) {
        if let Some(node) = cluster.node(index).node().filter(|node| Relation::counts(node)) {
            for (count, (_, misses)) in counts.iter_mut().zip(filter.misses(node, Some(node))) {
                *count += if misses > 0 { tasks } else { 0 };
            }
        }
    }
    counts
}

/// Computes the cost of each node for one service.
struct Scale<'a> {
    request: &'a TaskRequest,
    affinity: &'a AffinityFilter<'a>,
    keys: Vec<Option<Key>>,
    /// The number of the service's tasks in each branch of its spread preferences, keyed by the
    /// label values that lead to the branch.
    branches: BTreeMap<Vec<String>, u32>,
}

impl<'a> Scale<'a> {
    fn new(cluster: &Cluster, request: &'a TaskRequest, affinity: &'a AffinityFilter<'a>) -> Self {
        let keys = request.spec.placement.spread.iter().map(|text| Key::parse(text)).collect();
        let mut scale = Self { request, affinity, keys, branches: BTreeMap::new() };
        for (&index, &tasks) in cluster.service_use(request.service_id) {
            let path = cluster.node(index).node().map(|node| scale.path(node)).unwrap_or_default();
            for depth in 1..=path.len() {
                *scale.branches.entry(path[..depth].to_vec()).or_default() += tasks;
            }
        }
        scale
    }

    fn path(&self, node: &Node) -> Vec<String> {
        let value = |key: &Option<Key>| key.as_ref().map(|key| key.value(node).into_owned());
        self.keys.iter().map(|key| value(key).unwrap_or_default()).collect()
    }

    /// The cost of the candidate, once a task of the service has left the node `leaving`.
    fn cost(&self, candidate: Candidate<'_>, leaving: Option<&Node>) -> Option<Cost> {
        let node = candidate.node.node()?;
        let path = self.path(node);
        let left = leaving.map(|node| self.path(node)).unwrap_or_default();
        let branches = (1..=path.len()).map(|depth| {
            let tasks = self.branches.get(&path[..depth]).copied().unwrap_or(0);
            tasks.saturating_sub(left.starts_with(&path[..depth]).into())
        });
        let own = u32::from(leaving.is_some_and(|it| it.id == node.id));
        let missed = self.affinity.missed(false, node, leaving);
        Some(Cost {
            breaks_rule: self.affinity.missed(true, node, leaving) > 0,
            spread: branches.chain([missed, candidate.service_tasks.saturating_sub(own)]).collect(),
            tasks: candidate.node.wanted_tasks.saturating_sub(own),
        })
    }

    /// Returns the best candidate from each set of nodes with the same labels. Such nodes keep
    /// their relative order whichever node a task leaves, so only the best of them can be a target.
    /// This avoids comparing every source with every node.
    fn best_of_each_kind<'n>(
        &self,
        candidates: impl Iterator<Item = Candidate<'n>>,
    ) -> Vec<Candidate<'n>> {
        let mut best: BTreeMap<_, (Cost, Candidate<'n>)> = BTreeMap::new();
        for candidate in candidates {
            let Some((node, cost)) = candidate.node.node().zip(self.cost(candidate, None)) else {
                continue;
            };
            let own =
                self.request.relations.iter().filter(|relation| self.request.is_own(relation));
            let places = own
                .filter(|relation| relation.affinity.label.is_some())
                .map(|relation| relation.place_of(node));
            let kind = (self.path(node), places.collect::<Vec<_>>());
            if best.get(&kind).is_none_or(|(least, _)| cost < *least) {
                best.insert(kind, (cost, candidate));
            }
        }
        best.into_values().map(|(_, candidate)| candidate).collect()
    }
}
