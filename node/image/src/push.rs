//! Pushes an image to a registry: blobs first, and last the document that the name points to.
//!
//! Content from a registry is pushed byte for byte. Layers that were created on this node are
//! compressed during the push.

use crate::assemble::FORM_FIELD;
use crate::attestation::restate;
use crate::compress::{Codec, compress};
use crate::content::{ContentError, StagedBlob};
use crate::image::Image;
use crate::index::{KeepReason, Packed};
use crate::manifest::DOCKER_MANIFEST;
use crate::progress::{LayerState, ProgressSink};
use crate::registry::{Outgoing, Registry, RegistryAuth, RegistryError};
use crate::store::{ImageStore, ResolveError};
use crate::variants::{SUBJECT_ANNOTATION, Stored, Variant, Variants, blobs_of};
use futures_util::future::{BoxFuture, FutureExt as _, try_join_all};
use serde_json::Value;
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use shoal_model::spec::Platform;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The maximum number of blobs that one push uploads concurrently.
const UPLOADS_AT_ONCE_MAX: usize = 5;
/// Maximum number of repositories from which a cross-repository mount is tried before a blob is
/// uploaded.
const MOUNT_SOURCES_MAX: usize = 3;

/// The options of a push.
#[derive(Debug, Clone, Default)]
pub struct Push {
    pub auth: Option<RegistryAuth>,
    /// Pushes only this platform's manifest, without the index.
    pub platform: Option<Platform>,
    pub codec: Codec,
}

/// The manifest or index that a name points to after a push.
#[derive(Debug, Clone)]
pub struct Pushed {
    pub digest: Digest,
    /// The media type, digest and size of what was pushed, as an OCI descriptor.
    pub descriptor: Value,
    /// The descriptor of the image's index, if the index was not pushed because some of its
    /// platforms are missing on this node.
    pub instead_of: Option<Value>,
}

/// Why an image was not pushed.
#[derive(Debug, thiserror::Error)]
pub enum PushError {
    #[error("push access denied for {repository}, it may require 'docker login': {message}")]
    Denied { repository: String, message: String },
    #[error(transparent)]
    Registry(RegistryError),
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    /// Reading or writing the store's files failed.
    #[error(transparent)]
    Content(#[from] ContentError),
    #[error("the worker thread failed")]
    Thread(#[from] tokio::task::JoinError),
}

impl From<RegistryError> for PushError {
    fn from(err: RegistryError) -> Self {
        match err {
            RegistryError::Denied { repository, message } => Self::Denied { repository, message },
            err => Self::Registry(err),
        }
    }
}

impl ImageStore {
    /// Pushes an image under the tag of `target`, or only by digest if `target` has no tag. The
    /// image need not have that name locally. Dropping the future cancels the push, and leaves the
    /// registry's tag unchanged.
    pub fn push<'a>(
        &'a self,
        image: &'a Image,
        target: &'a Reference,
        how: Push,
        progress: ProgressSink,
    ) -> BoxFuture<'a, Result<Pushed, PushError>> {
        Box::pin(async move {
            let variants = self.variants(image)?;
            let _hold = self.inner.hold(variants.content());
            let only = how.platform.map(|wanted| variants.select(&target.familiar(), &wanted));
            let only = only.transpose()?;
            let registry = Registry::reach(&self.inner.options, target, how.auth, true).await?;
            let slots = Semaphore::new(UPLOADS_AT_ONCE_MAX);
            let pusher =
                Pusher { store: self, image, target, registry, codec: how.codec, slots, progress };
            let (top, instead_of) = match only {
                Some(variant) => (pusher.manifest(variant).await?, None),
                None if !variants.has_index() => (pusher.manifest(variants.own()).await?, None),
                None => match pusher.index(&variants).await? {
                    Some(index) => (index, None),
                    None => (pusher.manifest(variants.own()).await?, Some(variants.descriptor())),
                },
            };
            pusher.registry.put_manifest(target.tag(), &top).await?;
            if only.is_none_or(|variant| variant.digest == image.manifest) {
                self.remember(&image.id, target.with_digest(top.digest.clone())).await?;
            }
            Ok(Pushed { descriptor: top.descriptor(), digest: top.digest, instead_of })
        })
    }

