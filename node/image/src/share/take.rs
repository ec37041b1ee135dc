//! Receives an image whose blobs arrive in any order. Each layer is unpacked as far as the start of
//! its blob has arrived without gaps.

use super::outline::Outline;
use crate::content::{ContentError, TmpPath, sync_dir};
use crate::image::Layer;
use crate::index::{ImageRecord, Index, KeepReason};
use crate::layer::{DOWNLOAD_CHUNKS_MAX, LayerError, LayerInput, StagedLayer, stage_layer};
use crate::store::{Hold, ImageStore, LAYERS_AT_ONCE_MAX, layer_names};
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use shoal_model::image::digest::Digest;
use shoal_model::image::hash::Hasher;
use shoal_model::image::reference::Reference;
use shoal_tree::disk::Pace;
use shoal_tree::disk::READ_BYTES;
use shoal_tree::disk::{WRITE_BACK_BYTES, start_write_back};
use shoal_tree::unpack::UnpackError;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// Before its digest is checked, a blob may unpack to this many times its size, plus
/// [`UNCHECKED_BYTES`].
const UNCHECKED_RATIO_MAX: u64 = 20;
const UNCHECKED_BYTES: u64 = 64 << 20;

/// An image that is being received. Completed layers are kept as long as this value lives.
#[derive(Debug)]
pub struct Intake {
    store: ImageStore,
    outline: Outline,
    _hold: Hold,
}

/// A blob that is being received, in a temporary file that is deleted when its last user drops it.
#[derive(Debug)]
pub struct Part {
    pub blob: Digest,
    pub bytes: u64,
    file: File,
    pace: Pace,
    path: TmpPath,
    /// The length of the blob's complete prefix, which will not change any more.
    whole: watch::Sender<u64>,
}

/// The names that a new image gets.
#[derive(Debug, Clone)]
pub struct Naming {
    /// The image's name. If that has a tag and no digest, the image gets the tag.
    pub name: Reference,
    /// Whether no registry is known to have the image.
    pub home_made: bool,
}

/// Why an image could not be received.
#[derive(Debug, thiserror::Error)]
pub enum TakeError {
    /// The received data is bad. Another source may have a good copy.
    #[error("failed to get layer {blob}")]
    Bytes {
        blob: Digest,
        #[source]
        err: LayerError,
    },
    /// The failure is local to this machine.
    #[error(transparent)]
    Local(#[from] LayerError),
}

impl From<ContentError> for TakeError {
    fn from(err: ContentError) -> Self {
        Self::Local(err.into())
    }
}

impl Part {
    /// Writes `bytes` at `offset`. Blocks. Bytes that [`Self::mark_whole`] has declared complete
    /// must not be written again.
    ///
    /// # Errors
    /// The disk is full, or fails.
    pub fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), ContentError> {
        let admitted = self.pace.admit(&self.file, bytes.len() as u64);
        let written = admitted.and_then(|()| self.file.write_all_at(bytes, offset));
        written.map_err(|err| ContentError::io("write", &self.path.0, err))
    }

    /// Marks the first `bytes` as complete, so that they can be unpacked. Blocks.
    pub fn mark_whole(&self, bytes: u64) {
        let before = self.whole.send_replace(bytes.min(self.bytes));
        if before / WRITE_BACK_BYTES < bytes / WRITE_BACK_BYTES {
            start_write_back(&self.file);
        }
    }

    /// How many bytes at the start `mark_whole` has declared complete.
    pub fn whole(&self) -> u64 {
        *self.whole.borrow()
    }

    /// Returns the temporary file, so that the bytes written so far can be read.
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Waits for all bytes, and hashes them.
    async fn digest(self: Arc<Self>) -> io::Result<Digest> {
        let (sender, mut chunks) = mpsc::channel::<io::Result<Bytes>>(1);
        let mut hasher = Hasher::new(self.blob.algorithm());
        let hash = async move {
            while let Some(chunk) = chunks.recv().await {
                hasher.update(&chunk?);
            }
            Ok(hasher.finish())
        };
        tokio::join!(hash, self.feed(sender)).0
    }

    /// Sends the bytes in order, as they are marked complete.
    async fn feed(self: Arc<Self>, sender: mpsc::Sender<io::Result<Bytes>>) {
        let mut whole = self.whole.subscribe();
        let mut offset = 0;
        while offset < self.bytes {
            let more = async { whole.wait_for(|whole| *whole > offset).await.map(|it| *it) };
            let end = tokio::select! {
                end = more => end.unwrap_or(offset).min(offset + READ_BYTES as u64),
                () = sender.closed() => return,
            };
            let part = Arc::clone(&self);
            let read = shoal_spawn::spawn_blocking(move || {
                let mut chunk = vec![0; (end - offset) as usize];
                part.file.read_exact_at(&mut chunk, offset).map(|()| Bytes::from(chunk))
            });
            if sender.send(read.await.unwrap_or_else(|err| Err(err.into()))).await.is_err() {
                return;
            }
            offset = end;
        }
    }
}

