//! Ensures that the layers of one image are stored and unpacked, using local blobs or downloading
//! them.

use crate::content::{ContentError, remove_tree};
use crate::image::Layer;
use crate::layer::{
    DOWNLOAD_CHUNKS_MAX, LayerError, LayerInput, LayerJob, SnapshotInfo, StagedLayer, stage_layer,
};
use crate::progress::{LayerState, ProgressSink};
use crate::registry::{Registry, RegistryError};
use crate::store::ImageStore;
use futures_util::future::try_join_all;
use shoal_model::image::digest::Digest;
use shoal_tree::unpack::UnpackError;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{mpsc, oneshot};

/// Why a layer could not be stored and unpacked.
#[derive(Debug, thiserror::Error)]
pub enum EnsureError {
    /// Verifying, unpacking or storing it failed.
    #[error(transparent)]
    Layer(#[from] LayerError),
    /// Fetching the layer from the registry failed.
    #[error(transparent)]
    Registry(#[from] RegistryError),
}

impl From<ContentError> for EnsureError {
    fn from(err: ContentError) -> Self {
        Self::Layer(err.into())
    }
}

/// Signals to a blocking thread that its result is no longer needed.
pub(crate) struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Where the blobs of an image's layers come from.
#[derive(Clone, Copy)]
pub(crate) enum BlobSource<'a> {
    /// The blobs have been in the store for some time, and may be damaged.
    Store,
    /// The caller has just hashed the blobs, and put them into the store.
    Archive,
    /// Blobs that the store lacks, or that are damaged, are downloaded.
    Registry(&'a Registry),
}

impl<'a> BlobSource<'a> {
    fn registry(self) -> Option<&'a Registry> {
        match self {
            Self::Registry(registry) => Some(registry),
            Self::Store | Self::Archive => None,
        }
    }
}

impl ImageStore {
    /// Makes sure that all layers have a blob and a snapshot, and fills in their unpacked sizes.
    /// Layers are worked on in parallel and become visible from the lowest up.
    pub(crate) async fn ensure_layers(
        &self,
        layers: &mut [Layer],
        blobs: BlobSource<'_>,
        progress: &ProgressSink,
    ) -> Result<(), (Digest, Box<EnsureError>)> {
        let chains: Vec<Digest> = layers.iter().map(|layer| layer.chain_id.clone()).collect();
        let mut below_ready: Option<oneshot::Receiver<()>> = None;
        let mut work = Vec::with_capacity(layers.len());
        for (at, layer) in layers.iter().enumerate() {
            progress.layer(layer.blob.short(), LayerState::Pending);
            let (ready, next) = oneshot::channel();
            let below = &chains[..at];
            let below_ready = below_ready.replace(next);
            work.push(async move {
                let info = self.ensure_layer(layer, below, below_ready, blobs, progress).await;
                let info = info.map_err(|err| (layer.blob.clone(), Box::new(err)))?;
                if ready.send(()).is_err() {
                    tracing::trace!("no other layer is waiting for this layer");
                }
                Ok(info)
            });
        }
        let infos = try_join_all(work).await?;
        for (layer, info) in layers.iter_mut().zip(infos) {
            layer.unpacked_bytes = info.bytes;
        }
        Ok(())
    }

    async fn ensure_layer(
        &self,
        layer: &Layer,
        below: &[Digest],
        below_ready: Option<oneshot::Receiver<()>>,
        blobs: BlobSource<'_>,
        progress: &ProgressSink,
    ) -> Result<SnapshotInfo, EnsureError> {
        let id = layer.blob.short();
        let content = &self.inner.content;
        let lock = self.inner.layer_lock(&layer.chain_id);
        let _alone = match lock.try_lock() {
            Ok(alone) => alone,
            Err(_) => {
                progress.layer(id, LayerState::Waiting);
                lock.lock().await
            }
        };
        if content.has_blob(&layer.blob)
            && let Some(info) = content.snapshot(&layer.chain_id)?
            && self.is_verified(layer).await
        {
            progress.layer(id, LayerState::AlreadyExists);
            return Ok(info);
        }
        let host = blobs.registry().map(|registry| registry.host.clone());
        let permit = match self.inner.permits.try_take(host.clone()) {
            Some(permit) => permit,
            None => {
                progress.layer(id, LayerState::Waiting);
                self.inner.permits.take(host).await
            }
        };
        let staged = self.stage(layer, blobs, progress).await?;
        drop(permit);
        self.inner.verified.note(layer);
        if let Some(below_ready) = below_ready {
            below_ready.await.map_err(|_| LayerError::Cancelled)?;
        }
        let info = staged.info.clone();
        let content = Arc::clone(content);
        let chain = layer.chain_id.clone();
        let below = below.to_vec();
        let commit = move || content.commit_layer(staged, &chain, &below);
        let committed = shoal_spawn::spawn_blocking(commit).await;
        committed.map_err(LayerError::Thread)??;
        progress.layer(id, LayerState::Complete);
        Ok(info)
    }

    /// Whether the layer's locally stored blob contains the tar that matches the layer's diff id.
    pub(crate) async fn is_verified(&self, layer: &Layer) -> bool {
        if self.inner.verified.knows(&self.inner.index(), layer) {
            return true;
        }
        let inner = Arc::clone(&self.inner);
        let layer = layer.clone();
        let check = move || {
            let bytes_max = inner.options.limits.total_bytes_max;
            inner.verified.check(&inner.content, &inner.index(), &layer, bytes_max)
        };
        shoal_spawn::spawn_blocking(check).await.unwrap_or(false)
    }

