//! The filter that rejects nodes that are nearly out of disk space, unless the node has the task's
//! data or ran its predecessor.

use super::rule::{Filter, names};
use crate::cluster::Cluster;
use crate::node::{Candidate, NodeEntry};
use crate::request::TaskRequest;
use shoal_model::NodeId;
use shoal_model::cluster::node::DiskShortage;
use shoal_model::task::RefusalKind;

/// A node that is low on disk space still accepts a task whose data it has, or whose predecessor it
/// ran. Rejecting such a task would free no space, and would turn an update or a restart into an
/// outage.
pub(super) struct DiskFilter {
    exempt: Vec<NodeId>,
}

impl DiskFilter {
    pub(super) fn new(cluster: &Cluster, request: &TaskRequest) -> Self {
        let homes = cluster.volumes.homes(request).into_iter().flat_map(|home| home.nodes);
        Self { exempt: homes.chain(request.last_node).collect() }
    }
}

impl Filter for DiskFilter {
    fn kind(&self) -> RefusalKind {
        RefusalKind::Disk
    }

    fn admits(&self, candidate: Candidate<'_>) -> bool {
        candidate.node.disk_shortage().is_none() || self.exempt.contains(&candidate.node.id)
    }

    fn explain(&self, refused: &[&NodeEntry]) -> (String, String) {
        let reasons = [DiskShortage::Space, DiskShortage::Inodes].into_iter().filter_map(|kind| {
            let nodes = refused.iter().copied().filter(|node| node.disk_shortage() == Some(kind));
            Some(names(nodes)).filter(|it| !it.is_empty()).map(|it| format!("{kind} on {it}"))
        });
        let fix = "free some disk space on the node (run `shoal system df` there to see what uses \
             it), or add a node";
        (reasons.collect::<Vec<_>>().join("; "), fix.to_owned())
    }
}
