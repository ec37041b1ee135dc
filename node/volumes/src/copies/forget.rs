//! Removes standby copies that the leader no longer wants. A copy that the leader never asked for
//! is kept as a retained volume instead: the cluster's state may have been restored from before the
//! copy was created, and the copy may be all that is left of the volume.

use super::copy_store::{self, CopyStore};
use crate::error::{Result, VolumeError};
use shoal_engine::{EngineHandle, GenerationMarker, VolumeStage};
use shoal_model::volume::Layout;
use shoal_model::volume::found::UNKNOWN_COPY_EPOCH;
use shoal_model::{Labels, OperationId, VolumeId};
use shoal_spawn::blocking;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// How long the remains of an unknown copy are kept if the copy is incomplete or its record is
/// damaged.
const REMAINS_KEPT: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// Removes or retains unwanted standby copies. To choose between the two, it remembers which copies
/// the leader has requested.
pub(crate) struct Forgetter {
    began: Instant,
    /// The copies that the leader has requested, and that are still on the disk.
    known: BTreeSet<VolumeId>,
    has_warned: bool,
}

impl Forgetter {
    pub(crate) fn new() -> Self {
        Self { began: Instant::now(), known: BTreeSet::new(), has_warned: false }
    }

    /// Records the volumes for which this node is a standby, according to a complete set of the
    /// leader's orders. Other roles don't count, because a restored cluster state may wrongly list
    /// this node as the primary.
    pub(crate) async fn follow(
        &mut self,
        engine: &EngineHandle,
        keep: BTreeSet<VolumeId>,
    ) -> Result<()> {
        let data_root = &engine.options().data_root;
        let present = copy_store::volumes(data_root);
        self.known.retain(|it| present.contains(it));
        self.known.extend(&keep);
        let mut outcome = Ok(());
        for volume_id in present.into_iter().filter(|it| !keep.contains(it)) {
            // Continue after an error, so that a copy that can't be mounted does not block the
            // cleanup of the other copies.
            outcome = outcome.and(self.forget(engine, volume_id).await);
        }
        self.has_warned = true;
        outcome
    }

    async fn forget(&mut self, engine: &EngineHandle, volume_id: VolumeId) -> Result<()> {
        if self.known.contains(&volume_id)
            || preserve(engine, volume_id).await?
            || self.began.elapsed() > REMAINS_KEPT
        {
            // The copy is marked as known, so that if the removal fails, the next attempt does not
            // retain it a second time.
            self.known.insert(volume_id);
            tracing::info!(%volume_id, "removing a standby copy that is no longer wanted");
            let data_root = engine.options().data_root.clone();
            blocking(move || CopyStore::lock(&data_root, volume_id)?.remove()).await?;
        } else if !self.has_warned {
            let path = copy_store::path(&engine.options().data_root, volume_id);
            tracing::warn!(path = %path.display(), "this standby copy is incomplete and unknown to the cluster; keeping it for a week");
        }
        Ok(())
    }
}

/// Retains a complete copy as a local volume. Returns whether the copy can be removed without
/// losing data.
async fn preserve(engine: &EngineHandle, volume_id: VolumeId) -> Result<bool> {
    let data_root = engine.options().data_root.clone();
    let (found, _locked) = blocking(move || {
        let copy_store = CopyStore::lock(&data_root, volume_id)?;
        Ok::<_, VolumeError>((copy_store.open()?, copy_store))
    })
    .await?;
    let Some((store, record)) = found else { return Ok(false) };
    let is_later = |(id, epoch): (VolumeId, u64)| id == volume_id && Some(epoch) > record.epoch;
    let local = engine.volume_found().await?;
    if store.is_shared() && local.iter().filter_map(|found| found.marker).any(is_later) {
        // A failover has already turned this copy into a local volume, so its data is safe.
        return Ok(true);
    }
    let operation = OperationId::from_bits(volume_id.bits());
    let stage = VolumeStage {
        operation,
        name: record.volume_name.unwrap_or_else(|| volume_id.to_string()),
        marker: GenerationMarker { volume_id, epoch: UNKNOWN_COPY_EPOCH },
        layout: Layout::Btrfs,
        size_bytes: None,
        labels: Labels::new(),
        options: Labels::new(),
        copy: Some((store, record.snapshots)),
    };
    engine.volume_stage(stage).await?;
    engine.volume_seal(operation).await?;
    let aside = engine.volume_set_staged_aside(operation).await?;
    tracing::warn!(
        %volume_id,
        aside,
        "the cluster has no record of this standby copy; kept its data as a separate volume"
    );
    Ok(true)
}
