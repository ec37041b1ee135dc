//! Rebuilds a damaged list of images, from the list before the last change and from the blobs in
//! the store.
//!
//! A blob is accepted only if it matches its digest, so every image that is found is intact. Blobs
//! contain no image names. The names in the older list are therefore restored, and newer ones are
//! lost.

use crate::content::{Content, ContentError, sync_dir};
use crate::index::{INDEX_FILE, ImageRecord, Index};
use crate::manifest::{Document, ParsedConfig, layers_of};
use crate::verify::Verified;
use shoal_model::image::digest::DOCUMENT_BYTES_MAX;
use shoal_model::image::digest::{Algorithm, Digest};
use shoal_tree::LAYER_BYTES_MAX;
use std::fs;
use std::path::{Path, PathBuf};

/// The file name prefix of damaged image lists.
const DAMAGED_PREFIX: &str = "index.json.damaged-";

/// Returns the damaged image lists that were renamed and have not been removed yet.
pub(crate) fn damaged_lists(root: &Path) -> Result<Vec<PathBuf>, ContentError> {
    let failed = |err| ContentError::io("read", root, err);
    let mut found = Vec::new();
    for entry in fs::read_dir(root).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        if entry.file_name().to_string_lossy().starts_with(DAMAGED_PREFIX) {
            found.push(entry.path());
        }
    }
    found.sort();
    Ok(found)
}

/// Whether the store has images but no image list. Treating a missing list as empty would delete
/// the layers of running containers.
pub(crate) fn is_list_lost(content: &Content) -> Result<bool, ContentError> {
    if content.root().join(INDEX_FILE).exists() {
        return Ok(false);
    }
    Ok(documents(content)?.into_iter().any(|manifest| image(content, manifest).is_some()))
}

/// Renames the damaged list and builds a new one, which is on disk when this returns.
pub(crate) fn rebuild(content: &Content, reason: &str) -> Result<Index, ContentError> {
    let path = content.root().join(INDEX_FILE);
    let aside = put_aside(content, &path)?;
    let mut index = Index::before(content);
    index.images.retain(|id, record| is_whole(content, id, record));
    let known = index.images.clone();
    index.names.retain(|_, id| known.contains_key(id));
    index.digests.retain(|_, id| known.contains_key(id));
    let named = index.names.len();
    let verified = Verified::default();
    for manifest in documents(content)? {
        // The layers are verified here, because the manifests of other platforms and of refused
        // images were never compared with their blobs.
        if let Some((id, record)) = image(content, manifest)
            && !index.images.contains_key(&id)
            && record
                .layers
                .iter()
                .all(|layer| verified.check(content, &index, layer, LAYER_BYTES_MAX))
        {
            index.images.insert(id, record);
        }
    }
    index.write(content)?;
    tracing::error!(
        damaged = %aside.display(),
        reason,
        images = index.images.len(),
        names = named,
        "the list of images was damaged: it was renamed, and a new one was built from the stored \
         content"
    );
    Ok(index)
}

fn put_aside(content: &Content, path: &Path) -> Result<PathBuf, ContentError> {
    let now = shoal_model::Timestamp::from(std::time::SystemTime::now()).0;
    let aside = content.root().join(format!("{DAMAGED_PREFIX}{now}"));
    // If the list is missing, an empty file is saved as the damaged list, so that `info` warns of
    // this case too.
    let moved = if path.exists() { fs::rename(path, &aside) } else { fs::write(&aside, []) };
    moved.map_err(|err| ContentError::io("rename", path, err))?;
    sync_dir(content.root())?;
    Ok(aside)
}

/// Whether everything that the image needs is present, so that its layers can be unpacked again.
fn is_whole(content: &Content, id: &Digest, record: &ImageRecord) -> bool {
    content.read_document(id).is_ok()
        && content.read_document(&record.manifest).is_ok()
        && record.layers.iter().all(|layer| content.has_blob(&layer.blob))
}

/// The digests of all blobs that are small enough for a manifest.
fn documents(content: &Content) -> Result<Vec<Digest>, ContentError> {
    let mut found = Vec::new();
    for algorithm in [Algorithm::Sha256, Algorithm::Sha512] {
        let dir = content.blobs_dir(algorithm);
        let failed = |err| ContentError::io("read", &dir, err);
        for entry in fs::read_dir(&dir).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let bytes = entry.metadata().map_err(failed)?.len();
            let name = entry.file_name();
            let digest = format!("{}:{}", algorithm.name(), name.to_string_lossy());
            // A file whose name is not a digest is skipped, because the store did not create it.
            if bytes <= DOCUMENT_BYTES_MAX
                && let Ok(digest) = digest.parse()
            {
                found.push(digest);
            }
        }
    }
    found.sort();
    Ok(found)
}

/// Returns the image that this blob describes, if the blob is a manifest and the image is complete.
fn image(content: &Content, manifest: Digest) -> Option<(Digest, ImageRecord)> {
    let bytes = content.read_document(&manifest).ok()?;
    let Ok(Document::Manifest(parsed)) = Document::parse(&bytes) else {
        return None;
    };
    let id = parsed.config.digest.clone();
    let config = ParsedConfig::parse(&content.read_document(&id).ok()?).ok()?;
    let mut layers = layers_of(&parsed, &config).ok()?;
    for layer in &mut layers {
        let snapshot = content.snapshot(&layer.chain_id).ok()?;
        layer.unpacked_bytes = snapshot.map_or(0, |info| info.bytes);
    }
    let record = ImageRecord { manifest, layers };
    is_whole(content, &id, &record).then_some((id, record))
}
