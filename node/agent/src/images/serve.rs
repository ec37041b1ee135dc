//! Serves image documents (indexes, manifests and configurations) and blob pieces to the nodes that
//! the leader authorizes.

use super::link::{Link, blocking, piece_time_max, unavailable};
use super::piece_store::PieceStore;
use super::uploads::{Upload, Uploads};
use parking_lot::Mutex;
use shoal_image::share::StepLookup;
use shoal_image::{IMAGE_LAYERS_MAX, ImageStore};
use shoal_model::image::digest::Digest;
use shoal_model::messages::images::{
    ImageRequest, PIECE_BYTES, PeerRequest, Piece, PieceHash, PieceReply,
};
use shoal_model::primitives::error::chain;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_transport::{PeerIdentity, RpcStream, StreamError};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

/// The maximum number of pieces announced in one frame of a watch stream.
const PIECES_PER_FRAME_MAX: usize = 1024;

/// The maximum number of concurrent requests to the leader to authorize a caller. These requests
/// share a connection with this node's session.
const PERMITS_ASKED_MAX: usize = 16;

/// Serves the images that this node currently offers to other nodes.
pub(super) struct PieceServer {
    store: ImageStore,
    piece_stores: Mutex<BTreeMap<Digest, Weak<PieceStore>>>,
    uploads: Mutex<Uploads>,
    opened: Instant,
    permits: Semaphore,
    pub(super) steps: std::sync::OnceLock<StepLookup>,
}

impl PieceServer {
    pub(super) fn new(store: ImageStore, bytes_per_second: u64) -> Self {
        let uploads = Mutex::new(Uploads::new(bytes_per_second));
        Self {
            store,
            piece_stores: Mutex::default(),
            uploads,
            opened: Instant::now(),
            permits: Semaphore::new(PERMITS_ASKED_MAX),
            steps: Default::default(),
        }
    }

    /// Clears the record of active uploads, after the runtime that ran them has shut down.
    pub(super) fn reset(&self) {
        self.uploads.lock().end_all();
    }