    /// Adds the name `repository@digest` to a listed image, with the digest that the image has in a
    /// registry.
    async fn remember(&self, id: &Digest, name: Reference) -> Result<(), PushError> {
        let inner = Arc::clone(&self.inner);
        let id = id.clone();
        if inner.index().digests.get(&name) == Some(&id) {
            return Ok(());
        }
        let change = move || {
            inner.change(|index| {
                if index.images.contains_key(&id) && *index.standing(&id) == KeepReason::Listed {
                    index.digests.insert(name, id);
                }
                Ok(())
            })
        };
        shoal_spawn::spawn_blocking(change).await?
    }
}

/// Returns the manifest of `variant`, with the given layers replaced by their compressed forms.
pub(crate) fn packed_form(
    manifest: &Stored,
    variant: &Variant,
    packed: &BTreeMap<Digest, Packed>,
) -> Stored {
    let (tar, separator) = match manifest.media_type {
        DOCKER_MANIFEST => ("application/vnd.docker.image.rootfs.diff.tar", '.'),
        _ => (shoal_tree::compression::Compression::None.media_type(), '+'),
    };
    manifest.edited(&|json| {
        let layers = json.get_mut("layers").and_then(Value::as_array_mut).into_iter().flatten();
        for (layer, blob) in layers.zip(variant.blobs.iter().skip(1)) {
            if let (Some(packed), true) = (packed.get(blob), layer.is_object()) {
                layer["mediaType"] = format!("{tar}{separator}{}", packed.codec.name()).into();
                layer["digest"] = packed.digest.to_string().into();
                layer["size"] = packed.size.into();
            }
        }
    })
}

struct Pusher<'a> {
    store: &'a ImageStore,
    image: &'a Image,
    target: &'a Reference,
    registry: Registry,
    codec: Codec,
    slots: Semaphore,
    progress: ProgressSink,
}

