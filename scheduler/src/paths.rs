//! Determines the nodes to which a task's bind mounts restrict it. The store checks the same rule.

use crate::constraint;
use shoal_model::storage::host_path::{
    BindData, HostBind, HostPath, PathHolder, PathKind, is_of_system, overlap,
};
use shoal_model::{Node, NodeId, TaskSpec};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The constraint that one bind mount places on its task's node.
#[derive(Debug, Clone)]
pub struct PathLimit<'a> {
    pub bind: HostBind<'a>,
    /// The nodes that have the path's data. Empty if no node has any data yet.
    pub homes: BTreeSet<NodeId>,
    record: Option<Arc<HostPath>>,
}

/// The reason why a bind mount prevents a task from running on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PathObstacle {
    Missing,
    /// The task would be tied to the node permanently, and the node has not reported that it has
    /// the path.
    Unanswered,
    DataElsewhere,
}

impl<'a> PathLimit<'a> {
    /// Returns the bind mount constraints for one slot of a service. `node` looks up a node by id,
    /// and returns `None` if it was removed.
    pub fn all<'n>(
        records: &[Arc<HostPath>],
        spec: &'a TaskSpec,
        (service, slot): (&str, u64),
        node: &dyn Fn(NodeId) -> Option<&'n Node>,
    ) -> Vec<Self> {
        // If this spec's constraints exclude the node on which another service owns the path, the
        // two services must refer to different data, so that owner is ignored.
        let is_allowed = |holder: &PathHolder| {
            let constraints = constraint::parse(&spec.placement.constraints).unwrap_or_default();
            node(holder.node_id).is_none_or(|node| constraints.iter().all(|it| it.matches(node)))
        };
        let limit = |bind: HostBind<'a>| Self {
            bind,
            homes: homes(records, bind, (service, slot), &is_allowed),
            record: records.iter().find(|record| record.is_at(bind.source)).cloned(),
        };
        spec.host_binds().map(limit).collect()
    }

    /// Returns the reason why the task can't run on this node, if there is one.
    pub fn obstacle(&self, node_id: NodeId) -> Option<PathObstacle> {
        if !self.homes.is_empty() && !self.homes.contains(&node_id) {
            return Some(PathObstacle::DataElsewhere);
        }
        if self.bind.is_provided || self.bind.rule.is_none() {
            return None;
        }
        match self.record.as_ref()?.found.get(&node_id) {
            Some(PathKind::Missing) => Some(PathObstacle::Missing),
            None if self.bind.pins() && self.homes.is_empty() => Some(PathObstacle::Unanswered),
            Some(PathKind::Files | PathKind::Special) | None => None,
        }
    }
}

/// Returns the nodes that have the path's data. The most specific owner wins, in this order: the
/// slot, the service, the path, a nested path. A spec without a rule still stays with its own data,
/// because a rollback may restore such a spec.
fn homes(
    records: &[Arc<HostPath>],
    bind: HostBind<'_>,
    (service, slot): (&str, u64),
    is_allowed: &dyn Fn(&PathHolder) -> bool,
) -> BTreeSet<NodeId> {
    if slot == 0 || bind.data() == Some(BindData::Shared) {
        return BTreeSet::new();
    }
    let follows_others =
        matches!(bind.data(), Some(BindData::One | BindData::None)) && !is_of_system(bind.source);
    let distance = |record: &HostPath, holder: &PathHolder| {
        let is_exact = record.is_at(bind.source);
        let is_own = is_exact && holder.service.as_deref() == Some(service);
        let counts = if is_own {
            holder.slot == slot || bind.data() != Some(BindData::Each)
        } else {
            follows_others && is_allowed(holder)
        };
        counts.then_some((!is_exact, !is_own, is_own && holder.slot != slot))
    };
    let mut claims = Vec::new();
    for record in records.iter().filter(|record| overlap(&record.path, bind.source)) {
        let holders = record.holders.iter();
        claims.extend(holders.filter_map(|it| Some((distance(record, it)?, it.node_id))));
    }
    let nearest = claims.iter().map(|claim| claim.0).min();
    claims.into_iter().filter(|claim| Some(claim.0) == nearest).map(|claim| claim.1).collect()
}
