//! Verifies that a blob contains the tar that an image configuration declares.
//!
//! Having both the blob and a snapshot of the tar on this node proves nothing, because they may
//! have come from different senders. Every pair of blob and diff id in the image list has been
//! verified.

use crate::content::Content;
use crate::image::Layer;
use crate::index::Index;
use parking_lot::Mutex;
use shoal_model::image::digest::Digest;
use shoal_model::image::hash::Hasher;
use shoal_tree::compression::{Compression, magic};
use shoal_tree::disk::READ_BYTES;
use std::collections::VecDeque;
use std::io::{self, BufReader, Cursor, Read as _};

const RECENT_PAIRS_MAX: usize = 1024;

/// Recently verified pairs of blob and diff id. Concurrent pulls share them before any of their
/// images is in the image list.
#[derive(Debug, Default)]
pub(crate) struct Verified(Mutex<VecDeque<(Digest, Digest)>>);

impl Verified {
    pub(crate) fn note(&self, layer: &Layer) {
        let mut recent = self.0.lock();
        recent.push_front((layer.blob.clone(), layer.diff_id.clone()));
        recent.truncate(RECENT_PAIRS_MAX);
    }

    pub(crate) fn knows(&self, index: &Index, layer: &Layer) -> bool {
        let mut listed = index.images.values().flat_map(|record| &record.layers);
        if listed.any(|own| own.blob == layer.blob && own.diff_id == layer.diff_id) {
            return true;
        }
        let recent = self.0.lock();
        recent.iter().any(|(blob, diff_id)| *blob == layer.blob && *diff_id == layer.diff_id)
    }

    /// Checks a blob against its diff id, unless the pair is already verified. Reads at most
    /// `bytes_max` of the tar. Blocks.
    pub(crate) fn check(
        &self,
        content: &Content,
        index: &Index,
        layer: &Layer,
        bytes_max: u64,
    ) -> bool {
        if self.knows(index, layer) {
            return true;
        }
        let is_true =
            diff_id(content, layer, bytes_max).is_some_and(|digest| digest == layer.diff_id);
        if is_true {
            self.note(layer);
        } else {
            tracing::warn!(
                blob = %layer.blob,
                diff_id = %layer.diff_id,
                "a blob does not match the layer digest in its image's configuration"
            );
        }
        is_true
    }
}

/// Computes the layer's diff id by hashing its decompressed blob. Returns `None` if the blob can't
/// be read to its end.
fn diff_id(content: &Content, layer: &Layer, bytes_max: u64) -> Option<Digest> {
    let mut blob = BufReader::with_capacity(READ_BYTES, content.open_blob(&layer.blob).ok()?);
    let magic = magic(&mut blob).ok()?;
    let compression = Compression::of(&magic).ok()?;
    let tar = compression.decoder(Cursor::new(magic).chain(blob)).ok()?;
    let mut hasher = Hasher::new(layer.diff_id.algorithm());
    let bytes = io::copy(&mut tar.take(bytes_max.saturating_add(1)), &mut hasher).ok()?;
    (bytes <= bytes_max).then(|| hasher.finish())
}
