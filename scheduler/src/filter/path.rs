//! The filter for nodes that have the source paths of the task's bind mounts, and the data that was
//! written to them.

use super::rule::{Filter, names};
use crate::cluster::Cluster;
use crate::node::{Candidate, NodeEntry};
use crate::paths::{PathLimit, PathObstacle};
use crate::request::TaskRequest;
use shoal_model::task::RefusalKind;

pub(super) struct PathFilter<'a> {
    /// The constraint of each bind mount, with the name of a node that has the mount's data and is
    /// still in the cluster.
    limits: Vec<(PathLimit<'a>, Option<String>)>,
}

impl<'a> PathFilter<'a> {
    pub(super) fn new(cluster: &Cluster, request: &'a TaskRequest) -> Self {
        let limits = cluster.path_limits(request).into_iter().map(|limit| {
            let home = limit.homes.iter().find_map(|id| cluster.node_name(*id));
            (limit, home)
        });
        Self { limits: limits.collect() }
    }

    pub(super) fn has_data_elsewhere(&self, node: &NodeEntry) -> bool {
        let mut obstacles = self.limits.iter().filter_map(|(limit, _)| limit.obstacle(node.id));
        obstacles.any(|obstacle| obstacle == PathObstacle::DataElsewhere)
    }
}

impl Filter for PathFilter<'_> {
    fn kind(&self) -> RefusalKind {
        RefusalKind::Volume
    }

    fn admits(&self, candidate: Candidate<'_>) -> bool {
        self.limits.iter().all(|(limit, _)| limit.obstacle(candidate.node.id).is_none())
    }

    fn explain(&self, refused: &[&NodeEntry]) -> (String, String) {
        let texts = self.limits.iter().filter_map(|(limit, home)| {
            let obstacle = refused.iter().filter_map(|node| limit.obstacle(node.id)).min()?;
            let nodes = refused.iter().filter(|node| limit.obstacle(node.id) == Some(obstacle));
            Some(words(limit.bind.source, obstacle, &names(nodes.copied()), home.as_deref()))
        });
        let (reasons, fixes): (Vec<_>, Vec<_>) = texts.unzip();
        (reasons.join(", and "), fixes.into_iter().next().unwrap_or_default())
    }
}

fn words(path: &str, obstacle: PathObstacle, nodes: &str, home: Option<&str>) -> (String, String) {
    let reassign =
        format!("put the data on another node and run `shoal node assign-path NODE {path}`");
    match (obstacle, home) {
        (PathObstacle::Missing, _) => (
            format!("the path `{path}` does not exist on {nodes}"),
            "mount the disk or create the files at that path; the task then starts automatically"
                .to_owned(),
        ),
        (PathObstacle::Unanswered, _) => (
            format!("it is not known whether the path `{path}` exists on {nodes}"),
            "wait, or check the node for a hung file system and run `shoal doctor`".to_owned(),
        ),
        (PathObstacle::DataElsewhere, Some(home)) => (
            format!("the task's data in `{path}` is on node `{home}`"),
            format!("make node `{home}` able to run the task, or {reassign}"),
        ),
        (PathObstacle::DataElsewhere, None) => {
            (format!("the task's data in `{path}` is on a removed node"), reassign)
        }
    }
}
