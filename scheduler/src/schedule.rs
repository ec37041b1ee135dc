//! The stages of placement, in order: sort, group, then for each group pin or spread.

use crate::cluster::Cluster;
use crate::eligibility::NodeBits;
use crate::filter::Filters;
use crate::node::{Candidate, NodeEntry};
use crate::request::{Plan, TaskRequest};
use crate::spread::{Rank, Ranking};
use shoal_model::control::NodeRefusal;
use shoal_model::task::{Refusal, RefusalKind};
use shoal_model::{NodeId, ServiceId, TaskId, Timestamp};
use std::collections::BTreeSet;

/// The maximum number of nodes that `walk` examines for one task. Beyond that, all nodes are ranked
/// for the task's group instead.
const WALK_NODES_MAX: usize = 64;

/// If a group has more than one task per this many nodes, all nodes are ranked for it instead of
/// using `walk`.
const NODES_PER_WALKED_TASK: usize = 16;

/// Finds a node for every request that has none in `cluster` yet, and writes the placements into
/// `cluster`.
///
/// The result does not depend on the order of `requests`. Requests that are already placed are
/// skipped.
pub fn schedule(cluster: &mut Cluster, requests: &[TaskRequest], now: Timestamp) -> Plan {
    let mut waiting: Vec<&TaskRequest> =
        requests.iter().filter(|request| !cluster.is_placed(request)).collect();
    waiting.sort_unstable_by(|a, b| a.serving_order(b));
    waiting.dedup_by_key(|request| request.task_id);
    let mut plan = Plan::default();
    let mut left: Vec<&[&TaskRequest]> = Vec::new();
    let mut freed: Vec<&TaskRequest> = Vec::new();
    for group in waiting.chunk_by(|a, b| a.same_group(b)) {
        place_group(cluster, group, now, &mut plan.placements);
        if group.iter().any(|request| !cluster.is_placed(request)) {
            left.push(group);
        }
    }
    // A task that must be near another service may have been tried before that service's tasks were
    // placed. So such tasks are retried until a round places nothing.
    let mut placed = 0;
    while placed < plan.placements.len() {
        placed = plan.placements.len();
        for group in &left {
            if group[0].relations.iter().any(|relation| relation.is_near() && relation.is_rule()) {
                freed.clear();
                freed.extend(group.iter().filter(|r| !cluster.is_placed(r)));
                place_group(cluster, &freed, now, &mut plan.placements);
            }
        }
    }
    // The refusals are computed last, so that they describe the cluster after all other tasks are
    // placed.
    for group in left {
        freed.clear();
        freed.extend(group.iter().filter(|r| !cluster.is_placed(r)));
        plan.unplaced.extend(refuse_group(cluster, &freed));
    }
    plan
}

/// Checks whether the node can accept the request now.
///
/// # Errors
/// Returns the first refusal. An unknown node is rejected as not ready.
pub fn fits(cluster: &Cluster, node_id: NodeId, request: &TaskRequest) -> Result<(), Refusal> {
    let unknown = NodeEntry::new(node_id);
    let candidate = candidate_of(cluster, node_id, request, &unknown);
    let refusals = Filters::new(cluster, request).refusals_of(candidate);
    refusals.into_iter().next().map_or(Ok(()), Err)
}

/// Whether the platform and the labels of `node` allow the request, whatever its load and state.
pub fn eligible(cluster: &Cluster, node_id: NodeId, request: &TaskRequest) -> bool {
    cluster
        .node_by_id(node_id)
        .map(|(index, _)| cluster.candidate(request.service_id, index))
        .is_some_and(|candidate| Filters::new(cluster, request).eligible(candidate))
}

