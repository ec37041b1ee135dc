//! Removes staged data and standby copies that the orders don't need. It does nothing until the
//! first orders have arrived.

use crate::copies::Forgetter;
use crate::error::Result;
use crate::feed::Orders;
use crate::jobs::Retries;
use crate::orders::{must_set_copy_aside, needs_staged};
use shoal_engine::EngineHandle;
use shoal_model::NodeId;
use tokio::sync::watch;

pub(crate) struct Tidy {
    engine: EngineHandle,
    own: NodeId,
    orders: watch::Receiver<Orders>,
    /// The `Forgetter`, paired with the number of the leader stream whose orders it has seen.
    forgetter: (u64, Forgetter),
}

impl Tidy {
    pub(crate) fn new(engine: EngineHandle, own: NodeId, orders: watch::Receiver<Orders>) -> Self {
        Self { engine, own, orders, forgetter: (0, Forgetter::new()) }
    }

    pub(crate) async fn run(mut self) {
        while self.orders.changed().await.is_ok() {
            let mut retries = Retries::default();
            while let Err(err) = self.staged().await.and(self.copies().await) {
                retries.after("", &err).await;
            }
        }
    }

    fn newest(&self) -> Orders {
        self.orders.borrow().clone()
    }

    async fn staged(&self) -> Result<()> {
        for staged in self.engine.volume_staged().await? {
            // The orders are read after the data is listed, so they are at least as new as any
            // order for which the listed data was staged.
            let Some(orders) = self.newest() else { break };
            let sealed = staged.marker.filter(|_| staged.is_sealed);
            let mut volumes = orders.volumes.iter().map(|order| &order.volume);
            if !volumes.any(|volume| needs_staged(volume, self.own, staged.operation, sealed)) {
                self.engine.volume_unstage(staged.operation).await?;
            }
        }
        Ok(())
    }

    async fn copies(&mut self) -> Result<()> {
        let Some(orders) = self.newest() else { return Ok(()) };
        if self.forgetter.0 != orders.stream {
            // The forgetter starts over with each new stream, whose leader may belong to a cluster
            // that was restored from an older backup.
            self.forgetter = (orders.stream, Forgetter::new());
        }
        let volumes = orders.volumes.iter().map(|order| &order.volume);
        let copied = volumes.filter(|volume| {
            volume.status.copies.iter().any(|copy| copy.node_id == self.own)
                || must_set_copy_aside(volume, self.own)
                || volume
                    .status
                    .operation
                    .as_ref()
                    .is_some_and(|operation| operation.target == self.own)
        });
        let keep = copied.map(|it| it.id).collect();
        self.forgetter.1.follow(&self.engine, keep).await
    }
}
