//! The engine's connection to netd. Keeps netd in sync with what local containers need, even after
//! either process was killed.

use super::client::{Netd, NetdError, NetdOptions};
use super::protocol::{LocalNeeds, NetdRequest};
use parking_lot::{Mutex, MutexGuard};
use shoal_model::ContainerId;
use shoal_model::primitives::error::chain;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tokio::sync::{RwLock, watch};

/// Sends netd the configuration for the containers in local networks. netd is started when the
/// first container needs it.
pub struct LocalFeed {
    options: NetdOptions,
    wanted: Mutex<BTreeMap<ContainerId, LocalNeeds>>,
    /// Single changes take this lock shared. A full resend takes it exclusively, so that it never
    /// undoes a change.
    netd: RwLock<Option<Netd>>,
}

impl LocalFeed {
    /// Creates the feed, without starting netd yet.
    pub fn new(options: NetdOptions) -> Arc<Self> {
        Arc::new(Self { options, wanted: Mutex::default(), netd: RwLock::default() })
    }

    /// Registers the running containers. Called once after the daemon starts.
    ///
    /// # Errors
    /// When netd does not start.
    pub async fn restore(
        self: &Arc<Self>,
        mut running: BTreeMap<ContainerId, LocalNeeds>,
    ) -> Result<(), NetdError> {
        running.retain(|_, needs| *needs != LocalNeeds::default());
        if running.is_empty() && !self.marker().exists() {
            return Ok(());
        }
        *self.wanted() = running;
        self.connect().await
    }

    /// Updates the services that netd provides to one container. Calls for the same container must
    /// not overlap.
    ///
    /// # Errors
    /// When netd refuses or does not start. The next netd still receives the change.
    pub async fn set(
        self: &Arc<Self>,
        id: ContainerId,
        needs: LocalNeeds,
    ) -> Result<(), NetdError> {
        if needs != LocalNeeds::default() {
            self.wanted().insert(id, needs.clone());
        } else if self.wanted().remove(&id).is_none() {
            return Ok(());
        }
        if self.netd.read().await.is_none() {
            self.connect().await?;
        }
        let netd = self.netd.read().await;
        let netd = netd.as_ref().ok_or(NetdError::Stopped)?;
        match netd.execute(NetdRequest::Local(id, needs.clone())).await {
            Err(NetdError::Lost) => netd.execute(NetdRequest::Local(id, needs)).await,
            told => told,
        }
    }

    /// Closes the connection. netd exits automatically if nothing needs it.
    pub async fn close(&self) {
        *self.netd.write().await = None;
        if self.wanted().is_empty()
            && let Err(err) = std::fs::remove_file(self.marker())
        {
            tracing::trace!(%err, "netd was never used");
        }
    }

    /// The path of a file that exists while a netd may hold state for the engine.
    fn marker(&self) -> std::path::PathBuf {
        self.options.run_root.join("netd.local")
    }

    async fn connect(self: &Arc<Self>) -> Result<(), NetdError> {
        let mut slot = self.netd.write().await;
        if slot.is_some() {
            return Ok(());
        }
        std::fs::write(self.marker(), [])
            .map_err(|err| NetdError::Spawn { exe: self.options.exe.clone(), err })?;
        let netd = match Netd::start(self.options.clone()).await {
            // The netd that we reached was idle and just exiting, so start another.
            Err(NetdError::Lost | NetdError::Talk { .. } | NetdError::NotReady { .. }) => {
                Netd::start(self.options.clone()).await?
            }
            started => started?,
        };
        shoal_spawn::spawn(follow(Arc::downgrade(self), netd.generation()));
        self.send_all(slot.insert(netd)).await;
        Ok(())
    }

    async fn send_all(&self, netd: &Netd) {
        let wanted = self.wanted().clone();
        let mut requests = vec![NetdRequest::LocalOnly(wanted.keys().copied().collect())];
        requests.extend(wanted.into_iter().map(|(id, needs)| NetdRequest::Local(id, needs)));
        for request in requests {
            let Err(err) = netd.execute(request).await else { continue };
            tracing::warn!(
                err = chain(&err),
                "failed to set up a container's DNS resolver or its IPv6 ports"
            );
            if !matches!(err, NetdError::Refused(_)) {
                return;
            }
        }
    }

    fn wanted(&self) -> MutexGuard<'_, BTreeMap<ContainerId, LocalNeeds>> {
        self.wanted.lock()
    }
}

/// Sends the full state to each new netd. Returns when the connection is closed.
async fn follow(feed: Weak<LocalFeed>, mut generation: watch::Receiver<u64>) {
    while generation.changed().await.is_ok() {
        let Some(feed) = feed.upgrade() else { return };
        if let Some(netd) = &*feed.netd.write().await {
            feed.send_all(netd).await;
        }
    }
}
