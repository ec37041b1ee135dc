//! Keeps a volume's btrfs image large enough for the volume's configured size, and reports when
//! that fails.
//!
//! An image is created with spare space for random writes. Large batches of scattered writes can
//! waste more than that, and snapshots use space too. So an image that runs low on space grows
//! further, as long as its files are within the volume's size.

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

/// Grows an image to the size that `size_bytes` requires. If `may_exceed` is set and the image is
/// low on space, grows it by a further step. A full disk is not an error, because the image remains
/// as usable as before. This call blocks.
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
        tracing::debug!(err = chain(&err), "failed to grow a volume's disk image");
    }
    let missing_bytes = store.missing_bytes(size_bytes)?;
    Ok((missing_bytes > 0).then_some(Shortage::TooSmall { missing_bytes }))
}

/// Whether the image should grow, because its free space is below 1.5 times its reserve. This
/// threshold lies between two others: at twice the reserve, the snapshots for absent standbys are
/// deleted, and at the reserve itself, all other snapshots are.
fn is_crowded(store: &Store) -> bool {
    store.space().is_ok_and(|space| space.free_bytes < space.reserve_bytes / 2 * 3)
}
