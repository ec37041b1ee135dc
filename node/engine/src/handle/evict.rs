//! Holds up and ends containers that fill the disk. No volume is touched.

use crate::container::lifecycle::{Evict, ExplainStop, GetShim};
use crate::error::Result;
use crate::handle::EngineHandle;
use futures_util::future::BoxFuture;
use shoal_model::ContainerId;
use shoal_runtime::Frozen;
use std::time::Duration;

impl EngineHandle {
    /// Freezes a container until the result is dropped, and for `limit` at most. It still counts as
    /// running. `None`: it does not run, or is frozen already.
    pub fn hold_up(&self, id: ContainerId, limit: Duration) -> BoxFuture<'_, Option<Frozen>> {
        Box::pin(async move {
            let entry = self.entry(&id.to_string()).await.ok()?;
            let shim = entry.ask(GetShim("cannot freeze")).await.ok()?;
            shim.freeze(limit).await.ok()
        })
    }

    /// Stops a container with its own signal and grace period, and with `reason` as its error.
    ///
    /// # Errors
    /// It does not run, or does not end.
    pub fn stop_because(&self, id: ContainerId, reason: &'static str) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let name = id.to_string();
            self.entry(&name).await?.ask(ExplainStop(reason)).await?;
            self.stop(&name, None, None).await
        })
    }

    /// Kills a container if it runs, with `reason` as its error, and empties its writable layer.
    ///
    /// # Errors
    /// It does not end, or its files can't be removed.
    pub fn evict(&self, id: ContainerId, reason: &'static str) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { self.entry(&id.to_string()).await?.ask(Evict(reason)).await })
    }
}