/// Returns every node of the cluster, with all reasons why it can't accept the request. The list of
/// reasons is empty for a node that can.
pub fn explain(cluster: &Cluster, request: &TaskRequest) -> Vec<NodeRefusal> {
    let filters = Filters::new(cluster, request);
    cluster
        .candidates(request.service_id)
        .filter(|candidate| request.node_id.is_none_or(|wanted| wanted == candidate.node.id))
        .map(|candidate| NodeRefusal {
            node_id: candidate.node.id,
            node_name: candidate.node.name(),
            refusals: filters.refusals_of(candidate),
        })
        .collect()
}

/// Returns a node as a candidate for the task, with `unknown` in place of a node that the cluster
/// does not know.
fn candidate_of<'a>(
    cluster: &'a Cluster,
    node_id: NodeId,
    request: &TaskRequest,
    unknown: &'a NodeEntry,
) -> Candidate<'a> {
    match cluster.node_by_id(node_id) {
        Some((index, _)) => cluster.candidate(request.service_id, index),
        None => Candidate { node: unknown, service_tasks: 0 },
    }
}

fn place_group(
    cluster: &mut Cluster,
    group: &[&TaskRequest],
    now: Timestamp,
    placements: &mut Vec<(TaskId, NodeId)>,
) {
    // Slots that have their own data are placed first, so that no other slot takes that data.
    let mut own = Vec::new();
    let mut others = Vec::new();
    for &request in group {
        let has_own = cluster.volumes.homes(request).iter().any(|home| home.is_own);
        if has_own { own.push(request) } else { others.push(request) }
    }
    let mut free: Vec<&TaskRequest> = Vec::with_capacity(group.len());
    for request in own.into_iter().chain(others) {
        match pinned_to(cluster, request) {
            Some(nodes) => place_pinned(cluster, request, &nodes, placements),
            // The first replica's placement decides which node has the path, and so pins the other
            // replicas to that node.
            None if request.spec.linking_paths().next().is_some() => {
                let nodes: Vec<_> = cluster.known_nodes().map(|(_, node)| node.id).collect();
                place_pinned(cluster, request, &nodes, placements);
            }
            None => free.push(request),
        }
    }
    let Some(&first) = free.first() else {
        return;
    };
    let scope = Scope {
        first,
        service_id: first.service_id,
        eligible: cluster.eligible(&first.spec.placement),
        failing: cluster.failing_nodes(first.service_id, now),
    };
    place_followed(cluster, &free, &scope, placements);
    free.retain(|request| !cluster.is_placed(request));
    let walked = walk(cluster, &free, &scope, placements);
    // If a service has anti-affinity with itself, placing each task changes the filters' results
    // for the next task.
    let at_once =
        if first.relations.iter().any(|relation| first.is_own(relation)) { 1 } else { group.len() };
    for part in free[walked..].chunks(at_once) {
        let before = placements.len();
        rank(cluster, part, &scope, placements);
        if placements.len() == before {
            break;
        }
    }
    // Ranking skips nodes that are short of disk space. A task that has found no other node may
    // still return to such a node if it ran there before.
    for request in free {
        if let Some(node_id) = request.last_node.filter(|_| !cluster.is_placed(request)) {
            place_pinned(cluster, request, &[node_id], placements);
        }
    }
}

/// Places tasks that other services have an affinity to on their predecessors' nodes, unless those
/// nodes have problems. The dependent tasks make such a node the most loaded, so ranking would move
/// the task away from them, and dependent tasks with local data could never follow.
fn place_followed(
    cluster: &mut Cluster,
    group: &[&TaskRequest],
    scope: &Scope<'_>,
    placements: &mut Vec<(TaskId, NodeId)>,
) {
    for request in group.iter().filter(|request| request.is_followed) {
        let has_disk = |id| cluster.node_by_id(id).is_some_and(|it| it.1.disk_shortage().is_none());
        let is_sound = |id: &NodeId| {
            has_disk(*id) && !scope.failing.contains(id) && !cluster.is_unreachable(request, *id)
        };
        if let Some(node_id) = request.last_node.filter(is_sound) {
            place_pinned(cluster, request, &[node_id], placements);
        }
    }
}