impl ImageStore {
    /// Starts to receive an image. Blocks.
    pub fn intake(&self, outline: Outline) -> Intake {
        let mut names = layer_names(&outline.layers);
        names.extend(outline.documents.iter().map(|(digest, _)| digest.clone()));
        Intake { store: self.clone(), _hold: self.inner.hold(names), outline }
    }
}

impl Intake {
    /// Returns the outline of the image that is being received.
    pub fn outline(&self) -> &Outline {
        &self.outline
    }

    /// Whether the store already has an image with the same files and configuration, perhaps in
    /// different blobs.
    fn is_known(&self) -> bool {
        let record = self.store.inner.index().images.get(&self.outline.id).cloned();
        let content = &self.store.inner.content;
        record.is_some_and(|record| record.layers.iter().all(|layer| content.has_blob(&layer.blob)))
    }

    /// Creates an empty part for each blob that the store lacks, lowest layer first. Blocks.
    ///
    /// # Errors
    /// The disk has no space for them, or fails.
    pub fn parts(&self) -> Result<Vec<Arc<Part>>, ContentError> {
        let content = &self.store.inner.content;
        let mut parts = Vec::<Arc<Part>>::new();
        let disk = nix::sys::statvfs::statvfs(content.root());
        let disk = disk.map_err(|err| ContentError::io("measure", content.root(), err.into()))?;
        let (mut free, known) = (disk.blocks_free() * disk.fragment_size(), self.is_known());
        for layer in self.outline.layers.iter().filter(|_| !known) {
            if content.has_blob(&layer.blob) || parts.iter().any(|part| part.blob == layer.blob) {
                continue;
            }
            let full = || ContentError::DiskFull { path: content.blob_path(&layer.blob) };
            free = free.checked_sub(layer.blob_bytes).ok_or_else(full)?;
            let path = TmpPath(content.tmp_path());
            let file = File::create_new(&path.0);
            let file = file.map_err(|err| ContentError::io("create", &path.0, err))?;
            let blob = layer.blob.clone();
            let bytes = layer.blob_bytes;
            parts.push(Arc::new(Part {
                blob,
                bytes,
                file,
                path,
                pace: Pace::default(),
                whole: watch::Sender::new(0),
            }));
        }
        Ok(parts)
    }

