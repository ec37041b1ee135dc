//! The slot's volumes are where the task would run.

use super::rule::{Filter, names};
use crate::cluster::Cluster;
use crate::node::{Candidate, NodeEntry};
use crate::request::TaskRequest;
use crate::volumes::Home;
use shoal_model::task::RefusalKind;

pub(super) struct VolumeFilter<'a> {
    request: &'a TaskRequest,
    /// The task's volumes, each with the names of the first few nodes that have it.
    homes: Vec<(Home<'a>, Vec<String>)>,
}

/// Maximum number of nodes that a reason names for one volume.
const NODES_NAMED_MAX: usize = 5;

impl<'a> VolumeFilter<'a> {
    pub(super) fn new(cluster: &Cluster, request: &'a TaskRequest) -> Self {
        let homes = cluster.volumes.homes(request).into_iter().map(|home| {
            let named = home.nodes.iter().take(NODES_NAMED_MAX);
            let names = named.map(|id| format!("`{}`", cluster.node_name(*id))).collect();
            (home, names)
        });
        Self { request, homes: homes.collect() }
    }
}

impl Filter for VolumeFilter<'_> {
    fn kind(&self) -> RefusalKind {
        RefusalKind::Volume
    }

    fn admits(&self, candidate: Candidate<'_>) -> bool {
        self.homes.iter().all(|(home, _)| home.nodes.contains(&candidate.node.id))
    }

    fn explain(&self, refused: &[&NodeEntry]) -> (String, String) {
        let TaskRequest { service_name: service, slot, .. } = self.request;
        let places = self.homes.iter().map(|(home, nodes)| {
            let (volume, nodes) = (home.volume, nodes.join(" or "));
            match home.is_own {
                true => format!("volume `{volume}` of slot `{service}.{slot}` is on node {nodes}"),
                false => format!("volume `{volume}` already exists on node {nodes}"),
            }
        });
        let places = places.collect::<Vec<_>>().join(", ");
        // If the volumes are on different nodes, the slot should keep its own data and give up the other.
        let (volume, nodes) = (self.homes.iter().min_by_key(|(home, _)| home.is_own))
            .map_or_else(Default::default, |(home, nodes)| (home.volume, nodes.join(" or ")));
        (
            format!("{places}, not on {}", names(refused.iter().copied())),
            format!(
                "make node {nodes} able to run the task, or give the slot a fresh, empty volume: \
                 `shoal svc rebind-volume --slot {slot} --volume {volume} {service}`"
            ),
        )
    }
}