/// Returns the only nodes on which the request may run, if its orchestrator has pinned it, or its
/// data or its group restricts it.
fn pinned_to(cluster: &Cluster, request: &TaskRequest) -> Option<Vec<NodeId>> {
    if let Some(tie) = request.tie.as_ref().filter(|_| request.node_id.is_none()) {
        return Some(tie.nodes.clone());
    }
    let homes = || cluster.volumes.homes(request).into_iter().map(|home| home.nodes);
    let paths = cluster.path_limits(request).into_iter().map(|limit| Vec::from_iter(limit.homes));
    let paths = paths.filter(|nodes| !nodes.is_empty());
    request
        .node_id
        .map(|node_id| vec![node_id])
        .or_else(|| homes().chain(paths).min_by_key(Vec::len))
}

/// Places the request on the least loaded of `nodes` that can take it.
fn place_pinned(
    cluster: &mut Cluster,
    request: &TaskRequest,
    nodes: &[NodeId],
    placements: &mut Vec<(TaskId, NodeId)>,
) {
    let filters = Filters::new(cluster, request);
    let able = nodes.iter().filter_map(|&node_id| {
        let (index, node) = cluster.node_by_id(node_id)?;
        let candidate = cluster.candidate(request.service_id, index);
        filters.admits(candidate).then_some((
            cluster.is_unreachable(request, node_id),
            filters.affinity.rank(candidate),
            cluster.memory.lack(request.service_id, node_id),
            candidate.service_tasks,
            node.wanted_tasks,
            node_id,
            index,
        ))
    });
    if let Some((.., node_id, index)) = able.min() {
        cluster.place(request, index);
        placements.push((request.task_id, node_id));
    }
}

/// Returns the reasons why the unplaced tasks of a group could not be placed.
fn refuse_group(cluster: &Cluster, group: &[&TaskRequest]) -> Vec<(TaskId, Vec<Refusal>)> {
    let mut shared: Option<Vec<Refusal>> = None;
    group
        .iter()
        .map(|request| {
            let refusals = match pinned_to(cluster, request).as_deref() {
                Some(_) if request.tie.is_some() => {
                    Filters::new(cluster, request).aggregate(cluster.candidates(request.service_id))
                }
                Some([node_id, ..]) => refuse_pinned(cluster, request, *node_id),
                Some([]) | None => shared
                    .get_or_insert_with(|| {
                        Filters::new(cluster, request)
                            .aggregate(cluster.candidates(request.service_id))
                    })
                    .clone(),
            };
            (request.task_id, refusals)
        })
        .collect()
}

fn refuse_pinned(cluster: &Cluster, request: &TaskRequest, node_id: NodeId) -> Vec<Refusal> {
    let filters = Filters::new(cluster, request);
    let unknown = NodeEntry::new(node_id);
    let pinned = candidate_of(cluster, node_id, request, &unknown);
    let mut refusals = filters.refusals_of(pinned);
    if request.node_id.is_none() {
        // The user must look at the node that has the data, so its refusals come first.
        refusals.retain(|refusal| refusal.filter != RefusalKind::Volume);
        refusals.extend(filters.volume_refusal(cluster.candidates(request.service_id)));
        refusals.extend(filters.path_refusal(pinned, cluster.candidates(request.service_id)));
    }
    refusals
}

/// Data shared by all tasks of a group.
struct Scope<'a> {
    first: &'a TaskRequest,
    service_id: ServiceId,
    eligible: NodeBits,
    failing: BTreeSet<NodeId>,
}