    /// Rejects a layer whose size in the manifest is too large. The declared size limits the
    /// download, so it must be limited too.
    pub(crate) fn check_size(&self, layer: &Layer) -> Result<(), LayerError> {
        let limit = self.inner.options.limits.total_bytes_max;
        if layer.blob_bytes > limit {
            return Err(UnpackError::Limit { what: "bytes", limit }.into());
        }
        Ok(())
    }

    async fn stage(
        &self,
        layer: &Layer,
        blobs: BlobSource<'_>,
        progress: &ProgressSink,
    ) -> Result<StagedLayer, EnsureError> {
        if self.inner.content.has_blob(&layer.blob) {
            match (self.stage_local(layer, blobs, progress).await, blobs.registry()) {
                (Ok(staged), _) => return Ok(staged),
                (Err(err), Some(_)) if is_damage(&err) => {
                    let path = self.inner.content.blob_path(&layer.blob);
                    tracing::warn!(path = %path.display(), %err, "fetching a damaged blob again");
                    remove_tree(&path)?;
                }
                (Err(LayerError::BlobDigest { found, .. }), None) => {
                    let path = self.inner.content.blob_path(&layer.blob);
                    return Err(ContentError::Damaged { path, found }.into());
                }
                (Err(err), _) => return Err(err.into()),
            }
        }
        let Some(registry) = blobs.registry() else {
            let path = self.inner.content.blob_path(&layer.blob);
            return Err(ContentError::Missing { path }.into());
        };
        self.check_size(layer)?;
        self.download(layer, registry, progress).await
    }

    async fn stage_local(
        &self,
        layer: &Layer,
        blobs: BlobSource<'_>,
        progress: &ProgressSink,
    ) -> Result<StagedLayer, LayerError> {
        let file = self.inner.content.open_blob(&layer.blob)?;
        let total = layer.blob_bytes;
        let counts =
            progress.counter(&layer.blob, move |current| LayerState::Extracting { current, total });
        let input = match blobs {
            BlobSource::Archive => LayerInput::Hashed(file, layer.blob.clone()),
            BlobSource::Store | BlobSource::Registry(_) => LayerInput::File(file),
        };
        let (job, _cancel) = self.job(layer, input, Box::new(counts));
        let content = Arc::clone(&self.inner.content);
        shoal_spawn::spawn_blocking(move || stage_layer(&content, job))
            .await
            .map_err(LayerError::Thread)?
    }

    async fn download(
        &self,
        layer: &Layer,
        registry: &Registry,
        progress: &ProgressSink,
    ) -> Result<StagedLayer, EnsureError> {
        let (sender, receiver) = mpsc::channel(DOWNLOAD_CHUNKS_MAX);
        let total = layer.blob_bytes;
        let counts = progress
            .counter(&layer.blob, move |current| LayerState::Downloading { current, total });
        let (mut job, _cancel) = self.job(layer, LayerInput::Stream(receiver), Box::new(counts));
        job.keep = true;
        let content = Arc::clone(&self.inner.content);
        let staging = shoal_spawn::spawn_blocking(move || stage_layer(&content, job));
        let id = layer.blob.short().to_owned();
        let on_retry = |attempt| progress.layer(&id, LayerState::Retrying { attempt });
        let fetched = registry.blob(&layer.blob, total, sender, on_retry).await;
        if fetched.is_ok() {
            progress.layer(&id, LayerState::DownloadComplete);
        }
        let staged = staging.await.map_err(LayerError::Thread)?;
        match (fetched, staged) {
            // The download stopped because the unpacker had failed, so the unpacker's error is
            // reported.
            (Err(RegistryError::Stopped), Err(err)) => Err(err.into()),
            (Err(err), _) => Err(err.into()),
            (Ok(()), staged) => Ok(staged?),
        }
    }

    pub(crate) fn job(
        &self,
        layer: &Layer,
        source: LayerInput,
        on_bytes: Box<dyn FnMut(u64) + Send>,
    ) -> (LayerJob, CancelOnDrop) {
        let cancelled = Arc::new(AtomicBool::new(false));
        let job = LayerJob {
            source,
            blob: Some(layer.blob.clone()),
            blob_bytes: Some(layer.blob_bytes),
            diff_id: Some(layer.diff_id.clone()),
            keep: false,
            limits: self.inner.options.limits,
            cancelled: Arc::clone(&cancelled),
            on_bytes,
        };
        (job, CancelOnDrop(cancelled))
    }

    /// Unpacks a layer of an image whose snapshot is gone.
    pub(crate) async fn unpack_again(
        &self,
        layer: &Layer,
        below: &[Digest],
    ) -> Result<SnapshotInfo, LayerError> {
        let none = ProgressSink::none();
        match self.ensure_layer(layer, below, None, BlobSource::Store, &none).await {
            Ok(info) => Ok(info),
            Err(EnsureError::Layer(err)) => Err(err),
            // No registry was passed, so this error can't occur.
            Err(EnsureError::Registry(_)) => Err(LayerError::Cancelled),
        }
    }
}

/// Whether the error was caused by a damaged blob on disk, so that a fresh copy would fix it.
fn is_damage(err: &LayerError) -> bool {
    matches!(
        err,
        LayerError::BlobDigest { .. }
            | LayerError::TooLong { .. }
            | LayerError::Read(_)
            | LayerError::Unpack(UnpackError::Tar(_))
    )
}
