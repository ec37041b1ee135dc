//! An image in a registry or in a client's OCI layout, whose layers are fetched individually.

use crate::content::{ContentError, sync_dir};
use crate::ensure::BlobSource;
use crate::image::Layer;
use crate::manifest::{Document, ManifestError, ParsedConfig, complete, layers_of};
use crate::progress::ProgressSink;
use crate::pull::{INDEX_DEPTH_MAX, PullError, image_manifest};
use crate::registry::{Registry, RegistryAuth};
use crate::snapshot::rechain;
use crate::store::{Hold, ImageStore, layer_names};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::Value;
use shoal_http::Reach;
use shoal_model::image::digest::{DOCUMENT_BYTES_MAX, Digest};
use shoal_model::image::reference::Reference;
use shoal_model::spec::Platform;
use std::sync::Arc;
use tokio::sync::mpsc;

/// The bytes of a blob, not verified yet.
pub type Blob = mpsc::Receiver<std::io::Result<Bytes>>;
type Layout = Box<dyn Fn(&Digest) -> Blob + Send + Sync>;

/// The manifest and the configuration of an image. The layers that it fetches are kept at least
/// until this value is dropped.
pub struct RemoteImage {
    /// The digest of the index or manifest that the image's name points to.
    pub digest: Digest,
    pub json: Arc<Value>,
    pub layers: Vec<Layer>,
    store: ImageStore,
    registry: Option<Registry>,
    layout: Option<Layout>,
    name: String,
    holds: Mutex<Vec<Hold>>,
}

impl ImageStore {
    /// Fetches an image's metadata from its registry. Nothing is stored.
    pub fn remote_image<'a>(
        &'a self,
        reference: &'a Reference,
        platform: &'a Platform,
        auth: Option<RegistryAuth>,
        reach: Reach,
    ) -> BoxFuture<'a, Result<RemoteImage, PullError>> {
        Box::pin(async move {
            let name = reference.familiar();
            let malformed = |err| PullError::Manifest { reference: name.clone(), err };
            let (registry, top) =
                Registry::connect_within(reach, &self.inner.options, reference, auth).await?;
            let digest = top.digest.clone();
            let (manifest, ..) =
                image_manifest(&registry, top, &complete(platform), reference).await?;
            let bytes = registry.document(&manifest.config.digest, manifest.config.size).await?;
            let config = ParsedConfig::parse(&bytes).map_err(malformed)?;
            let layers = layers_of(&manifest, &config).map_err(malformed)?;
            let json = config.json;
            let store = self.clone();
            let holds = Mutex::default();
            let registry = Some(registry);
            let layout = None;
            Ok(RemoteImage { digest, json, layers, store, registry, layout, name, holds })
        })
    }

    /// Like [`Self::remote_image`], but for an OCI layout. `top` is the digest of the image's
    /// manifest or index, and the callback `layout` supplies each blob.
    pub fn layout_image<'a>(
        &'a self,
        top: Digest,
        platform: &'a Platform,
        layout: Box<dyn Fn(&Digest) -> Blob + Send + Sync>,
    ) -> BoxFuture<'a, Result<RemoteImage, PullError>> {
        Box::pin(async move {
            let name = top.to_string();
            let mut next = top.clone();
            let digest = top;
            let malformed = |err| PullError::Manifest { reference: name.clone(), err };
            for _ in 0..INDEX_DEPTH_MAX {
                let bytes = self.layout_document(&layout, &next).await?;
                let manifest = match Document::parse(&bytes).map_err(malformed)? {
                    Document::Manifest(manifest) => manifest,
                    Document::Index(index) => {
                        next = index.select(&complete(platform)).map_err(malformed)?.digest.clone();
                        continue;
                    }
                };
                let bytes = self.layout_document(&layout, &manifest.config.digest).await?;
                let config = ParsedConfig::parse(&bytes).map_err(malformed)?;
                let layers = layers_of(&manifest, &config).map_err(malformed)?;
                let json = config.json;
                let store = self.clone();
                let holds = Mutex::default();
                let registry = None;
                let layout = Some(layout);
                let name = name.clone();
                return Ok(RemoteImage {
                    digest,
                    json,
                    layers,
                    store,
                    registry,
                    layout,
                    name,
                    holds,
                });
            }
            Err(malformed(ManifestError::NotAnImage { media_type: "index of indexes".to_owned() }))
        })
    }

    async fn layout_document(
        &self,
        layout: &Layout,
        digest: &Digest,
    ) -> Result<Vec<u8>, PullError> {
        let _hold = self.inner.hold(vec![digest.clone()]);
        self.receive_blob(layout, digest, DOCUMENT_BYTES_MAX).await?;
        Ok(self.inner.content.read_document(digest)?)
    }

    /// Stores a blob of at most `space` bytes. The caller must have a `Hold` on the blob, which
    /// protects it from garbage collection.
    async fn receive_blob(
        &self,
        layout: &Layout,
        digest: &Digest,
        mut space: u64,
    ) -> Result<(), PullError> {
        if self.inner.content.has_blob(digest) {
            return Ok(());
        }
        let content = Arc::clone(&self.inner.content);
        let expected = digest.clone();
        let mut chunks = layout(digest);
        let store = move || -> Result<(), ContentError> {
            let mut stage = content.stage_blob(expected.algorithm())?;
            while let Some(chunk) = chunks.blocking_recv() {
                let chunk =
                    chunk.map_err(|err| ContentError::io("receive", expected.hex(), err))?;
                let Some(rest) = space.checked_sub(chunk.len() as u64) else { break };
                space = rest;
                stage.write(&chunk)?;
                stage.write_back();
            }
            let staged = stage.finish();
            if staged.digest != expected {
                return Err(ContentError::WrongDigest { expected, found: staged.digest.clone() });
            }
            staged.sync()?;
            staged.publish()?;
            sync_dir(&content.blobs_dir(expected.algorithm()))
        };
        Ok(shoal_spawn::spawn_blocking(store).await??)
    }
}