impl Pusher<'_> {
    /// Pushes all manifests of the index, and returns an index that references them in their pushed
    /// form. Returns `None` if a manifest is neither on this node nor in the registry.
    async fn index(&self, variants: &Variants) -> Result<Option<Stored>, PushError> {
        let (here, absent): (Vec<_>, Vec<_>) =
            variants.list.iter().partition(|variant| variant.is_available());
        for variant in absent {
            if !self.borrow_manifest(&variant.digest).await? {
                return Ok(None);
            }
        }
        let mut top = variants.top.clone();
        let mut moved = BTreeMap::<Digest, Digest>::new();
        for variant in here {
            // Compression changes a manifest's digest, so its attestations must be updated to
            // reference the new digest.
            let subject = variant.subject.as_ref().and_then(|old| moved.get(old)).cloned();
            let sent = match subject.clone() {
                Some(subject) => {
                    let inner = Arc::clone(&self.store.inner);
                    let old = variant.clone();
                    let (new, _holds) =
                        shoal_spawn::spawn_blocking(move || restate(&inner, old, subject))
                            .await??;
                    self.manifest(&new).await?
                }
                None => self.manifest(variant).await?,
            };
            self.registry.put_manifest(None, &sent).await?;
            if sent.digest != variant.digest {
                top = top.edited(&|json| {
                    let entries = json.get_mut("manifests").and_then(Value::as_array_mut);
                    for entry in entries.into_iter().flatten() {
                        if entry["digest"] == variant.digest.to_string() {
                            entry["digest"] = sent.digest.to_string().into();
                            entry["size"] = sent.bytes.len().into();
                            if let Some(subject) = &subject {
                                entry["annotations"][SUBJECT_ANNOTATION] =
                                    subject.to_string().into();
                            }
                        }
                    }
                });
                moved.insert(variant.digest.clone(), sent.digest);
            }
        }
        Ok(Some(top))
    }

    /// Copies the manifest of a platform that this node lacks from another repository of the same
    /// registry, one that the image came from. Returns whether the target repository has the
    /// manifest afterwards.
    async fn borrow_manifest(&self, digest: &Digest) -> Result<bool, PushError> {
        if self.registry.has_manifest(digest).await? {
            return Ok(true);
        }
        for source in self.sources(&self.image.id) {
            let found = self.registry.manifest_in(&source, Some(digest), None).await;
            let Ok(found) = found else { continue };
            let Some(blobs) = blobs_of(&found.bytes) else { continue };
            for blob in &blobs {
                if !self.registry.mount(blob, &source).await? {
                    return Ok(false);
                }
            }
            self.registry.put_manifest(None, &Stored::new(found.digest, found.bytes)).await?;
            return Ok(true);
        }
        Ok(false)
    }

    /// Uploads the blobs of a manifest, and returns a manifest that references them in their
    /// uploaded form.
    async fn manifest(&self, variant: &Variant) -> Result<Stored, PushError> {
        let manifest = Stored::read(&self.store.inner.content, &variant.digest)?;
        let index = self.store.inner.index();
        let is_assembled = !self.image.json[FORM_FIELD].is_null();
        let listed: Value = serde_json::from_slice(&manifest.bytes).unwrap_or_default();
        let is_published = (index.origin(&self.image.id).is_some() && !is_assembled)
            || index.digests.keys().any(|name| name.digest() == Some(&variant.digest));
        // Docker's manifests have no media type for zstd.
        let codec = if manifest.media_type == DOCKER_MANIFEST { Codec::Gzip } else { self.codec };
        let mut seen = BTreeSet::new();
        let mut work = Vec::new();
        for (at, blob) in variant.blobs.iter().enumerate().filter(|(_, blob)| seen.insert(*blob)) {
            let is_plain = self.image.layers.iter().any(|layer| layer.diff_id == *blob);
            let kind = at.checked_sub(1).and_then(|at| listed["layers"][at]["mediaType"].as_str());
            let is_plain =
                is_plain || (is_assembled && kind.is_some_and(|kind| kind.ends_with(".tar")));
            // The first blob is the configuration, which gets no progress line.
            let progress = if at == 0 { ProgressSink::none() } else { self.progress.clone() };
            progress.layer(blob.short(), LayerState::Preparing);
            work.push(
                self.blob(blob, (is_plain && !is_published).then_some(codec), progress).boxed(),
            );
        }
        let packed: BTreeMap<_, _> = try_join_all(work).await?.into_iter().flatten().collect();
        if packed.is_empty() {
            return Ok(manifest);
        }
        self.remember_packed(packed.clone()).await?;
        Ok(packed_form(&manifest, variant, &packed))
    }

    /// Ensures that one blob is in the repository, compressing it if a codec is given.
    async fn blob(
        &self,
        blob: &Digest,
        codec: Option<Codec>,
        progress: ProgressSink,
    ) -> Result<Option<(Digest, Packed)>, PushError> {
        let _slot = self.slots.acquire().await;
        let content = &self.store.inner.content;
        let Some(codec) = codec else {
            if !self.is_there(blob, blob, &progress).await? {
                self.upload(blob, blob, content.open_blob(blob)?, progress).await?;
            }
            return Ok(None);
        };
        let known = self.store.inner.index().packed.get(blob).cloned();
        let known = known.filter(|known| known.codec == codec);
        if let Some(known) = &known
            && self.is_there(blob, &known.digest, &progress).await?
        {
            return Ok(Some((blob.clone(), known.clone())));
        }
        let staged = self.compress(blob, codec).await?;
        let packed = Packed { codec, digest: staged.digest.clone(), size: staged.bytes };
        if known.as_ref() == Some(&packed)
            || !self.is_there(blob, &packed.digest, &progress).await?
        {
            let file = File::open(staged.path());
            let file = file.map_err(|err| ContentError::io("open", staged.path(), err))?;
            self.upload(blob, &packed.digest, file, progress).await?;
        }
        Ok(Some((blob.clone(), packed)))
    }

    async fn compress(&self, blob: &Digest, codec: Codec) -> Result<StagedBlob, PushError> {
        let alone = Arc::clone(&self.store.inner.compressing).lock_owned().await;
        let content = Arc::clone(&self.store.inner.content);
        let blob = blob.clone();
        let waiting = Arc::new(());
        let waiter = Arc::downgrade(&waiting);
        let staged = shoal_spawn::spawn_blocking(move || {
            let _alone = alone;
            compress(&content, &blob, codec, &|| waiter.strong_count() > 0)
        });
        Ok(staged.await??.ok_or(RegistryError::Stopped)?)
    }

    /// Whether the repository already has `sent`, the uploaded form of `blob`, or can mount it from
    /// another repository.
    async fn is_there(
        &self,
        blob: &Digest,
        sent: &Digest,
        progress: &ProgressSink,
    ) -> Result<bool, RegistryError> {
        if self.registry.has_blob(sent).await? {
            progress.layer(blob.short(), LayerState::InRegistry);
            return Ok(true);
        }
        for from in self.sources(blob) {
            if self.registry.mount(sent, &from).await? {
                progress.layer(blob.short(), LayerState::Mounted { from });
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Other repositories of the registry that an image with this blob was pulled from or pushed
    /// to.
    fn sources(&self, blob: &Digest) -> Vec<String> {
        let index = self.store.inner.index();
        let has_blob = |id: &Digest| {
            let layers = index.images.get(id).into_iter().flat_map(|record| &record.layers);
            id == blob || layers.into_iter().any(|layer| layer.blob == *blob)
        };
        let names = index.digests.iter().filter(|(name, id)| {
            name.registry() == self.target.registry()
                && name.path() != self.target.path()
                && has_blob(id)
        });
        let mut paths: Vec<_> = names.map(|(name, _)| name.path().to_owned()).collect();
        paths.dedup();
        paths.truncate(MOUNT_SOURCES_MAX);
        paths
    }

    async fn upload(
        &self,
        blob: &Digest,
        digest: &Digest,
        file: File,
        progress: ProgressSink,
    ) -> Result<(), PushError> {
        let path = self.store.inner.content.blob_path(blob);
        let total = file.metadata().map_err(|err| ContentError::io("read", path, err))?.len();
        let on_sent = progress.counter(blob, move |current| LayerState::Pushing { current, total });
        let on_retry = &|attempt| progress.layer(blob.short(), LayerState::Retrying { attempt });
        let file = Arc::new(file);
        let on_sent = Arc::new(on_sent);
        self.registry.upload(Outgoing { digest, file, size: total, on_sent, on_retry }).await?;
        progress.layer(blob.short(), LayerState::Pushed);
        Ok(())
    }

    /// Records the digests of the compressed layers, so that the next push can ask the registry for
    /// them without compressing them again.
    async fn remember_packed(&self, packed: BTreeMap<Digest, Packed>) -> Result<(), PushError> {
        let inner = Arc::clone(&self.store.inner);
        if packed.iter().all(|(blob, new)| inner.index().packed.get(blob) == Some(new)) {
            return Ok(());
        }
        let change = move || {
            inner.change(|index| {
                index.packed.extend(packed);
                let alive: BTreeSet<_> = index.blobs().into_iter().cloned().collect();
                index.packed.retain(|blob, _| alive.contains(blob));
                Ok(())
            })
        };
        shoal_spawn::spawn_blocking(change).await?
    }
}
