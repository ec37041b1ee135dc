//! The cluster's conditions, as this manager knows them. No other manager is queried, so this also
//! works without a leader.

use super::ManagerHandle;
use crate::lost_quorum;
use futures_util::future::BoxFuture;
use shoal_model::NodeId;
use shoal_model::monitoring::condition::Condition;
use shoal_model::store::command::ObjectKey;
use shoal_store::WatchItem;

impl ManagerHandle {
    /// The node that leads, if this manager has had a recent message from it.
    pub fn leader(&self) -> Option<NodeId> {
        lost_quorum::leader(&self.parts.context, self.parts.node_id)
    }

    /// Returns the `quorum_lost` condition, if this manager has detected it. All other conditions
    /// are in the store.
    pub fn lost_quorum(&self) -> Option<Condition> {
        self.parts.context.lost_quorum.borrow().clone()
    }

    /// Ends once a condition or the leader has changed after this call, or the manager has stopped.
    pub fn conditions_changed(&self) -> BoxFuture<'static, ()> {
        let context = &self.parts.context;
        let mut changes = context.store.watch();
        let mut lost = context.lost_quorum.subscribe();
        let mut leadership = context.consensus.leadership();
        let cancel = context.cancel.clone();
        leadership.mark_unchanged();
        Box::pin(async move {
            let stored = async {
                while let Some(WatchItem::Changes(batch)) = changes.next().await {
                    if batch
                        .changes
                        .iter()
                        .any(|change| matches!(change.key, ObjectKey::Condition(..)))
                    {
                        return;
                    }
                }
            };
            tokio::select! {
                () = stored => {}
                _ = lost.changed() => {}
                _ = leadership.changed() => {}
                () = cancel.cancelled() => {}
            }
        })
    }
}
