//! The engine's interface for cluster networks: the node joining or leaving.

use crate::container::supervisor::All;
use crate::error::{Result, chain};
use crate::handle::EngineHandle;
use crate::network::overlay::Joined;
use crate::network::{Attacher, Lease, Wiring};
use futures_util::future::BoxFuture;
use shoal_overlay_net::{OverlayAttach, OverlayHandle};
use std::sync::Arc;

/// The networks of the cluster.
impl EngineHandle {
    /// Connects the engine to the node's overlay. Running containers are registered with the
    /// overlay first, and only then may containers be attached.
    ///
    /// # Errors
    /// When the engine stops.
    pub fn join_overlay(
        &self,
        overlay: OverlayHandle,
        attacher: Arc<dyn Attacher>,
    ) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let env = &self.engine.env;
            let running = self.attached().await?;
            if let Err(err) = overlay.reconcile(&running).await {
                // A failure is only logged. Leftover network state is harmless, and the containers'
                // owners report anything that is missing.
                tracing::error!(
                    err = chain(&err),
                    "failed to reconcile the networks of running containers"
                );
            }
            env.overlay.install(Joined { handle: overlay, attacher: Arc::clone(&attacher) }).await;
            let returns = Arc::clone(&env.overlay.returns).run(attacher);
            env.overlay.give_back_in(shoal_spawn::spawn_on(&env.runtime, returns));
            Ok(())
        })
    }

    /// Records that the node is in a cluster but can't use the cluster's networks. Containers that
    /// need one are refused with `reason`.
    pub fn refuse_overlay(&self, reason: String) {
        self.engine.env.overlay.refuse(reason);
    }

    /// Disconnects the overlay after the node has left its cluster. Containers keep running without
    /// the cluster's networks.
    ///
    /// # Errors
    /// Fails if the record of addresses to release can't be written.
    pub fn leave_overlay(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let overlay = &self.engine.env.overlay;
            overlay.remove();
            overlay.stop_giving_back();
            overlay.returns.clear().await
        })
    }

    /// The overlay, while the node has one.
    pub fn overlay(&self) -> Option<OverlayHandle> {
        self.engine.env.overlay.now().map(|joined| joined.handle)
    }

    /// Running containers that are in networks of the cluster.
    async fn attached(&self) -> Result<Vec<OverlayAttach>> {
        let env = &self.engine.env;
        let entries = self.engine.supervisor.send(All).await?;
        Ok(entries
            .iter()
            .filter_map(|entry| {
                let info = entry.info();
                let lease = Lease {
                    endpoints: info.network.endpoints.clone(),
                    netns: info.network.sandbox.clone(),
                    ..Lease::default()
                };
                Wiring {
                    networks: &env.networks,
                    overlay: &env.overlay,
                    id: info.id,
                    name: &info.name,
                    config: &info.config,
                }
                .overlay_spec(&lease)
            })
            .collect())
    }
}
