//! The filter for nodes that have the volumes of the task's slot.

use super::rule::{Filter, names};
use crate::cluster::Cluster;
use crate::node::{Candidate, NodeEntry};
use crate::request::TaskRequest;
use crate::volumes::Home;
use shoal_model::task::RefusalKind;
use shoal_model::{Node, NodeState, Volume};

pub(super) struct VolumeFilter<'a> {
    request: &'a TaskRequest,
    /// The task's volumes, each with the names of the first few nodes that have it.
    homes: Vec<(Home<'a>, Vec<String>)>,
    /// Advice on how the user can move the volume that blocks the task, or let the task run without
    /// it.
    way_out: String,
}

/// Maximum number of nodes that a reason names for one volume.
const NODES_NAMED_MAX: usize = 5;

impl<'a> VolumeFilter<'a> {
    pub(super) fn new(cluster: &Cluster, request: &'a TaskRequest) -> Self {
        let homes = cluster.volumes.homes(request).into_iter().map(|home| {
            let named = home.nodes.iter().filter_map(|id| cluster.node_name(*id));
            let names = named.take(NODES_NAMED_MAX).map(|name| format!("`{name}`")).collect();
            (home, names)
        });
        let homes: Vec<_> = homes.collect();
        // If the volumes are on different nodes, the slot should stay with its own data. So the
        // advice is about a volume that is not the slot's own, if there is one.
        let blamed = homes.iter().map(|(home, _)| home).min_by_key(|home| home.is_own);
        let way_out = blamed.and_then(|home| {
            let (volume, is_ambiguous) = cluster.volumes.find(home.volume, *home.nodes.first()?)?;
            let holder = cluster.node_by_id(volume.node_id).and_then(|(_, entry)| entry.node());
            Some(way_out(volume, holder, is_ambiguous))
        });
        Self { request, homes, way_out: way_out.unwrap_or_default() }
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
            let volume = home.volume;
            let nodes = if nodes.is_empty() {
                "a removed node".to_owned()
            } else {
                format!("node {}", nodes.join(" or "))
            };
            if home.is_own {
                format!("volume `{volume}` of slot `{service}.{slot}` is on {nodes}")
            } else {
                format!("volume `{volume}` already exists on {nodes}")
            }
        });
        let places = places.collect::<Vec<_>>().join(", ");
        (format!("{places}, not on {}", names(refused.iter().copied())), self.way_out.clone())
    }
}

/// Returns advice for when tasks can't use a volume on its primary node. It suggests the command
/// that is accepted in that state and loses the least data. `holder` is the primary node, or `None`
/// if that node was removed. `is_ambiguous` says that other volumes have the same name.
pub fn way_out(volume: &Volume, holder: Option<&Node>, is_ambiguous: bool) -> String {
    let node = holder.map_or_else(|| volume.node_id.to_string(), Node::display_name);
    let name = if is_ambiguous { format!("{}@{node}", volume.name) } else { volume.name.clone() };
    let is_silent = holder.is_some_and(|holder| holder.status.state != NodeState::Ready);
    let answers = holder.is_some() && !is_silent;
    let flag = if is_silent { " --node-is-off" } else { "" };
    let replacement = if !volume.has_local_data() && is_silent {
        format!("run `shoal node rm {node}` and `shoal volume rm --cluster {name}`")
    } else if !volume.has_local_data() {
        format!("remove the volume from the cluster: `shoal volume rm --cluster {name}`")
    } else if answers && !volume.status.awaits_data {
        format!("move the volume to a suitable node: `shoal volume move {name} NODE`")
    } else if volume.whole_copies().next().is_some() {
        format!("fail over to a standby copy: `shoal volume failover {name}{flag}`")
    } else if volume.policy.backup.is_some() && volume.status.backups.last_success.is_some() {
        format!("restore its last backup: `shoal volume restore {name}{flag}`")
    } else if volume.policy.backup.is_some() {
        format!(
            "restore a backup with `shoal volume restore {name}{flag}` (no backup is known; check \
             with `shoal volume backups {name}`), or start with an empty volume: `shoal volume \
             reset {name}{flag}`"
        )
    } else {
        format!(
            "restore a backup with `shoal volume restore {name} --from URL{flag}`, or start with an empty volume with \
             `shoal volume reset {name}{flag}`"
        )
    };
    if is_silent {
        format!("bring node `{node}` back, or make sure that it is off and {replacement}")
    } else if answers && !volume.status.awaits_data {
        format!("make node `{node}` able to run the task, or {replacement}")
    } else if answers && volume.epoch == 1 {
        format!("repeat `shoal volume adopt` if it failed, or {replacement}")
    } else {
        replacement
    }
}
