//! Filters: each decides whether a node can take the task, and gives a reason and a remedy for the
//! nodes that it rejects.

mod affinity;
mod constraints;
mod disk;
mod network;
mod path;
mod platform;
mod plugin;
mod ports;
mod ready;
mod replicas;
mod resources;
mod rule;
mod tie;
mod volume;

pub(crate) use affinity::{AffinityFilter, Presence};
pub(crate) use rule::Filter;

use crate::cluster::Cluster;
use crate::node::{Candidate, NodeEntry};
use crate::request::TaskRequest;
use constraints::ConstraintFilter;
use disk::DiskFilter;
use network::NetworkFilter;
use path::PathFilter;
use platform::PlatformFilter;
use plugin::PluginFilter;
use ports::PortFilter;
use ready::ReadyFilter;
use replicas::ReplicasFilter;
use resources::ResourceFilter;
use shoal_model::task::Refusal;
use tie::TieFilter;
use volume::VolumeFilter;
pub use volume::way_out;

/// The filters of one request, in the order in which they are applied.
pub(crate) struct Filters<'a> {
    ready: ReadyFilter,
    tie: TieFilter<'a>,
    network: NetworkFilter,
    platform: PlatformFilter<'a>,
    constraints: ConstraintFilter<'a>,
    volume: VolumeFilter<'a>,
    plugin: PluginFilter<'a>,
    path: PathFilter<'a>,
    disk: DiskFilter,
    resources: ResourceFilter,
    ports: PortFilter<'a>,
    replicas: ReplicasFilter,
    pub(crate) affinity: AffinityFilter<'a>,
}

impl<'a> Filters<'a> {
    pub(crate) fn new(cluster: &Cluster, request: &'a TaskRequest) -> Self {
        let placement = &request.spec.placement;
        Self {
            ready: ReadyFilter,
            tie: TieFilter(request.tie.as_deref()),
            network: NetworkFilter::new(request.networked),
            platform: PlatformFilter::new(&placement.platforms),
            constraints: ConstraintFilter::new(&placement.constraints),
            volume: VolumeFilter::new(cluster, request),
            plugin: PluginFilter::new(&request.spec),
            path: PathFilter::new(cluster, request),
            disk: DiskFilter::new(cluster, request),
            resources: ResourceFilter::new(&request.spec),
            ports: PortFilter::new(&request.host_ports),
            replicas: ReplicasFilter::new(placement.max_replicas_per_node),
            affinity: AffinityFilter::new(cluster, request),
        }
    }

    /// Applies the filters whose result depends on what runs on the node. The other filters are
    /// covered by the eligibility bits, the set of nodes that accept tasks, and the location of the
    /// slot's data. Any task of a group may get this node, so the disk filter allows no exceptions
    /// here.
    pub(crate) fn capacity(&self, candidate: Candidate<'_>) -> bool {
        candidate.node.disk_shortage().is_none()
            && self.network.admits(candidate)
            && self.plugin.admits(candidate)
            && self.path.admits(candidate)
            && self.resources.admits(candidate)
            && self.ports.admits(candidate)
            && self.replicas.admits(candidate)
            && self.affinity.admits(candidate)
    }

    fn all(&self) -> [&dyn Filter; 13] {
        [
            &self.tie,
            &self.ready,
            &self.platform,
            &self.constraints,
            &self.volume,
            &self.plugin,
            &self.path,
            &self.network,
            &self.affinity,
            &self.disk,
            &self.resources,
            &self.ports,
            &self.replicas,
        ]
    }

    pub(crate) fn admits(&self, candidate: Candidate<'_>) -> bool {
        self.all().iter().all(|filter| filter.admits(candidate))
    }

    /// Whether the properties of the node alone (not its load, not its state) allow the task.
    pub(crate) fn eligible(&self, candidate: Candidate<'_>) -> bool {
        self.platform.admits(candidate) && self.constraints.admits(candidate)
    }

    /// Returns the refusal of every filter that rejects this node.
    pub(crate) fn refusals_of(&self, candidate: Candidate<'_>) -> Vec<Refusal> {
        self.all()
            .iter()
            .filter(|filter| !filter.admits(candidate))
            .map(|filter| refusal(*filter, &[candidate.node]))
            .collect()
    }

    /// Returns the volume filter's refusal of the nodes that lack the task's data, regardless of
    /// any other reasons to reject them.
    pub(crate) fn volume_refusal<'n>(
        &self,
        candidates: impl Iterator<Item = Candidate<'n>>,
    ) -> Option<Refusal> {
        let refused = candidates.filter(|candidate| !self.volume.admits(*candidate));
        let nodes: Vec<_> = refused.map(|candidate| candidate.node).collect();
        (!nodes.is_empty()).then(|| refusal(&self.volume, &nodes))
    }

    /// Returns the path filter's refusal of the node that the task is pinned to. If the filter
    /// admits that node, returns its refusal of the candidates that lack the data of the task's
    /// bind mounts.
    pub(crate) fn path_refusal<'n>(
        &self,
        pinned: Candidate<'_>,
        candidates: impl Iterator<Item = Candidate<'n>>,
    ) -> Option<Refusal> {
        if !self.path.admits(pinned) {
            return Some(refusal(&self.path, &[pinned.node]));
        }
        let refused = candidates.filter(|it| self.path.has_data_elsewhere(it.node));
        let nodes: Vec<_> = refused.map(|candidate| candidate.node).collect();
        (!nodes.is_empty()).then(|| refusal(&self.path, &nodes))
    }

    /// Returns one refusal per filter, covering all candidates. Each node is attributed to the
    /// first filter that rejects it.
    pub(crate) fn aggregate<'n>(
        &self,
        candidates: impl Iterator<Item = Candidate<'n>>,
    ) -> Vec<Refusal> {
        let filters = self.all();
        let mut refused = filters.map(|_| Vec::<&NodeEntry>::new());
        let mut any = false;
        for candidate in candidates {
            any = true;
            if let Some(first) = filters.iter().position(|filter| !filter.admits(candidate)) {
                refused[first].push(candidate.node);
            }
        }
        if !any {
            return vec![Refusal {
                filter: self.ready.kind(),
                reason: "the cluster has no nodes".to_owned(),
                fix: "add one: `shoal join`".to_owned(),
                nodes: 0,
            }];
        }
        filters
            .iter()
            .zip(&mut refused)
            .filter(|(_, nodes)| !nodes.is_empty())
            .map(|(filter, nodes)| {
                nodes.sort_by_key(|node| node.id);
                refusal(*filter, nodes)
            })
            .collect()
    }
}

fn refusal(filter: &dyn Filter, nodes: &[&NodeEntry]) -> Refusal {
    let (reason, fix) = filter.explain(nodes);
    Refusal {
        filter: filter.kind(),
        reason,
        fix,
        nodes: u32::try_from(nodes.len()).unwrap_or(u32::MAX),
    }
}
