//! Keeps each node's list of stray data in sync with what the node has found on its disk, and with
//! the volume records.

use shoal_model::cluster::level;
use shoal_model::store::command::StoreAction;
use shoal_model::volume::found::FoundData;
use shoal_model::{NodeId, Volume};
use shoal_rules::data::volumes::markers::take_report;
use shoal_store::{Change, Entity, State};
use std::collections::{BTreeMap, BTreeSet};

/// What each node has last reported finding on its disk, since this manager became the leader.
#[derive(Debug, Default)]
pub(super) struct Disks {
    found: BTreeMap<NodeId, Vec<FoundData>>,
    dirty: BTreeSet<NodeId>,
}

impl Disks {
    pub(super) fn hear(&mut self, node_id: NodeId, found: Vec<FoundData>) {
        self.found.insert(node_id, found);
        self.dirty.insert(node_id);
    }

    pub(super) fn reset(&mut self, state: &State) {
        self.found.retain(|id, _| state.node(*id).is_some());
        self.dirty.extend(self.found.keys());
    }

    /// Records the nodes whose data a changed volume record refers to, before or after the change.
    pub(super) fn note(&mut self, change: &Change) {
        let places = |version: &Option<Entity>| -> Vec<(NodeId, u64)> {
            let Some(Volume { node_id, epoch, status, .. }) =
                version.as_ref().and_then(Entity::as_volume).map(|it| &**it)
            else {
                return Vec::new();
            };
            let former = status.former.iter().map(|former| (former.node_id, former.epoch));
            former.chain([(*node_id, *epoch)]).collect()
        };
        let before = places(&change.before);
        let after = places(&change.after);
        if before != after {
            self.dirty.extend(before.into_iter().chain(after).map(|(node_id, _)| node_id));
        }
    }

    pub(super) fn plan(&mut self, state: &State) -> Vec<StoreAction> {
        if state.feature_level() < level::V0_2 {
            return Vec::new();
        }
        let mut created = BTreeSet::new();
        let nodes = std::mem::take(&mut self.dirty).into_iter().filter_map(|id| state.node(id));
        let reported = nodes.filter_map(|node| Some((node, self.found.get(&node.id)?)));
        reported.flat_map(|(node, found)| take_report(state, node, found, &mut created)).collect()
    }
}
