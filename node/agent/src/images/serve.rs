//! Gives documents and pieces to the nodes that the leader permits.

use super::link::{Link, PIECE_WAIT_MAX, blocking, locked, unavailable};
use super::stock::Stock;
use super::uploads::{Upload, Uploads};
use shoal_image::share::StepLookup;
use shoal_image::{IMAGE_LAYERS_MAX, ImageStore};
use shoal_model::digest::Digest;
use shoal_model::error::chain;
use shoal_model::images::{ImageRequest, PeerRequest, Piece, PieceHash, PieceReply};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_transport::{PeerIdentity, RpcStream, StreamError};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

/// Pieces that one frame of a watch announces.
const PIECES_PER_FRAME_MAX: usize = 1024;

/// Questions to the leader at a time about callers. They share a connection with this node's session.
const PERMITS_ASKED_MAX: usize = 16;

/// The images that this node offers now.
pub(super) struct Counter {
    store: ImageStore,
    stocks: Mutex<BTreeMap<Digest, Weak<Stock>>>,
    uploads: Mutex<Uploads>,
    opened: Instant,
    permits: Semaphore,
    pub(super) steps: std::sync::OnceLock<StepLookup>,
}

impl Counter {
    pub(super) fn new(store: ImageStore, bytes_per_second: u64) -> Self {
        let uploads = Mutex::new(Uploads::new(bytes_per_second));
        Self {
            store,
            stocks: Mutex::default(),
            uploads,
            opened: Instant::now(),
            permits: Semaphore::new(PERMITS_ASKED_MAX),
            steps: Default::default(),
        }
    }

    /// Forgets the uploads of a runtime that has ended.
    pub(super) fn reset(&self) {
        locked(&self.uploads).end_all();
    }

    /// Offers an image for as long as `stock` is in use.
    pub(super) fn display(&self, image: &Digest, stock: &Arc<Stock>) {
        let mut stocks = locked(&self.stocks);
        stocks.retain(|_, stock| stock.strong_count() > 0);
        stocks.insert(image.clone(), Arc::downgrade(stock));
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.opened.elapsed().as_micros()).unwrap_or_default()
    }

    fn displayed(&self, image: &Digest) -> Option<Arc<Stock>> {
        locked(&self.stocks).get(image)?.upgrade().filter(|stock| !stock.withdrawn.is_cancelled())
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
                let stock = self.admit(link, caller, image).await;
                stream.reply(&stock.map(|stock| stock.shelf.documents.clone())).await
            }
            Some(PeerRequest::Watch { image, mut blobs }) => {
                blobs.truncate(IMAGE_LAYERS_MAX);
                match self.admit(link, caller, image).await {
                    Ok(stock) => self.watch(&stock, blobs, stream).await,
                    Err(error) => stream.reply::<()>(&Err(error)).await,
                }
            }
            Some(PeerRequest::Step(key)) => {
                let Some(lookup) = self.steps.get() else { return Ok(()) };
                let pace = || Duration::from_micros(locked(&self.uploads).spend(self.now_us()));
                super::steps::give((&self.store, link), caller, lookup(key).await, &pace, stream)
                    .await
            }
            Some(PeerRequest::Piece { image, blob, index, hash, scarce }) => {
                let is_guest =
                    |it: &Arc<Stock>| locked(&it.guests).contains(&caller.public_key_digest);
                let stock = self.displayed(&image).filter(is_guest);
                let Some(stock) = stock else { return stream.reply::<()>(&Err(refusal())).await };
                let upload = Upload { peer: caller.node_id, hash, began_us: self.now_us() };
                let admitted = locked(&self.uploads).admit(upload, scarce);
                let wait_us = match admitted {
                    Ok(wait_us) => wait_us,
                    Err(turn) => return stream.reply(&Ok(turn)).await,
                };
                let sent =
                    timeout(PIECE_WAIT_MAX, send(stock, (blob, index, hash), wait_us, stream));
                let sent = sent.await;
                locked(&self.uploads).end(upload);
                sent.unwrap_or(Err(StreamError::Truncated))
            }
        }
    }

    async fn admit(
        &self,
        link: &Link,
        caller: &PeerIdentity,
        image: Digest,
    ) -> Result<Arc<Stock>, RpcError> {
        let stock = match self.displayed(&image) {
            Some(stock) => stock,
            None => {
                let (store, digest) = (self.store.clone(), image.clone());
                let shelf = blocking(move || store.shelf(&digest)).await?;
                let shelf = shelf.map_err(|err| unavailable(chain(&err)))?.ok_or_else(refusal)?;
                // Another call may have been faster.
                let stock = self.displayed(&image).unwrap_or_else(|| Stock::new(shelf, &[]));
                self.display(&image, &stock);
                stock
            }
        };
        let tags = stock.shelf.tags.clone();
        let _turn = self.permits.acquire().await;
        let (peer, key) = (caller.node_id, caller.public_key_digest);
        if !link.ask::<bool>(ImageRequest::Permit { peer, image, tags, key: Some(key) }).await? {
            return Err(refusal());
        }
        locked(&stock.guests).insert(key);
        Ok(stock)
    }

    /// Announces pieces until the caller ends its side.
    async fn watch(
        &self,
        stock: &Arc<Stock>,
        blobs: Vec<Digest>,
        stream: RpcStream,
    ) -> Result<(), StreamError> {
        let wanted =
            blobs.iter().zip(0_u8..).filter_map(|(it, at)| Some((stock.position(it)?, at)));
        let wanted: BTreeMap<_, _> = wanted.collect();
        let (weak, store) = (Arc::downgrade(stock), self.store.clone());
        shoal_spawn::spawn_blocking(move || {
            if let Err(err) = Stock::hash(&weak, &store, &blobs) {
                tracing::debug!(%err, "a blob can't be offered");
            }
        });
        let (mut sender, mut receiver) = stream.split();
        let (mut log, mut told) = (stock.log.subscribe(), 0);
        let announce = async {
            while log.wait_for(|log| log.len() > told).await.is_ok() {
                let news: Vec<_> =
                    log.borrow()[told..].iter().take(PIECES_PER_FRAME_MAX).copied().collect();
                told += news.len();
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
            () = stock.withdrawn.cancelled() => Ok(()),
        }
    }
}

/// Returns once the caller has the piece.
async fn send(
    stock: Arc<Stock>,
    (blob, index, hash): (Digest, u32, PieceHash),
    wait_us: u64,
    mut stream: RpcStream,
) -> Result<(), StreamError> {
    if wait_us > 0 {
        sleep(Duration::from_micros(wait_us)).await;
    }
    let Ok(Ok(piece)) = blocking(move || stock.read(&blob, index, hash)).await else {
        return stream.reply::<()>(&Err(unavailable("the piece can't be read"))).await;
    };
    stream.send(&Ok::<_, RpcError>(PieceReply::Granted)).await?;
    let (mut read, mut write) = stream.into_bytes().await?;
    write.write_all(&piece).await.map_err(StreamError::Lost)?;
    drop(piece);
    write.shutdown().await.map_err(StreamError::Lost)?;
    read.read(&mut [0]).await.map(drop).map_err(StreamError::Lost)
}

/// The same words for both cases, so that a node can't find out which images others have.
fn refusal() -> RpcError {
    RpcError::new(
        ErrorCode::NotFound,
        "the node does not have the image, or the caller may not fetch it",
    )
}
