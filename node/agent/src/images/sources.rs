//! The calls that download image documents and pieces, from other nodes and from the registry.

use super::board::Ask;
use super::link::{Link, PIECE_WAIT_MAX, blocking, piece_time_max, stopping, unavailable};
use super::piece_store::{PieceStore, piece_bytes, pieces};
use futures_util::FutureExt as _;
use futures_util::{StreamExt, TryStreamExt};
use shoal_engine::EngineHandle;
use shoal_image::share::{Part, Upstream};
use shoal_image::{LAYERS_AT_ONCE_MAX, PullError};
use shoal_model::NodeId;
use shoal_model::image::digest::Digest;
use shoal_model::messages::images::{
    ImagePeer, PeerRequest, Piece, PieceHash, PieceReply, TakeImage,
};
use shoal_model::primitives::error::chain;
use shoal_model::rpc::{ErrorCode, Method, RpcError};
use shoal_transport::ca::sha256;
use shoal_transport::{Expect, RpcStream};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};

/// The maximum number of chunks from the registry that are queued to be split into pieces.
const CHUNKS_MAX: usize = 16;

/// How often the transfer is notified that a piece is still arriving.
const ARRIVING_PERIOD: Duration = Duration::from_secs(1);

/// An event that is sent to a transfer's main loop.
pub(super) enum News {
    Offers(NodeId, Vec<(Piece, PieceHash)>),
    /// The stream of piece offers from this node has ended.
    Gone(NodeId),
    /// A piece request has ended. The reply is `None` if the peer did not respond.
    Answer(Ask, Option<PieceReply>),
    /// A piece is arriving slowly.
    Arriving,
    /// A received piece does not match the hash that its sender announced.
    Lie(Ask),
    /// A piece has come from the registry.
    Fetched(Piece),
    RegistryFailed(RpcError),
    DiskFailed(RpcError),
}

/// Another node's bulk port.
#[derive(Clone, Copy)]
pub(super) struct Address {
    expect: Expect,
    addr: SocketAddr,
}

/// Returns the addresses at which a node may be reachable: its own address and, if it is behind a
/// NAT, its mesh address.
pub(super) fn addresses(engine: &EngineHandle, source: &ImagePeer) -> Vec<Address> {
    let ImagePeer { node_id, addr, key, .. } = *source;
    let expect = Expect::Node(node_id, key);
    let mesh = engine.overlay().and_then(|overlay| overlay.mesh_address(node_id));
    let mesh = mesh.map(|ip| SocketAddr::new(ip.into(), addr.port()));
    [Some(addr), mesh].into_iter().flatten().map(|addr| Address { expect, addr }).collect()
}

/// Opens a call to the first address in `places` that responds, and removes the addresses before it
/// from the list.
pub(super) async fn open(
    link: &Link,
    places: &mut Vec<Address>,
    request: &PeerRequest,
) -> Option<RpcStream> {
    let mut stream = dial(link, places, Method::Pieces).await?;
    stream.send(request).await.ok().map(|()| stream)
}

async fn dial(link: &Link, places: &mut Vec<Address>, method: Method) -> Option<RpcStream> {
    while let Some(Address { expect, addr }) = places.first().copied() {
        match link.bulk.open(addr, expect, method).await {
            Ok(stream) => return Some(stream),
            Err(err) => tracing::debug!(%expect, err = %chain(&err), "a node does not respond"),
        }
        places.remove(0);
    }
    None
}

pub(super) async fn answer<T: serde::de::DeserializeOwned>(stream: &mut RpcStream) -> Option<T> {
    stream.recv::<Result<T, RpcError>>().await.ok()??.ok()
}

/// Fetches the documents of an image from a node, without checking them.
pub(super) async fn documents(
    link: &Link,
    mut places: Vec<Address>,
    image: &Digest,
) -> Option<Vec<Vec<u8>>> {
    answer(&mut open(link, &mut places, &PeerRequest::Documents(image.clone())).await?).await
}

/// Tells a node to download an image, waits until it has, and returns the number of bytes that the
/// node lacked.
pub(super) async fn send_for(
    engine: &EngineHandle,
    link: &Link,
    node: ImagePeer,
    order: &TakeImage,
) -> Result<u64, RpcError> {
    let own = link.clone();
    let mut places = addresses(engine, &node);
    let order = order.clone();
    let call = async move {
        let mut stream = dial(&own, &mut places, Method::TakeImage).await?;
        stream.send(&order).await.ok()?;
        stream.recv().await.ok()?
    };
    let mut calls = tokio::task::JoinSet::new();
    calls.spawn_on(call.boxed(), &link.transfers);
    let answer = calls.join_next().await.and_then(Result::ok).flatten();
    answer.unwrap_or_else(|| Err(unavailable("the node does not respond")))
}

/// State shared by the calls of one attempt.
pub(super) struct FetchContext {
    pub(super) link: Link,
    pub(super) image: Digest,
    pub(super) parts: Vec<Arc<Part>>,
    pub(super) piece_store: Arc<PieceStore>,
    pub(super) news: mpsc::Sender<News>,
}

impl FetchContext {
    async fn emit(&self, news: News) {
        // If the receiver is gone, the attempt is over and this call is about to be dropped, so the
        // error is ignored.
        drop(self.news.send(news).await);
    }

