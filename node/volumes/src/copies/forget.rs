//! Removes the copies that a leader's orders no longer want.

use super::copy_store::{self, CopyStore};
use crate::error::Result;
use shoal_engine::EngineHandle;
use shoal_model::VolumeId;
use shoal_spawn::blocking;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// A copy that no order has ever asked for stays this long. The cluster may have been restored from
/// a state that is older than the copy, which is then perhaps all that is left of the volume.
const UNKNOWN_KEPT: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// What the orders have said since this daemon got its first ones.
pub(crate) struct Forgetter {
    began: Instant,
    /// The copies that the orders have asked for, and that are still on the disk.
    known: BTreeSet<VolumeId>,
    has_warned: bool,
}

impl Forgetter {
    pub(crate) fn new() -> Self {
        Self { began: Instant::now(), known: BTreeSet::new(), has_warned: false }
    }

    /// Takes in the volumes whose copy this node is to keep, by complete orders. Naming a volume in
    /// another role proves nothing: a restored state may take this node for the holder.
    pub(crate) async fn follow(
        &mut self,
        engine: &EngineHandle,
        keep: BTreeSet<VolumeId>,
    ) -> Result<()> {
        let data_root = &engine.options().data_root;
        let present = copy_store::volumes(data_root);
        self.known.retain(|it| present.contains(it));
        self.known.extend(&keep);
        let should_warn = !std::mem::replace(&mut self.has_warned, true);
        for volume_id in present.into_iter().filter(|it| !keep.contains(it)) {
            if self.known.contains(&volume_id) || self.began.elapsed() > UNKNOWN_KEPT {
                tracing::info!(%volume_id, "removing a standby copy that is no longer wanted");
                let data_root = data_root.clone();
                blocking(move || CopyStore::lock(&data_root, volume_id)?.remove()).await?;
            } else if should_warn {
                let path = copy_store::path(data_root, volume_id);
                tracing::warn!(path = %path.display(), "the cluster does not know this standby copy; it stays for a week");
            }
        }
        Ok(())
    }
}
