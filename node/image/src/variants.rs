//! The platforms of an image: the index that it came with, and which of the index's manifests are
//! on this node.
//!
//! One platform is unpacked and can run. The others are only blobs, which `save`, `push` and
//! `share` pass on.

use crate::config::sorted_json;
use crate::content::{Content, ContentError};
use crate::image::{Image, Layer, platform_of};
use crate::index::Index;
use crate::manifest::{
    DOCKER_INDEX, DOCKER_MANIFEST, Descriptor, IMAGE_LAYERS_MAX, ImageIndex, Manifest, OCI_INDEX,
    OCI_MANIFEST, ParsedConfig, layers_of,
};
use crate::store::{ImageStore, Inner, ResolveError};
use bytes::Bytes;
use serde_json::Value;
use shoal_model::image::digest::Digest;
use shoal_model::image::hash::sha256;
use shoal_model::spec::Platform;

/// Maximum number of entries in an index. A larger index is not stored.
pub(crate) const VARIANTS_MAX: usize = 256;
/// Names the manifest that an attestation is about.
pub(crate) const SUBJECT_ANNOTATION: &str = "vnd.docker.reference.digest";

/// A manifest or an index, byte for byte.
#[derive(Debug, Clone)]
pub(crate) struct Stored {
    pub(crate) digest: Digest,
    pub(crate) bytes: Bytes,
    pub(crate) media_type: &'static str,
}

impl Stored {
    pub(crate) fn new(digest: Digest, bytes: Bytes) -> Self {
        let json: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        // OCI allows a document to omit its own media type.
        let kinds = if json["manifests"].is_array() {
            [OCI_INDEX, DOCKER_INDEX]
        } else {
            [OCI_MANIFEST, DOCKER_MANIFEST]
        };
        Self { digest, bytes, media_type: kinds[usize::from(json["mediaType"] == kinds[1])] }
    }

    pub(crate) fn read(content: &Content, digest: &Digest) -> Result<Self, ContentError> {
        Ok(Self::new(digest.clone(), content.read_document(digest)?.into()))
    }

    /// Returns an edited copy of the document. Fields that `edit` does not change are preserved.
    pub(crate) fn edited(&self, edit: &dyn Fn(&mut serde_json::Map<String, Value>)) -> Self {
        let mut json = serde_json::from_slice(&self.bytes).unwrap_or_default();
        edit(&mut json);
        let bytes = Bytes::from(Value::Object(json).to_string());
        Self { digest: sha256(&bytes), bytes, media_type: self.media_type }
    }

    pub(crate) fn descriptor(&self) -> Value {
        sorted_json(&self.entry())
    }

    /// The descriptor by which an index refers to this document.
    pub(crate) fn entry(&self) -> Descriptor {
        crate::manifest::descriptor(self.media_type, self.digest.clone(), self.bytes.len() as u64)
    }
}

/// One manifest of an image.
#[derive(Debug, Clone)]
pub struct Variant {
    pub digest: Digest,
    /// The variant's OCI descriptor, including its platform.
    pub descriptor: Value,
    /// For an attestation, the manifest that it is about.
    pub subject: Option<Digest>,
    /// The size of the variant's blobs in bytes, if they are on this node.
    pub content_bytes: u64,
    /// The blobs of the configuration and the layers. Empty unless all of them are on this node.
    pub(crate) blobs: Vec<Digest>,
}

impl Variant {
    pub(crate) fn new(entry: &Descriptor) -> Self {
        let subject = entry.annotations.get(SUBJECT_ANNOTATION);
        Self {
            digest: entry.digest.clone(),
            descriptor: sorted_json(entry),
            subject: subject.and_then(|text| text.parse().ok()),
            content_bytes: 0,
            blobs: Vec::new(),
        }
    }

    /// Whether all of its blobs are on this node.
    pub fn is_available(&self) -> bool {
        !self.blobs.is_empty()
    }

    pub(crate) fn is_for(&self, wanted: &Platform) -> bool {
        wanted.admits(&self.platform())
    }

    pub(crate) fn platform(&self) -> Platform {
        platform_of(&self.descriptor["platform"])
    }

    fn look_up(mut self, content: &Content) -> Self {
        let bytes = content.read_document(&self.digest).unwrap_or_default();
        let blobs = blobs_of(&bytes).unwrap_or_default();
        let size = |blob| Some(content.blob_path(blob).metadata().ok()?.len());
        if let Some(sum) = blobs.iter().map(size).sum::<Option<u64>>() {
            (self.content_bytes, self.blobs) = (sum + bytes.len() as u64, blobs);
        }
        self
    }
}

/// The configuration and the layers that a manifest names.
pub(crate) fn blobs_of(manifest: &[u8]) -> Option<Vec<Digest>> {
    let Manifest { config, layers, .. } = serde_json::from_slice(manifest).ok()?;
    let is_bounded = layers.len() <= IMAGE_LAYERS_MAX;
    is_bounded.then(|| [config].into_iter().chain(layers).map(|blob| blob.digest).collect())
}

/// All manifests of an image.
#[derive(Debug, Clone)]
pub struct Variants {
    /// The image's index, or its manifest if it has no index.
    pub(crate) top: Stored,
    pub list: Vec<Variant>,
    /// The position in the list of the variant that this machine can run.
    own: usize,
}

