//! The list of images: one small file, replaced atomically.
//!
//! Its first line has the format version and the digest of the rest, so that a truncated or altered
//! file is noticed and no part of it is used.

use crate::compress::Codec;
use crate::content::{Content, ContentError, TmpPath};
use crate::image::Layer;
use serde::{Deserialize, Serialize};
use shoal_atomic_file::{Durability, state};
use shoal_model::image::digest::Digest;
use shoal_model::image::hash::sha256;
use shoal_model::image::reference::Reference;
use shoal_tree::disk::is_disk_full;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

const INDEX_VERSION: u32 = 1;
pub(crate) const INDEX_FILE: &str = "index.json";
/// The previous version of the image list, as a fallback if the current one is damaged.
const BEFORE_FILE: &str = "index.json.before";

/// Why the list of images can't be read.
#[derive(Debug, thiserror::Error)]
pub enum IndexError {
    /// Reading or writing the store's files failed.
    #[error(transparent)]
    Content(#[from] ContentError),
    /// The file is truncated or altered.
    #[error(
        "the list of images `{}` is damaged ({reason})",
        path.display()
    )]
    Damaged { path: PathBuf, reason: String },
    /// The file was written by a newer version of Shoal.
    #[error(
        "the list of images `{}` has format version {found}, but this binary reads version \
         {INDEX_VERSION}: use a newer version of Shoal",
        path.display()
    )]
    Version { path: PathBuf, found: u32 },
}

#[derive(Serialize, Deserialize)]
struct FirstLine {
    version: u32,
    digest: Digest,
}

/// Metadata of an image that came from other nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Shared {
    /// Whether the image is on this node only because the cluster requested it, and no user has.
    pub(crate) borrowed: bool,
    /// Whether the image came from the node that created it.
    pub(crate) home_made: bool,
    /// The indexes that reference the image's manifest. They are stored as blobs.
    pub(crate) indexes: BTreeSet<Digest>,
    /// The digests of other manifests and indexes that describe the same image with different
    /// blobs.
    pub(crate) twins: BTreeSet<Digest>,
}

/// One image of the list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ImageRecord {
    pub(crate) manifest: Digest,
    pub(crate) layers: Vec<Layer>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Notes {
    pub(crate) shared: Shared,
    pub(crate) parent: Option<Digest>,
    pub(crate) tagged: Option<shoal_model::Timestamp>,
    pub(crate) standing: KeepReason,
    pub(crate) origin: Option<Origin>,
    /// The first service that used the image. Once this is set, the cluster is responsible for
    /// cleaning up the image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) service: Option<String>,
}

/// The index or manifest by which an image is known outside this node. An image has an origin if it
/// was pulled, or loaded with an index or under its digest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// The manifest that this origin belongs to. The other fields no longer apply once the image
    /// has a different manifest.
    pub(crate) manifest: Digest,
    /// The digest of the index that lists the manifest, or of the manifest itself if there is no
    /// index.
    pub(crate) top: Digest,
    /// The manifests and blobs of other platforms.
    pub(crate) kept: Vec<Digest>,
}

/// Describes the compressed blob that a push produced from a layer. The blob itself is not stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Packed {
    pub(crate) codec: Codec,
    pub(crate) digest: Digest,
    pub(crate) size: u64,
}

/// Why an image is kept. Only listed images have names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum KeepReason {
    #[default]
    Listed,
    /// The result of a build step.
    Step,
    /// The image was force-removed while these containers used it. Leases can't record this,
    /// because they are acquired anew after a restart.
    Retired(Vec<String>),
}

/// The whole list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Index {
    pub(crate) images: BTreeMap<Digest, ImageRecord>,
    /// Names with a tag.
    pub(crate) names: BTreeMap<Reference, Digest>,
    /// Maps each `repository@digest` name to its image.
    pub(crate) digests: BTreeMap<Reference, Digest>,
    /// Image metadata that is local to this node.
    #[serde(default)]
    pub(crate) notes: BTreeMap<Digest, Notes>,
    /// The compressed forms of layers, by the digest of the uncompressed layer.
    #[serde(default)]
    pub(crate) packed: BTreeMap<Digest, Packed>,
    /// When each tag was set on this node. Tags from a registry or another node have no entry.
    #[serde(default)]
    pub(crate) named_at: BTreeMap<Reference, shoal_model::Timestamp>,
    /// Whether past releases, as found in the node's events, have been backfilled into the images'
    /// notes. A version of Shoal that does not record releases drops this flag together with those
    /// notes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_past_releases: bool,
}

impl Index {
    pub(crate) fn origin(&self, id: &Digest) -> Option<&Origin> {
        let origin = self.notes.get(id)?.origin.as_ref()?;
        (origin.manifest == self.images.get(id)?.manifest).then_some(origin)
    }

    pub(crate) fn standing(&self, id: &Digest) -> &KeepReason {
        self.notes.get(id).map_or(&KeepReason::Listed, |notes| &notes.standing)
    }

    pub(crate) fn notes_mut(&mut self, id: &Digest) -> &mut Notes {
        self.notes.entry(id.clone()).or_default()
    }

    /// Returns the indexes that reference the manifest of a stored image.
    pub(crate) fn indexes(&self, id: &Digest) -> impl Iterator<Item = &Digest> {
        let pulled = self.origin(id).filter(|origin| origin.top != origin.manifest);
        let shared = self.notes.get(id).into_iter().flat_map(|notes| &notes.shared.indexes);
        shared.chain(pulled.map(|origin| &origin.top))
    }

