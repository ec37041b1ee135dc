//! The volumes whose primary is this node, for work that involves several of them at once.

use crate::context::Context;
use shoal_model::VolumeId;
use std::collections::BTreeMap;
use tokio::sync::watch;

/// The volumes that have snapshots and whose primary is this node. Clones share the same map.
#[derive(Clone, Default)]
pub(crate) struct Holdings(watch::Sender<BTreeMap<VolumeId, Context>>);

/// A guard that keeps a volume in the [`Holdings`] until the guard is dropped.
pub(crate) struct Holding {
    holdings: Holdings,
    context: Context,
}

impl Holdings {
    pub(crate) fn add(&self, context: &Context) -> Holding {
        self.0.send_modify(|all| drop(all.insert(context.marker.volume_id, context.clone())));
        Holding { holdings: self.clone(), context: context.clone() }
    }

    /// Wakes all watchers, because the orders of the volumes may have changed.
    pub(crate) fn touch(&self) {
        self.0.send_modify(|_| {});
    }

    pub(crate) fn watch(&self) -> watch::Receiver<BTreeMap<VolumeId, Context>> {
        self.0.subscribe()
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        let id = self.context.marker.volume_id;
        self.holdings.0.send_if_modified(|all| {
            // The entry is removed only if it is still this worker's, because the volume's next
            // worker may have begun before this one has ended.
            let is_own =
                all.get(&id).is_some_and(|held| held.order.same_channel(&self.context.order));
            is_own && all.remove(&id).is_some()
        });
    }
}
