//! Keeps a volume's btrfs image large enough for its size, and reports where that fails.
//!
//! An image is created with spare space for random writes. Writes in large scattered batches can
//! waste more, and snapshots add to that, so an image that runs short grows further while its files
//! are within the size.

use crate::context::Context;
use crate::error::{Result, VolumeError};
use futures_util::FutureExt as _;
use shoal_engine::LocalVolume;
use shoal_engine::btrfs::Store;
use shoal_model::primitives::error::chain;
use shoal_model::volume::status::Shortage;
use shoal_spawn::blocking;
use std::time::Duration;
use tokio::time::Instant;

/// How often a primary node checks the free space of an image.
const CHECK_PERIOD: Duration = Duration::from_millis(500);

/// Limits how often the files of an image that is short of space are measured: that takes at most
/// `1 / MEASURE_REST_FACTOR` of the time.
const MEASURE_REST_FACTOR: u32 = 20;

/// Keeps the volume's btrfs image large enough on its primary node. Returns at once for a volume
/// without an image.
pub(crate) async fn tend(context: &Context, local: &LocalVolume) {
    let open = || {
        let home = local.home.clone();
        blocking(move || Ok::<_, VolumeError>(Store::open(&home)?)).boxed()
    };
    let store = context.insist(open).await;
    if !store.is_image() {
        return;
    }
    let mut files_bytes = 0;
    let mut measure_at = Instant::now();
    loop {
        let size_bytes = context.order.borrow().volume.policy.image_size_bytes();
        if size_bytes.is_some() && measure_at <= Instant::now() && is_crowded(&store) {
            let began = Instant::now();
            files_bytes = shoal_engine::tree_bytes(local.data.clone()).await.unwrap_or(files_bytes);
            measure_at = Instant::now() + began.elapsed() * MEASURE_REST_FACTOR;
        }
        let is_within_size = size_bytes.is_some_and(|size| files_bytes <= size);
        let store = store.clone();
        let checked = blocking(move || -> Result<_> {
            let too_small = enlarge(&store, size_bytes, is_within_size)?;
            let space = store.space()?;
            Ok(too_small
                .or((space.free_bytes < space.reserve_bytes).then_some(Shortage::NearlyFull)))
        });
        if let Ok(shortage) = checked.await {
            context.report(|report| report.shortage = shortage);
        }
        shoal_spawn::beat::pause(CHECK_PERIOD).await;
    }
}

/// Grows an image to what `size_bytes` needs, and by a further step if it is short of space and
/// `may_exceed` that. A full disk is not an error, because the image is as usable as before.
/// Blocks.
///
/// # Errors
/// The image is gone.
pub(crate) fn enlarge(
    store: &Store,
    size_bytes: Option<u64>,
    may_exceed: bool,
) -> Result<Option<Shortage>> {
    let Some(size_bytes) = size_bytes.filter(|_| store.is_image()) else { return Ok(None) };
    let mut grown = store.grow(size_bytes);
    if may_exceed && is_crowded(store) {
        grown = store.grow_further(size_bytes);
    }
    if let Err(err) = grown {
        tracing::debug!(err = chain(&err), "an image can't grow");
    }
    let missing_bytes = store.missing_bytes(size_bytes)?;
    Ok((missing_bytes > 0).then_some(Shortage::TooSmall { missing_bytes }))
}

/// Whether the image should grow, because less than one and a half times its reserve is free. That
/// lies between twice the reserve, where the snapshots of absent standbys are given up, and the
/// reserve, where all others are.
fn is_crowded(store: &Store) -> bool {
    store.space().is_ok_and(|space| space.free_bytes < space.reserve_bytes / 2 * 3)
}