    /// Unpacks and verifies the layers while `parts` are being written, and then adds the image to
    /// the list. Dropping the future leaves no image.
    ///
    /// # Errors
    /// [`TakeError`].
    pub fn complete<'a>(
        &'a self,
        parts: &'a [Arc<Part>],
        naming: &'a Naming,
    ) -> BoxFuture<'a, Result<(), TakeError>> {
        Box::pin(async move {
            let known = parts.is_empty() && self.is_known();
            let layers = if known { None } else { Some(self.layers(parts).await?) };
            let inner = Arc::clone(&self.store.inner);
            let outline = self.outline.clone();
            let naming = naming.clone();
            let listed = shoal_spawn::spawn_blocking(move || {
                for (_, bytes) in &outline.documents {
                    inner.content.put_document(bytes)?;
                }
                inner.change(|index| list(index, &outline, layers, naming))
            });
            Ok(listed.await.map_err(LayerError::Thread)??)
        })
    }

    async fn layers(&self, parts: &[Arc<Part>]) -> Result<Vec<Layer>, TakeError> {
        let mut stages: Vec<BoxFuture<'_, _>> = Vec::new();
        for layer in &self.outline.layers {
            stages.push(Box::pin(self.stage(layer, parts)));
        }
        let mut staged = futures_util::stream::iter(stages).buffered(LAYERS_AT_ONCE_MAX);
        let mut layers = self.outline.layers.clone();
        let mut below = Vec::new();
        for layer in &mut layers {
            let info = match staged.next().await.transpose()?.flatten() {
                None => self.store.unpack_again(layer, &below).await?,
                Some((staged, part)) => {
                    let info = staged.info.clone();
                    let inner = Arc::clone(&self.store.inner);
                    let chain = layer.chain_id.clone();
                    let below = below.clone();
                    let alone = inner.layer_lock(&chain).lock_owned().await;
                    let commit = shoal_spawn::spawn_blocking(move || {
                        let _alone = alone;
                        // Committing the layer also syncs the part's file to disk.
                        inner.content.commit_layer(staged, &chain, &below)?;
                        let path = inner.content.blob_path(&part.blob);
                        match std::fs::hard_link(&part.path.0, &path) {
                            Err(err) if err.kind() != io::ErrorKind::AlreadyExists => {
                                Err(ContentError::io("link", path, err))
                            }
                            _ => sync_dir(&inner.content.blobs_dir(part.blob.algorithm())),
                        }
                    });
                    commit.await.map_err(LayerError::Thread)??;
                    info
                }
            };
            layer.unpacked_bytes = info.bytes;
            below.push(layer.chain_id.clone());
        }
        Ok(layers)
    }

    /// Unpacks and verifies a layer from its part. Returns `None` if the layer has no part because
    /// the store already has the blob.
    async fn stage(
        &self,
        layer: &Layer,
        parts: &[Arc<Part>],
    ) -> Result<Option<(StagedLayer, Arc<Part>)>, TakeError> {
        let Some(part) = parts.iter().find(|part| part.blob == layer.blob) else { return Ok(None) };
        // Until the digest is checked, the bytes may be a decompression bomb from a peer.
        let trusted =
            part.bytes.saturating_mul(UNCHECKED_RATIO_MAX).saturating_add(UNCHECKED_BYTES);
        let mut staged = self.unpack(layer, part, trusted).await;
        if let Err(LayerError::Unpack(UnpackError::Limit { .. } | UnpackError::DiskFull { .. })) =
            staged
        {
            let found = Arc::clone(part).digest().await.map_err(LayerError::Read)?;
            staged = if found == part.blob {
                self.unpack(layer, part, u64::MAX).await
            } else {
                Err(LayerError::BlobDigest { expected: part.blob.clone(), found })
            };
        }
        match staged {
            Ok(staged) => Ok(Some((staged, Arc::clone(part)))),
            Err(
                err @ (LayerError::Content(_)
                | LayerError::Thread(_)
                | LayerError::Unpack(UnpackError::DiskFull { .. })),
            ) => Err(err.into()),
            Err(err) => Err(TakeError::Bytes { blob: layer.blob.clone(), err }),
        }
    }

    async fn unpack(
        &self,
        layer: &Layer,
        part: &Arc<Part>,
        bytes_max: u64,
    ) -> Result<StagedLayer, LayerError> {
        let (sender, receiver) = mpsc::channel(DOWNLOAD_CHUNKS_MAX / 4);
        let (mut job, _cancel) =
            self.store.job(layer, LayerInput::Stream(receiver), Box::new(|_| {}));
        job.limits.total_bytes_max = job.limits.total_bytes_max.min(bytes_max);
        let mut feed = tokio::task::JoinSet::new();
        feed.spawn(Arc::clone(part).feed(sender).boxed());
        let content = Arc::clone(&self.store.inner.content);
        let staged = shoal_spawn::spawn_blocking(move || stage_layer(&content, job)).await;
        staged.map_err(LayerError::Thread)?
    }
}

/// Adds the received image to the image list. An image that a user brought to this node remains
/// marked as the user's. Without `layers`, the image's existing record is kept.
fn list(
    index: &mut Index,
    outline: &Outline,
    layers: Option<Vec<Layer>>,
    Naming { name, home_made }: Naming,
) -> Result<(), ContentError> {
    let Outline { id, manifest, documents, .. } = outline;
    let is_new = !index.images.contains_key(id) || *index.standing(id) != KeepReason::Listed;
    if let Some(layers) = layers {
        index.images.insert(id.clone(), ImageRecord { manifest: manifest.clone(), layers });
    }
    let gone = || ContentError::Missing { path: id.to_string().into() };
    let is_same = index.images.get(id).ok_or_else(gone)?.manifest == *manifest;
    let top = documents.first().map_or(manifest, |(digest, _)| digest);
    let notes = index.notes_mut(id);
    notes.standing = KeepReason::Listed;
    let shared = &mut notes.shared;
    if is_same {
        let indexes = documents.iter().map(|(digest, _)| digest).take_while(|it| *it != manifest);
        shared.indexes.extend(indexes.cloned());
    } else {
        shared.twins.insert(top.clone());
    }
    if is_new {
        (shared.borrowed, shared.home_made) = (true, home_made);
    }
    if shared.borrowed {
        index.digests.insert(name.with_digest(top.clone()), id.clone());
    }
    if name.digest().is_none() {
        index.move_name(name, id, false);
    }
    Ok(())
}