    /// Finds the listed image that has a manifest or index with this digest, regardless of the
    /// image's names.
    pub(crate) fn pinned(&self, digest: &Digest) -> Option<&Digest> {
        let mut listed =
            self.images.iter().filter(|(id, _)| *self.standing(id) == KeepReason::Listed);
        let found = listed.find(|(id, record)| {
            record.manifest == *digest
                || self.indexes(id).any(|index| index == digest)
                || self.notes.get(*id).is_some_and(|notes| notes.shared.twins.contains(digest))
        });
        found.map(|(id, _)| id)
    }

    /// Adds an image to the list, and points `name` at it.
    pub(crate) fn tag(&mut self, id: &Digest, name: Reference) {
        self.move_name(name, id, true);
        let notes = self.notes_mut(id);
        notes.standing = KeepReason::Listed;
        notes.shared.borrowed = false;
        notes.tagged = Some(std::time::SystemTime::now().into());
    }

    /// Points `name` at an image. `is_own` means that the name is being assigned on this node,
    /// right now.
    pub(crate) fn move_name(&mut self, name: Reference, id: &Digest, is_own: bool) {
        self.named_at.retain(|known, _| *known != name && self.names.contains_key(known));
        if is_own {
            self.named_at.insert(name.clone(), std::time::SystemTime::now().into());
        }
        self.names.insert(name, id.clone());
    }

    pub(crate) fn read(content: &Content) -> Result<Self, IndexError> {
        Self::read_file(content.root().join(INDEX_FILE))
    }

    /// Returns the previous version of the list, or an empty list if no previous version can be
    /// read.
    pub(crate) fn before(content: &Content) -> Self {
        Self::read_file(content.root().join(BEFORE_FILE)).unwrap_or_else(|err| {
            tracing::warn!(%err, "the previous list of images can't be read either");
            Self::default()
        })
    }

    fn read_file(path: PathBuf) -> Result<Self, IndexError> {
        match state::parse(&path, |bytes| Self::decode(path.clone(), bytes)) {
            Ok(decoded) => decoded,
            Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(err) if state::is_damage(&err) => {
                Err(IndexError::Damaged { path, reason: err.to_string() })
            }
            Err(err) => Err(ContentError::io("read", path, err).into()),
        }
    }

    fn decode(path: PathBuf, bytes: &[u8]) -> Result<Self, IndexError> {
        let damaged = |reason: String| IndexError::Damaged { path: path.clone(), reason };
        let end = bytes.iter().position(|b| *b == b'\n');
        let end = end.ok_or_else(|| damaged("its first line is cut off".to_owned()))?;
        let first = &bytes[..end];
        let body = &bytes[end + 1..];
        let first: FirstLine =
            serde_json::from_slice(first).map_err(|err| damaged(format!("first line: {err}")))?;
        if first.version != INDEX_VERSION {
            return Err(IndexError::Version { path, found: first.version });
        }
        if sha256(body) != first.digest {
            return Err(damaged("its content does not match the recorded digest".to_owned()));
        }
        serde_json::from_slice(body).map_err(|err| damaged(err.to_string()))
    }

    /// Replaces the file; durable when this returns.
    pub(crate) fn write(&self, content: &Content) -> Result<(), ContentError> {
        let path = content.root().join(INDEX_FILE);
        let encode = |err: serde_json::Error| ContentError::io("encode", &path, err.into());
        let body = serde_json::to_vec(self).map_err(encode)?;
        let first = FirstLine { version: INDEX_VERSION, digest: sha256(&body) };
        let mut bytes = serde_json::to_vec(&first).map_err(encode)?;
        bytes.push(b'\n');
        bytes.extend(body);
        let failed = |err| ContentError::io("write", &path, err);
        let stage = || state::stage(&path, &bytes, 0o644, Durability::Synced);
        let shrinks = || fs::metadata(&path).is_ok_and(|old| old.len() > bytes.len() as u64);
        let staged = match stage() {
            // The user must be able to remove images when the disk is full. Deleting the previous
            // list frees space, and it was about to be replaced anyway.
            Err(err) if is_disk_full(&err) && shrinks() => {
                fs::remove_file(content.root().join(BEFORE_FILE))
                    .or(Err(err))
                    .and_then(|()| stage())
            }
            staged => staged,
        };
        let staged = staged.map_err(failed)?;
        keep_before(content, &path)?;
        staged.commit().map_err(failed)
    }

    /// Returns all blobs that some image needs: manifests, configurations and layers.
    pub(crate) fn blobs(&self) -> BTreeSet<&Digest> {
        let mut blobs = BTreeSet::new();
        for (id, record) in &self.images {
            blobs.extend([id, &record.manifest]);
            if let Some(origin) = self.origin(id) {
                blobs.extend(origin.kept.iter().chain([&origin.top]));
            }
            blobs.extend(record.layers.iter().map(|layer| &layer.blob));
            blobs.extend(self.indexes(id));
        }
        blobs
    }

    /// The snapshots that some image needs.
    pub(crate) fn chains(&self) -> BTreeSet<&Digest> {
        let records = self.images.values();
        records.flat_map(|record| record.layers.iter().map(|layer| &layer.chain_id)).collect()
    }
}

/// Keeps the current list of images as `BEFORE_FILE`, by a hard link.
fn keep_before(content: &Content, path: &Path) -> Result<(), ContentError> {
    let link = TmpPath(content.tmp_path());
    match fs::hard_link(path, &link.0) {
        Ok(()) => {}
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(err) => return Err(ContentError::io("link", path, err)),
    }
    let before = content.root().join(BEFORE_FILE);
    fs::rename(&link.0, &before).map_err(|err| ContentError::io("rename", before, err))
}