impl RemoteImage {
    /// Fetches and verifies one of the image's layers, and unpacks it on top of the layers `below`.
    /// The caller must hold a lease on those layers.
    pub fn fetch<'a>(
        &'a self,
        layer: &'a Layer,
        below: &'a [Layer],
    ) -> BoxFuture<'a, Result<Vec<Layer>, PullError>> {
        Box::pin(async move {
            // For a layer that was pushed from this node, the registry has a compressed blob and
            // this node an uncompressed one. The local layer with the same diff id is used instead
            // of a download.
            let index = self.store.inner.index();
            let mut own = index.images.values().flat_map(|record| &record.layers);
            let own = own.find(|own| own.diff_id == layer.diff_id && own.blob == own.diff_id);
            let layer = own.unwrap_or(layer);
            let mut layers = [below, std::slice::from_ref(layer)].concat();
            rechain(&mut layers);
            self.ensure(layers, below.len(), ProgressSink::none()).await
        })
    }

    /// Fetches, verifies and unpacks all of the image's layers.
    pub fn fetch_all(
        &self,
        progress: ProgressSink,
    ) -> BoxFuture<'_, Result<Vec<Layer>, PullError>> {
        Box::pin(self.ensure(self.layers.clone(), 0, progress))
    }

    /// Ensures that all of `layers` are on this node. The first `present` of them already are.
    async fn ensure(
        &self,
        mut layers: Vec<Layer>,
        present: usize,
        progress: ProgressSink,
    ) -> Result<Vec<Layer>, PullError> {
        let hold = self.store.inner.hold(layer_names(&layers[present..]));
        self.holds.lock().push(hold);
        if let Some(layout) = &self.layout {
            for layer in &layers[present..] {
                self.store.check_size(layer).map_err(|err| PullError::Layer {
                    reference: self.name.clone(),
                    layer: layer.blob.clone(),
                    err: Box::new(err.into()),
                })?;
                self.store.receive_blob(layout, &layer.blob, layer.blob_bytes).await?;
            }
        }
        let blobs = self.registry.as_ref().map_or(BlobSource::Store, BlobSource::Registry);
        let fetched = self.store.ensure_layers(&mut layers, blobs, &progress).await;
        fetched.map(|()| layers).map_err(|(layer, err)| PullError::Layer {
            reference: self.name.clone(),
            layer,
            err,
        })
    }
}
