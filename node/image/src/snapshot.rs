//! Unpacked layers: `snapshots/<chain id>/fs` beside `layer.json`, and short links for mount
//! options.
//!
//! A snapshot directory is complete if it exists: it got its name by one rename, after everything
//! in it was synced.

use crate::content::{Content, ContentError, sync_dir};
use crate::image::Layer;
use crate::layer::{SnapshotInfo, StagedLayer};
use serde::{Deserialize, Serialize};
use shoal_atomic_file::{Durability, state};
use shoal_model::image::digest::Digest;
use shoal_model::image::hash::sha256;
use shoal_tree::whiteouts::plain_directory;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

const INFO_VERSION: u32 = 1;
/// The number of digits in a link name. More are used if two chain ids have the same prefix.
const LINK_DIGITS: usize = 10;

#[derive(Serialize, Deserialize)]
struct InfoFile {
    version: u32,
    #[serde(flatten)]
    info: SnapshotInfo,
}

/// Returns the chain ids of a sequence of layers, lowest first.
pub(crate) fn chain_ids(diff_ids: &[Digest]) -> Vec<Digest> {
    let mut chain: Vec<Digest> = Vec::with_capacity(diff_ids.len());
    for diff_id in diff_ids {
        let next = match chain.last() {
            None => diff_id.clone(),
            Some(below) => sha256(format!("{below} {diff_id}")),
        };
        chain.push(next);
    }
    chain
}

/// Recomputes each layer's chain id from its position in `layers`.
pub(crate) fn rechain(layers: &mut [Layer]) {
    let diff_ids: Vec<_> = layers.iter().map(|layer| layer.diff_id.clone()).collect();
    for (layer, chain_id) in layers.iter_mut().zip(chain_ids(&diff_ids)) {
        layer.chain_id = chain_id;
    }
}

impl Content {
    pub(crate) fn snapshot_dir(&self, chain: &Digest) -> PathBuf {
        self.snapshots_dir().join(chain.hex())
    }

    /// The metadata of a snapshot; `None` if it does not exist.
    pub(crate) fn snapshot(&self, chain: &Digest) -> Result<Option<SnapshotInfo>, ContentError> {
        let path = self.snapshot_dir(chain).join("layer.json");
        let read = match state::parse(&path, |text| serde_json::from_slice::<InfoFile>(text)) {
            Ok(parsed) => parsed.ok(),
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(err) if state::is_damage(&err) => None,
            Err(err) => return Err(ContentError::io("read", path, err)),
        };
        match read {
            Some(file) if file.version == INFO_VERSION => Ok(Some(file.info)),
            // The snapshot will be unpacked again from its blob.
            Some(_) | None => {
                tracing::warn!(path = %path.display(), "damaged snapshot record; unpacking the layer again");
                Ok(None)
            }
        }
    }

    /// Makes a staged layer visible: its blob, then its snapshot. `below` are the chain ids under
    /// it, lowest first.
    pub(crate) fn commit_layer(
        &self,
        staged: StagedLayer,
        chain: &Digest,
        below: &[Digest],
    ) -> Result<(), ContentError> {
        self.inherit_metadata(&staged, below)?;
        let tree = staged.dir.0.join("fs");
        let lower: Vec<_> =
            below.iter().rev().map(|chain| self.snapshot_dir(chain).join("fs")).collect();
        for (path, target) in &staged.unpacked.lower_links {
            shoal_tree::whiteouts::link_to_lower(&tree, &lower, path, target)
                .map_err(|err| ContentError::io("add a hard link to", &tree, err))?;
        }
        if staged.unpacked.has_whiteouts {
            shoal_tree::whiteouts::remove_unmerged(&tree, &lower)
                .map_err(|err| ContentError::io("remove unused whiteouts from", &tree, err))?;
        }
        let record = staged.dir.0.join("layer.json");
        let file = InfoFile { version: INFO_VERSION, info: staged.info.clone() };
        let text = serde_json::to_vec(&file)
            .map_err(|err| ContentError::io("encode", &record, err.into()))?;
        state::write(&record, &text, 0o644, Durability::Cached)
            .map_err(|err| ContentError::io("write", &record, err))?;
        self.sync()?;
        if let Some(blob) = staged.blob {
            let dir = self.blobs_dir(blob.digest.algorithm());
            blob.publish()?;
            sync_dir(&dir)?;
        }
        let target = self.snapshot_dir(chain);
        if target.exists() {
            if self.snapshot(chain)?.is_some() {
                return Ok(());
            }
            // Containers may be using the existing tree, so only its metadata is replaced.
            if target.join("fs").is_dir() {
                let lost = target.join("layer.json");
                fs::rename(&record, &lost).map_err(|err| ContentError::io("rename", lost, err))?;
                return sync_dir(&target);
            }
            let rubbish = crate::content::TmpPath(self.tmp_path());
            fs::rename(&target, &rubbish.0)
                .map_err(|err| ContentError::io("rename", &target, err))?;
        }
        fs::rename(&staged.dir.0, &target)
            .map_err(|err| ContentError::io("rename", &target, err))?;
        sync_dir(&self.snapshots_dir())
    }

    /// An archive may use a directory without having an entry for it. This gives each such
    /// directory the owner, mode and time that it has in the layer below, so that they don't change
    /// in the merged tree.
    fn inherit_metadata(&self, staged: &StagedLayer, below: &[Digest]) -> Result<(), ContentError> {
        let tree = staged.dir.0.join("fs");
        for path in &staged.unpacked.implicit {
            let path = Path::new(OsStr::from_bytes(path));
            let lower = below
                .iter()
                .rev()
                .find_map(|chain| plain_directory(&self.snapshot_dir(chain).join("fs"), path).ok());
            // This layer's directory is looked up only if a lower layer has the same one, which
            // most don't.
            let Some(lower) = lower else { continue };
            let Ok(own) = plain_directory(&tree, path) else {
                continue;
            };
            let inherit = || {
                let meta = lower.metadata()?;
                std::os::unix::fs::fchown(&own, Some(meta.uid()), Some(meta.gid()))?;
                own.set_permissions(fs::Permissions::from_mode(meta.mode() & 0o7777))?;
                own.set_modified(meta.modified()?)
            };
            inherit().map_err(|err| ContentError::io("set the owner of", tree.join(path), err))?;
        }
        Ok(())
    }

    /// Returns a short path to a snapshot's tree, because mount options are limited to one page.
    pub(crate) fn short_link(&self, chain: &Digest) -> Result<PathBuf, ContentError> {
        let target = Path::new("../snapshots").join(chain.hex()).join("fs");
        let mut digits = LINK_DIGITS;
        loop {
            let link = self.links_dir().join(&chain.hex()[..digits]);
            match fs::read_link(&link) {
                Ok(found) if found == target => return Ok(link),
                Ok(_) if digits < chain.hex().len() => digits += 2,
                Ok(_) => {
                    let err = io::ErrorKind::AlreadyExists.into();
                    return Err(ContentError::io("link", link, err));
                }
                Err(_) => match std::os::unix::fs::symlink(&target, &link) {
                    Ok(()) => return Ok(link),
                    Err(err) if err.kind() == io::ErrorKind::AlreadyExists && link.is_symlink() => {
                    }
                    Err(err) => return Err(ContentError::io("link", link, err)),
                },
            }
        }
    }
}