/// Places the tasks of a small group without examining every node. Returns how many tasks it
/// placed.
///
/// The best node by [`Rank`] is the least loaded node without a task of the service. In a large
/// cluster, that node is among the first in order of load. If it is not, the full ranking is used
/// instead.
fn walk(
    cluster: &mut Cluster,
    group: &[&TaskRequest],
    scope: &Scope<'_>,
    placements: &mut Vec<(TaskId, NodeId)>,
) -> usize {
    let Some(first) = group.first() else {
        return 0;
    };
    let small = group.len() * NODES_PER_WALKED_TASK <= cluster.ready_nodes();
    if !small || !first.spec.placement.spread.is_empty() || !first.relations.is_empty() {
        return 0;
    }
    let filters = Filters::new(cluster, first);
    for (placed, request) in group.iter().enumerate() {
        let accept = |cluster: &Cluster, index: u32| {
            let candidate = cluster.candidate(request.service_id, index);
            candidate.service_tasks == 0
                && !cluster.is_unreachable(request, candidate.node.id)
                && !scope.failing.contains(&candidate.node.id)
                && cluster.memory.lack(request.service_id, candidate.node.id) == 0
                && filters.capacity(candidate)
        };
        let placement = &first.spec.placement;
        let best = cluster.least_loaded(placement, &scope.eligible, WALK_NODES_MAX, accept);
        let Some(index) = best else {
            return placed;
        };
        placements.push((request.task_id, cluster.node(index).id));
        cluster.place(request, index);
    }
    group.len()
}

/// Places tasks of a group on the ranked nodes until none fits.
fn rank(
    cluster: &mut Cluster,
    group: &[&TaskRequest],
    scope: &Scope<'_>,
    placements: &mut Vec<(TaskId, NodeId)>,
) {
    let Some(&first) = group.first() else {
        return;
    };
    let filters = Filters::new(cluster, first);
    let mut ranking = ranked(cluster, first, &filters, scope);
    for request in group {
        let Some(best) = ranking.next() else {
            return;
        };
        placements.push((request.task_id, best.node_id));
        cluster.place(request, best.index);
        let candidate = cluster.candidate(first.service_id, best.index);
        let fits = filters.capacity(candidate);
        ranking.took(fits.then(|| scope.rank(cluster, &filters, candidate, best.index)));
    }
}

/// Ranks every node that can take the request.
fn ranked(
    cluster: &Cluster,
    request: &TaskRequest,
    filters: &Filters<'_>,
    scope: &Scope<'_>,
) -> Ranking {
    let mut ranking = Ranking::new(&request.spec.placement.spread);
    let service_use = cluster.service_use(request.service_id);
    let rank_if_fits = |index: u32| {
        let candidate = cluster.candidate_with(service_use, index);
        (candidate.node.takes_tasks() && filters.capacity(candidate))
            .then(|| scope.rank(cluster, filters, candidate, index))
    };
    if ranking.is_flat() {
        for index in scope.eligible.ones() {
            if let (Some(node), Some(rank)) = (cluster.node(index).node(), rank_if_fits(index)) {
                ranking.add(node, 0, Some(rank));
            }
        }
    } else {
        // Tasks on nodes that accept no more tasks still count towards their spread branches.
        for (index, entry) in cluster.known_nodes() {
            if let Some(node) = entry.node() {
                let rank = scope.eligible.contains(index).then(|| rank_if_fits(index));
                let tasks = cluster.candidate_with(service_use, index).service_tasks;
                ranking.add(node, tasks, rank.flatten());
            }
        }
    }
    ranking.open();
    ranking
}

impl Scope<'_> {
    fn rank(
        &self,
        cluster: &Cluster,
        filters: &Filters<'_>,
        candidate: Candidate<'_>,
        index: u32,
    ) -> Rank {
        Rank {
            unreachable: cluster.is_unreachable(self.first, candidate.node.id),
            failing: self.failing.contains(&candidate.node.id),
            missed: filters.affinity.rank(candidate),
            lack: cluster.memory.lack(self.service_id, candidate.node.id),
            service_tasks: candidate.service_tasks,
            tasks: candidate.node.wanted_tasks,
            node_id: candidate.node.id,
            index,
        }
    }
}