impl Variants {
    /// The descriptor of the index, or else of the only manifest.
    pub fn descriptor(&self) -> Value {
        self.top.descriptor()
    }

    pub(crate) fn own(&self) -> &Variant {
        &self.list[self.own]
    }

    pub(crate) fn has_index(&self) -> bool {
        self.top.digest != self.own().digest
    }

    /// Returns the manifest for a platform, which must be available on this node.
    pub(crate) fn select(&self, name: &str, wanted: &Platform) -> Result<&Variant, ResolveError> {
        let others = self.list.iter().filter(|variant| variant.is_available());
        let fitting = [self.own()].into_iter().chain(others).filter(|one| one.is_for(wanted));
        fitting.min_by_key(|one| one.platform() != *wanted).ok_or_else(|| ResolveError::Platform {
            name: name.to_owned(),
            own: self.own().platform().to_string(),
            wanted: wanted.to_string(),
        })
    }

    /// Returns the blobs of a complete OCI layout, and the descriptor of the last one, which is the
    /// layout's root. If some of the index's manifests are missing, the index is left out and only
    /// this machine's manifest is used.
    pub fn layout(&self) -> (Vec<Digest>, Value) {
        if self.has_index() && self.list.iter().all(Variant::is_available) {
            return (self.content(), self.descriptor());
        }
        let own = self.own();
        (own.blobs.iter().chain([&own.digest]).cloned().collect(), own.descriptor.clone())
    }

    /// Returns all blobs that must be kept while the image is read.
    pub(crate) fn content(&self) -> Vec<Digest> {
        let parts =
            self.list.iter().flat_map(|variant| variant.blobs.iter().chain([&variant.digest]));
        parts.chain([&self.top.digest]).cloned().collect()
    }
}

impl ImageStore {
    /// Returns the configuration and the layers for one platform of an image, if they are on this
    /// node and the layers match the configuration.
    pub async fn variant(&self, image: &Image, wanted: &Platform) -> Option<(Value, Vec<Layer>)> {
        let (config, layers) = self.claimed_variant(image, wanted)?;
        for layer in &layers {
            if !self.is_verified(layer).await {
                return None;
            }
        }
        Some((config, layers))
    }

    fn claimed_variant(&self, image: &Image, wanted: &Platform) -> Option<(Value, Vec<Layer>)> {
        let content = &self.inner.content;
        let all = self.variants(image).ok()?;
        let variant = all.select("", wanted).ok()?;
        let manifest = content.read_document(&variant.digest).ok()?;
        let manifest: Manifest = serde_json::from_slice(&manifest).ok()?;
        let config = content.read_document(&manifest.config.digest).ok()?;
        let config = ParsedConfig::parse(&config).ok()?;
        let mut layers = layers_of(&manifest, &config).ok()?;
        for layer in &mut layers {
            let unpacked = content.snapshot(&layer.chain_id).ok().flatten();
            layer.unpacked_bytes = unpacked.map_or(0, |info| info.bytes);
        }
        Some((Value::clone(&config.json), layers))
    }

    /// Returns the manifests of an image. This reads small files from disk.
    pub fn variants(&self, image: &Image) -> Result<Variants, ContentError> {
        let content = &self.inner.content;
        let index = self.inner.index();
        let origin = index.origin(&image.id).filter(|origin| origin.top != image.manifest);
        if let Some((top, list)) = origin.and_then(|origin| self.inner.listed_in(&origin.top))
            && let Some(own) = list.iter().position(|variant| variant.digest == image.manifest)
        {
            return Ok(with_own(top, list, own, image));
        }
        let top = Stored::read(content, &image.manifest)?;
        let entry = top.entry();
        Ok(with_own(top, vec![Variant::new(&entry).look_up(content)], 0, image))
    }
}

impl Inner {
    /// Returns the index with this digest and its manifests, or `None` if the store has no such
    /// index. This reads small files from disk.
    pub(crate) fn listed_in(&self, digest: &Digest) -> Option<(Stored, Vec<Variant>)> {
        let top = Stored::read(&self.content, digest).ok()?;
        let ImageIndex { manifests, .. } = serde_json::from_slice(&top.bytes).ok()?;
        if manifests.len() > VARIANTS_MAX {
            return None;
        }
        let list = manifests.iter().map(|entry| Variant::new(entry).look_up(&self.content));
        Some((top, list.collect()))
    }

    /// For an image that is also stored for other platforms, returns its index and those manifests
    /// that are complete and are not attestations.
    pub(crate) fn kept_platforms(
        &self,
        index: &Index,
        id: &Digest,
    ) -> Option<(Stored, Vec<Variant>)> {
        let origin = index.origin(id).filter(|origin| !origin.kept.is_empty())?;
        let (top, mut list) = self.listed_in(&origin.top)?;
        list.retain(|variant| {
            origin.kept.contains(&variant.digest)
                && variant.digest != origin.manifest
                && variant.is_available()
                && variant.subject.is_none()
        });
        Some((top, list))
    }
}

/// The image's own blobs are always listed, even if missing, so that a missing blob causes an error
/// that identifies it.
fn with_own(top: Stored, mut list: Vec<Variant>, own: usize, image: &Image) -> Variants {
    let layers = image.layers.iter().map(|layer| &layer.blob);
    list[own].blobs = [&image.id].into_iter().chain(layers).cloned().collect();
    list[own].descriptor["platform"] = image.machine();
    Variants { top, list, own }
}
