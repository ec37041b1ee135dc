//! Persists the leader's last list of the images and volumes that services need on this node, for
//! use when no leader is reachable.

use crate::disk::{AgentDisk, DiskError, FileDisk};
use shoal_model::codec;
use shoal_model::messages::images::{ImageDirectives, Needs};
use shoal_model::primitives::error::chain;
use shoal_model::rpc::{ErrorCode, RpcError};
use std::path::Path;
use tokio::sync::watch;

/// The file `needs` in the agent's directory.
pub(super) struct NeedsFile(FileDisk);

impl NeedsFile {
    pub(super) fn new(agent_directory: &Path) -> Self {
        Self(FileDisk::durable(agent_directory, "needs"))
    }

    /// Loads the saved needs, which are empty if no leader has ever sent any. A file that can't be
    /// read is an error, because the caller would otherwise remove the images and volumes that it
    /// lists.
    pub(super) async fn load(&self) -> Result<Needs, RpcError> {
        let unknown = |reason: String| {
            let text = format!(
                "no manager is responding, and this node's record of the images that services \
                 need is unusable ({reason}): try again when the managers are back"
            );
            RpcError::new(ErrorCode::Unavailable, text)
        };
        match self.0.load().await.map_err(|err| unknown(chain(&err)))? {
            Some(bytes) => codec::decode(&bytes).map_err(|err| unknown(chain(&err))),
            None => Ok(Needs::default()),
        }
    }

    /// Saves the needs whenever the leader's directives change them. A failed write is retried when
    /// the next directives arrive.
    pub(super) async fn follow(&self, mut orders: watch::Receiver<ImageDirectives>) {
        let mut saved = None;
        let mut is_failing = false;
        while orders.changed().await.is_ok() {
            let needs = orders.borrow_and_update().needs.clone();
            let Some(needs) = needs.filter(|it| saved.as_ref() != Some(it)) else { continue };
            match self.save(&needs).await {
                Ok(()) => (saved, is_failing) = (Some(needs), false),
                Err(_) if is_failing => {}
                Err(err) => {
                    tracing::warn!(err = %chain(&err), "failed to record which images the services \
                         need");
                    is_failing = true;
                }
            }
        }
    }

    async fn save(&self, needs: &Needs) -> Result<(), DiskError> {
        self.0.save(codec::encode(needs).map_err(DiskError::Record)?).await
    }
}