    /// Forwards a node's piece offers to the transfer. `found` receives the address at which the
    /// node responded.
    pub(super) async fn watch(
        self: Arc<Self>,
        peer: NodeId,
        mut places: Vec<Address>,
        found: Arc<std::sync::OnceLock<Address>>,
    ) {
        let blobs = self.parts.iter().map(|part| part.blob.clone()).collect();
        let request = PeerRequest::Watch { image: self.image.clone(), blobs };
        if let Some(mut stream) = open(&self.link, &mut places, &request).await {
            places.first().map(|place| found.get_or_init(|| *place));
            while let Some(offers) = answer(&mut stream).await {
                self.emit(News::Offers(peer, offers)).await;
            }
        }
        self.emit(News::Gone(peer)).await;
    }

    /// Requests a piece, verifies it and stores it.
    pub(super) async fn ask(self: Arc<Self>, place: Option<Address>, ask: Ask) {
        let news = match self.receive(place, ask).await {
            None => News::Answer(ask, None),
            Some(Err(turn)) => News::Answer(ask, Some(turn)),
            Some(Ok(bytes)) => match self.keep(ask.piece, bytes, Some(ask.hash)).await {
                Ok(true) => News::Answer(ask, Some(PieceReply::Granted)),
                Ok(false) => News::Lie(ask),
                Err(error) => News::DiskFailed(error),
            },
        };
        self.emit(news).await;
    }

    async fn receive(
        &self,
        place: Option<Address>,
        ask: Ask,
    ) -> Option<Result<Vec<u8>, PieceReply>> {
        let Ask { piece: Piece { blob, index }, hash, scarce, .. } = ask;
        let part = self.parts.get(usize::from(blob))?;
        let image = self.image.clone();
        let blob = part.blob.clone();
        let request = PeerRequest::Piece { image, blob, index, hash, scarce };
        let began = Instant::now();
        let asked = async {
            let mut stream = open(&self.link, &mut vec![place?], &request).await?;
            Some((answer::<PieceReply>(&mut stream).await?, stream))
        };
        let (turn, stream) = timeout(PIECE_WAIT_MAX, asked).await.ok()??;
        if turn != PieceReply::Granted {
            return Some(Err(turn));
        }
        let (mut read, _write) = stream.into_bytes().await.ok()?;
        let mut bytes = vec![0; piece_bytes(part.bytes, index)];
        let (mut arrived, mut told_at) = (0, began);
        while arrived < bytes.len() {
            let deadline = began + piece_time_max(arrived);
            let count = timeout_at(deadline, read.read(&mut bytes[arrived..])).await;
            arrived += count.ok()?.ok().filter(|count| *count > 0)?;
            if told_at.elapsed() >= ARRIVING_PERIOD {
                told_at = Instant::now();
                self.emit(News::Arriving).await;
            }
        }
        Some(Ok(bytes))
    }

    /// Stores a piece. Returns false if the bytes do not have the expected hash.
    async fn keep(
        &self,
        piece: Piece,
        bytes: Vec<u8>,
        expected: Option<PieceHash>,
    ) -> Result<bool, RpcError> {
        let part = self.parts.get(usize::from(piece.blob)).cloned().ok_or_else(stopping)?;
        let piece_store = Arc::clone(&self.piece_store);
        let kept = blocking(move || {
            let hash = sha256(&bytes);
            if expected.is_some_and(|expected| expected != hash) {
                return Ok(false);
            }
            piece_store.put(&part, piece.index, &bytes, hash).map(|()| true)
        });
        kept.await?.map_err(|err| unavailable(chain(&err)))
    }

    /// Downloads every blob from the registry, starting at the blob's first missing piece.
    pub(super) async fn fetch(&self, upstream: &Upstream) {
        let mut blobs = Vec::new();
        for (part, blob) in self.parts.iter().zip(0..) {
            blobs.push(self.fetch_blob(upstream, blob, part));
        }
        let all = futures_util::stream::iter(blobs).buffer_unordered(LAYERS_AT_ONCE_MAX);
        if let Err(news) = all.try_collect::<()>().await {
            self.emit(news).await;
        }
    }

    async fn fetch_blob(&self, upstream: &Upstream, blob: u8, part: &Part) -> Result<(), News> {
        let offset = part.whole();
        if offset == part.bytes {
            return Ok(());
        }
        let (sender, mut chunks) = mpsc::channel(CHUNKS_MAX);
        let download = async {
            let ended = upstream.blob(&part.blob, (offset, part.bytes), sender).await;
            ended.map_err(|err| News::RegistryFailed(registry_error(&err.into())))
        };
        let cut = async {
            let mut index = pieces(offset);
            let mut buffer = Vec::new();
            while let Some(Ok(chunk)) = chunks.recv().await {
                buffer.extend_from_slice(&chunk);
                while let length @ 1.. = piece_bytes(part.bytes, index)
                    && buffer.len() >= length
                {
                    let piece = Piece { blob, index };
                    let rest = buffer.split_off(length);
                    let bytes = std::mem::replace(&mut buffer, rest);
                    self.keep(piece, bytes, None).await.map_err(News::DiskFailed)?;
                    self.emit(News::Fetched(piece)).await;
                    index += 1;
                }
                if index == pieces(part.bytes) && !buffer.is_empty() {
                    let reason =
                        format!("layer {} is longer than its manifest specifies", part.blob);
                    return Err(News::RegistryFailed(unavailable(reason)));
                }
            }
            Ok(())
        };
        tokio::try_join!(download, cut).map(drop)
    }
}

pub(super) fn registry_error(err: &PullError) -> RpcError {
    let code = if err.is_retryable() { ErrorCode::Unavailable } else { ErrorCode::NotFound };
    RpcError::new(code, chain(err))
}
