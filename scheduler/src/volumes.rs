//! The volumes of the cluster, and the nodes to which they restrict a task.

use crate::request::TaskRequest;
use shoal_model::volume::{Claim, SlotKey, VolumePlugin, claimed};
use shoal_model::{NodeId, Volume, VolumeId};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Default)]
pub(crate) struct Volumes {
    by_name: BTreeMap<String, BTreeMap<NodeId, Volume>>,
    /// For each slot, the nodes of the volumes that it is bound to, by the name of the volume.
    bindings: BTreeMap<SlotKey, BTreeMap<String, NodeId>>,
}

/// The nodes that have the data of one of a task's volumes.
#[derive(Debug, Clone)]
pub(crate) struct Home<'a> {
    pub(crate) volume: &'a str,
    /// The task must run on one of these. Never empty.
    pub(crate) nodes: Vec<NodeId>,
    /// Whether the data belongs to the task's own slot.
    pub(crate) is_own: bool,
}

impl Volumes {
    pub(crate) fn upsert(&mut self, volume: Volume) {
        self.remove(&volume.name, volume.node_id);
        for slot in &volume.bound_slots {
            self.bindings.entry(*slot).or_default().insert(volume.name.clone(), volume.node_id);
        }
        self.by_name.entry(volume.name.clone()).or_default().insert(volume.node_id, volume);
    }

    pub(crate) fn remove(&mut self, name: &str, node_id: NodeId) {
        let Some(named) = self.by_name.get_mut(name) else { return };
        let Some(volume) = named.remove(&node_id) else { return };
        if named.is_empty() {
            self.by_name.remove(name);
        }
        for slot in &volume.bound_slots {
            if let Some(bound) = self.bindings.get_mut(slot)
                && bound.get(name) == Some(&node_id)
            {
                bound.remove(name);
                if bound.is_empty() {
                    self.bindings.remove(slot);
                }
            }
        }
    }

    /// Binds the request's slot to its volumes on a node before the store does, so that the next
    /// placement sees the binding.
    pub(crate) fn bind(
        &mut self,
        request: &TaskRequest,
        node_id: NodeId,
        plugins: &[VolumePlugin],
    ) {
        for name in mounted(request) {
            let named = self.by_name.entry(name.to_owned()).or_default();
            let volume = named.entry(node_id).or_insert_with(|| {
                Volume::for_task(VolumeId::MIN, name, node_id, &request.spec, plugins)
            });
            if volume.is_shared() {
                continue;
            }
            volume.bound_slots.insert(request.slot_key());
            self.bindings.entry(request.slot_key()).or_default().insert(name.to_owned(), node_id);
        }
    }

    /// Returns the volume with this name on the node, and whether other nodes have a volume with
    /// the same name.
    pub(crate) fn find(&self, name: &str, node_id: NodeId) -> Option<(&Volume, bool)> {
        let named = self.by_name.get(name)?;
        Some((named.get(&node_id)?, named.len() > 1))
    }

    /// Whether the request's data is on one node, and nowhere else.
    pub(crate) fn has_one_home(&self, request: &TaskRequest) -> bool {
        self.homes(request).iter().any(|home| match home.nodes[..] {
            [node_id] => self.find(home.volume, node_id).is_some_and(|(it, _)| !it.is_shared()),
            _ => false,
        })
    }

    /// The request's volumes that restrict it to some nodes.
    pub(crate) fn homes<'a>(&self, request: &'a TaskRequest) -> Vec<Home<'a>> {
        let slot = request.slot_key();
        let home = |volume: &'a str| {
            if let Some(node_id) = self.bindings.get(&slot).and_then(|bound| bound.get(volume)) {
                return Some(Home { volume, nodes: vec![*node_id], is_own: true });
            }
            let named = self.by_name.get(volume)?.values();
            // A task whose mount gives only the name of a shared volume must run on a node that
            // knows the volume. Any other node would create an empty local volume.
            let shared = named.clone().filter(|it| it.is_shared()).map(|it| it.node_id);
            let nodes: Vec<_> = shared.collect();
            if !nodes.is_empty() && !describes(request, volume) {
                return Some(Home { volume, nodes, is_own: false });
            }
            let (claim, found) = claimed(named, slot, &request.service_name)?;
            let nodes = found.iter().map(|it| it.node_id).collect();
            Some(Home { volume, nodes, is_own: claim == Claim::SameSlot })
        };
        mounted(request).filter_map(home).collect()
    }
}

/// The named volumes to which the request's slot can be bound. A task of a global service yields
/// none: it has no slot, and each node has its own volume.
fn mounted(request: &TaskRequest) -> impl Iterator<Item = &str> {
    request.spec.named_volumes().filter(|_| request.slot != 0)
}

/// Whether the task's mount says where the volume's data is, so that any node could mount it.
fn describes(request: &TaskRequest, volume: &str) -> bool {
    let mount = request.spec.mount_of(volume);
    mount.is_some_and(|mount| mount.plugin().is_some() || mount.is_shared(&[]))
}
