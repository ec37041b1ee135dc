//! Tells the daemon when its listener for the access port may have to change.

use super::ManagerHandle;
use futures_util::future::BoxFuture;
use shoal_model::store::command::ObjectKey;
use shoal_store::{Change, WatchItem};

impl ManagerHandle {
    /// Completes once the port's settings, a certificate or this node's addresses may have changed
    /// since this call.
    pub fn port_changed(&self) -> BoxFuture<'static, ()> {
        let mut changes = self.store().watch();
        let own = self.parts.node_id;
        let matters = move |change: &Change| {
            matches!(
                change.key,
                ObjectKey::Cluster | ObjectKey::Entrance | ObjectKey::Certificate(_)
            ) || change.key == ObjectKey::Node(own)
        };
        Box::pin(async move {
            loop {
                match changes.next().await {
                    Some(WatchItem::Changes(batch)) if !batch.changes.iter().any(matters) => {}
                    Some(_) => return,
                    // The manager has stopped. Never complete, because the daemon learns of that
                    // through the manager's lifecycle.
                    None => std::future::pending().await,
                }
            }
        })
    }
}