    /// Offers an image for as long as `piece_store` is in use.
    pub(super) fn offer(&self, image: &Digest, piece_store: &Arc<PieceStore>) {
        let mut piece_stores = self.piece_stores.lock();
        piece_stores.retain(|_, piece_store| piece_store.strong_count() > 0);
        piece_stores.insert(image.clone(), Arc::downgrade(piece_store));
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.opened.elapsed().as_micros()).unwrap_or_default()
    }

    fn offered(&self, image: &Digest) -> Option<Arc<PieceStore>> {
        self.piece_stores
            .lock()
            .get(image)?
            .upgrade()
            .filter(|piece_store| !piece_store.withdrawn.is_cancelled())
    }

    pub(super) async fn serve(
        &self,
        link: &Link,
        caller: &PeerIdentity,
        mut stream: RpcStream,
    ) -> Result<(), StreamError> {
        match stream.recv().await? {
            None => Ok(()),
            Some(PeerRequest::Documents(image)) => {
                let piece_store = self.admit(link, caller, image).await;
                stream
                    .reply(&piece_store.map(|piece_store| piece_store.inventory.documents.clone()))
                    .await
            }
            Some(PeerRequest::Watch { image, mut blobs }) => {
                blobs.truncate(IMAGE_LAYERS_MAX);
                match self.admit(link, caller, image).await {
                    Ok(piece_store) => self.watch(&piece_store, blobs, stream).await,
                    Err(error) => stream.reply::<()>(&Err(error)).await,
                }
            }
            Some(PeerRequest::Step(key)) => {
                let Some(lookup) = self.steps.get() else { return Ok(()) };
                let pace = || Duration::from_micros(self.uploads.lock().spend(self.now_us()));
                super::steps::give((&self.store, link), caller, lookup(key).await, &pace, stream)
                    .await
            }
            Some(PeerRequest::Piece { image, blob, index, hash, scarce }) => {
                let is_permitted = |piece_store: &Arc<PieceStore>| {
                    piece_store.permitted_keys.lock().contains(&caller.public_key_digest)
                };
                let piece_store = self.offered(&image).filter(is_permitted);
                let Some(piece_store) = piece_store else {
                    return stream.reply::<()>(&Err(refusal())).await;
                };
                let upload = Upload { peer: caller.node_id, hash, began_us: self.now_us() };
                let admitted = self.uploads.lock().admit(upload, scarce);
                let wait_us = match admitted {
                    Ok(wait_us) => wait_us,
                    Err(turn) => return stream.reply(&Ok(turn)).await,
                };
                let sent = timeout(
                    piece_time_max(PIECE_BYTES as usize),
                    send(piece_store, (blob, index, hash), wait_us, stream),
                );
                let sent = sent.await;
                self.uploads.lock().end(upload);
                sent.unwrap_or(Err(StreamError::Truncated))
            }
        }
    }

    async fn admit(
        &self,
        link: &Link,
        caller: &PeerIdentity,
        image: Digest,
    ) -> Result<Arc<PieceStore>, RpcError> {
        let piece_store = match self.offered(&image) {
            Some(piece_store) => piece_store,
            None => {
                let store = self.store.clone();
                let digest = image.clone();
                let inventory = blocking(move || store.inventory(&digest)).await?;
                let inventory =
                    inventory.map_err(|err| unavailable(chain(&err)))?.ok_or_else(refusal)?;
                // Look for a piece store again, because a concurrent call may have offered the
                // image while the inventory was being read.
                let piece_store =
                    self.offered(&image).unwrap_or_else(|| PieceStore::new(inventory, &[]));
                self.offer(&image, &piece_store);
                piece_store
            }
        };
        let tags = piece_store.inventory.tags.clone();
        let _turn = self.permits.acquire().await;
        let peer = caller.node_id;
        let key = caller.public_key_digest;
        if !link.ask::<bool>(ImageRequest::Permit { peer, image, tags, key: Some(key) }).await? {
            return Err(refusal());
        }
        piece_store.permitted_keys.lock().insert(key);
        Ok(piece_store)
    }

    /// Announces the pieces that this node has, until the caller closes its side of the stream.
    async fn watch(
        &self,
        piece_store: &Arc<PieceStore>,
        blobs: Vec<Digest>,
        stream: RpcStream,
    ) -> Result<(), StreamError> {
        let wanted =
            blobs.iter().zip(0_u8..).filter_map(|(it, at)| Some((piece_store.position(it)?, at)));
        let wanted: BTreeMap<_, _> = wanted.collect();
        let weak = Arc::downgrade(piece_store);
        let store = self.store.clone();
        shoal_spawn::spawn_blocking(move || {
            if let Err(err) = PieceStore::hash(&weak, &store, &blobs) {
                tracing::debug!(%err, "failed to prepare a blob for other nodes");
            }
        });
        let (mut sender, mut receiver) = stream.split();
        let mut log = piece_store.log.subscribe();
        let mut sent = 0;
        let announce = async {
            while log.wait_for(|log| log.len() > sent).await.is_ok() {
                let news: Vec<_> =
                    log.borrow()[sent..].iter().take(PIECES_PER_FRAME_MAX).copied().collect();
                sent += news.len();
                let news = news.into_iter().filter_map(|(at, index, hash)| {
                    Some((Piece { blob: *wanted.get(&at)?, index }, hash))
                });
                sender.send(&Ok::<Vec<_>, RpcError>(news.collect())).await?;
            }
            Ok(())
        };
        tokio::select! {
            ended = announce => ended,
            ended = receiver.recv::<()>() => ended.map(drop),
            () = piece_store.withdrawn.cancelled() => Ok(()),
        }
    }
}

/// Sends a piece, and returns once the requesting node has received it.
async fn send(
    piece_store: Arc<PieceStore>,
    (blob, index, hash): (Digest, u32, PieceHash),
    wait_us: u64,
    mut stream: RpcStream,
) -> Result<(), StreamError> {
    if wait_us > 0 {
        sleep(Duration::from_micros(wait_us)).await;
    }
    let Ok(Ok(piece)) = blocking(move || piece_store.read(&blob, index, hash)).await else {
        return stream
            .reply::<()>(&Err(unavailable("failed to read the requested piece of the blob")))
            .await;
    };
    stream.send(&Ok::<_, RpcError>(PieceReply::Granted)).await?;
    let (mut read, mut write) = stream.into_bytes().await?;
    write.write_all(&piece).await.map_err(StreamError::Lost)?;
    drop(piece);
    write.shutdown().await.map_err(StreamError::Lost)?;
    read.read(&mut [0]).await.map(drop).map_err(StreamError::Lost)
}

/// The error both for an image that is missing and for one that the caller may not fetch, so that a
/// node can't find out which images others have.
fn refusal() -> RpcError {
    RpcError::new(
        ErrorCode::NotFound,
        "the node does not have the image, or the caller may not fetch it",
    )
}
