//! Downloads one image to this node, from the sources that the leader specifies.

use super::board::Board;
use super::link::{Link, blocking, stopping, unavailable};
use super::piece_store::{PieceStore, piece_bytes, pieces};
use super::policy::{Course, course};
use super::serve::PieceServer;
use super::sources::{self, Address, FetchContext, News, addresses, registry_error};
use futures_util::FutureExt as _;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use shoal_backoff::Backoff;
use shoal_engine::EngineHandle;
use shoal_image::RegistryAuth;
use shoal_image::share::{Intake, Inventory, Naming, Outline, Purpose, TakeError, Upstream};
use shoal_model::NodeId;
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use shoal_model::messages::images::{
    DownloadPlan, DownloadState, ImageRequest, Piece, PieceReply, RegistryUse, STARVED_AFTER_MS,
};
use shoal_model::primitives::error::chain;
use shoal_model::rpc::{ErrorCode, RpcError};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

/// The initial pause between two requests to the leader. It doubles up to `ASKING_PAUSE_MAX`.
const ASKING_PAUSE_FIRST: Duration = Duration::from_millis(25);
const ASKING_PAUSE_MAX: Duration = Duration::from_millis(400);
/// How often the transfer checks whether its pauses have expired, and whether to use the registry.
const TICK: Duration = Duration::from_millis(25);
/// The delay before subscribing to a node's piece offers again.
const WATCH_PAUSE: Duration = Duration::from_millis(100);
/// The timeout for fetching an image's documents, including the time to connect to a node behind a
/// NAT.
const DOCUMENTS_WAIT_MAX: Duration = Duration::from_secs(5);
/// The maximum number of nodes whose piece offers are watched at a time, not counting origins.
const WATCHED_MAX: usize = 16;
/// The maximum number of attempts that may fail with a corrupt blob.
const ATTEMPTS_MAX: usize = 5;
/// Maximum number of documents of an image: indexes, and a manifest and a configuration for each
/// platform.
const DOCUMENTS_MAX: usize = 128;
/// A transfer that receives fewer bytes than this within [`STARVED_AFTER_MS`] is reported to the
/// leader as making no progress.
const PROGRESS_BYTES_MIN: u64 = 2 << 20;
const NEWS_MAX: usize = 64;

/// A request to fetch an image.
#[derive(Clone, PartialEq)]
pub(super) struct Order {
    pub(super) image: Digest,
    pub(super) name: Reference,
    pub(super) purpose: Purpose,
    /// Set if the registry may be used. The inner value is the credentials, if any.
    pub(super) registry: Option<Option<RegistryAuth>>,
}

/// Why a transfer has failed.
#[derive(Clone)]
pub(super) enum Failure {
    /// The caller must fall back to a plain pull, because the cluster does not share images or a
    /// layer from the registry is corrupt.
    PullInstead(RpcError),
    Final(RpcError),
}

impl From<RpcError> for Failure {
    fn from(error: RpcError) -> Self {
        Self::Final(error)
    }
}

pub(super) struct Transfer {
    engine: EngineHandle,
    link: Link,
    order: Order,
    state: Mutex<State>,
    /// The total number of bytes that this node has received in all transfers.
    received_bytes: Arc<AtomicU64>,
}

struct State {
    guide: Option<DownloadPlan>,
    home_made: bool,
    registry: RegistryUse,
    upstream: Option<Arc<Upstream>>,
    registry_failure: Option<RpcError>,
    dropped: Vec<NodeId>,
    /// When data last arrived.
    fed: Instant,
    /// When the transfer last made real progress, and the bytes that it had then.
    progress: (Instant, u64),
    from_peers: u64,
    from_registry: u64,
}

impl Transfer {
    pub(super) fn new(
        engine: EngineHandle,
        link: Link,
        order: Order,
        received_bytes: Arc<AtomicU64>,
    ) -> Arc<Self> {
        let state = State {
            guide: None,
            home_made: false,
            registry: order.registry.as_ref().map_or(RegistryUse::Unable, |_| RegistryUse::Able),
            upstream: None,
            registry_failure: None,
            dropped: Vec::new(),
            fed: Instant::now(),
            progress: (Instant::now(), 0),
            from_peers: 0,
            from_registry: 0,
        };
        Arc::new(Self { engine, link, order, state: Mutex::new(state), received_bytes })
    }

    /// Runs the transfer, and returns how many bytes of layers were received.
    pub(super) async fn run(self: &Arc<Self>, piece_server: &PieceServer) -> Result<u64, Failure> {
        self.ask_leader().await?;
        let ended = tokio::select! {
            ended = self.bring(piece_server) => ended,
            failure = self.keep_asking() => Err(failure),
        };
        if ended.is_err() {
            // Tell the leader that this node has given up, so that the next node can use the
            // registry without waiting for this one.
            self.state.lock().registry = RegistryUse::Unable;
            drop(self.ask_leader().await);
        }
        ended?;
        let State { from_peers, from_registry, .. } = *self.state.lock();
        let image = self.order.name.familiar();
        tracing::info!(image, from_peers, from_registry, "received an image");
        Ok(from_peers + from_registry)
    }

    async fn keep_asking(&self) -> Failure {
        let mut backoff = Backoff::new(ASKING_PAUSE_FIRST, ASKING_PAUSE_MAX);
        loop {
            sleep(backoff.next_pause()).await;
            if let Err(failure) = self.ask_leader().await {
                return failure;
            }
        }
    }

    /// Queries the leader about this transfer. Fails if the image can't be obtained through the
    /// cluster, or is no longer needed.
    async fn ask_leader(&self) -> Result<(), Failure> {
        let want = {
            let state = self.state.lock();
            DownloadState {
                image: self.order.image.clone(),
                name: self.order.name.clone(),
                registry: state.registry,
                starved: state.progress.0.elapsed() >= Duration::from_millis(STARVED_AFTER_MS),
                dropped: state.dropped.clone(),
            }
        };
        let guide = match self.link.ask(ImageRequest::Download(want)).await {
            Ok(guide) => Some(guide),
            Err(error) if error.code.is_retryable() => None,
            Err(error) if error.code == ErrorCode::PermissionDenied => return Err(error.into()),
            Err(error) => return Err(Failure::PullInstead(error)),
        };
        let mut state = self.state.lock();
        state.home_made =
            guide.as_ref().map_or(state.home_made, |guide: &DownloadPlan| guide.home_made);
        state.guide = guide;
        Ok(())
    }

    /// Decides how to use the registry. Returns true if this node should fetch from it now.
    fn steer(&self) -> Result<bool, RpcError> {
        let mut state = self.state.lock();
        match course(state.guide.as_ref(), state.registry, state.idle_ms()) {
            Course::Stay => Ok(false),
            Course::Fetch => {
                state.registry = RegistryUse::Fetching;
                Ok(true)
            }
            Course::GiveUp => {
                let name = self.order.name.familiar();
                let lack = match state.dropped.len() {
                    0 => format!("no reachable node has image `{name}` for this platform"),
                    _ => format!("the nodes that have image `{name}` sent incorrect data"),
                };
                Err(match &state.registry_failure {
                    Some(error) => RpcError::new(error.code, format!("{error}; {lack}")),
                    None => RpcError::new(ErrorCode::NotFound, lack),
                })
            }
        }
    }

    async fn bring(self: &Arc<Self>, piece_server: &PieceServer) -> Result<(), Failure> {
        let store = self.engine.image_store().clone();
        let image = self.order.image.clone();
        let purpose = self.order.purpose;
        // An image that is already here may still lack its tag, so the transfer goes on with the
        // local documents.
        let own = move || {
            Outline::read(&image, &store.inventory(&image).ok()??.documents, purpose).ok()?
        };
        let outline = match blocking(own).await? {
            Some(outline) => outline,
            None => self.outline().await?,
        };
        let store = self.engine.image_store().clone();
        let intake = Arc::new(blocking(move || store.intake(outline)).await?);
        let mut failure = stopping();
        for _ in 0..ATTEMPTS_MAX {
            let Some((voucher, error)) = self.attempt(piece_server, &intake).await? else {
                return Ok(());
            };
            let Some(voucher) = voucher else { return Err(Failure::PullInstead(error)) };
            self.drop_peer(voucher, &error.message);
            failure = error;
        }
        Err(Failure::PullInstead(failure))
    }

    /// Fetches the image's documents (indexes, manifests and configurations). They are requested
    /// from the origins, and also from the registry if it is this node's turn to use it.
    async fn outline(self: &Arc<Self>) -> Result<Outline, RpcError> {
        let from_registry = async {
            loop {
                if self.steer()?
                    && let Some(outline) = self.open_upstream().await
                {
                    return Ok(outline);
                }
                sleep(TICK).await;
            }
        };
        let from_peers = async {
            loop {
                if let Some(outline) = self.outline_of_peers().await? {
                    return Ok(outline);
                }
                sleep(TICK).await;
            }
        };
        let outline: Result<_, RpcError> = tokio::select! {
            outline = from_registry => outline,
            outline = from_peers => outline,
        };
        let mut state = self.state.lock();
        state.restart_clocks();
        if state.registry == RegistryUse::Fetching && state.upstream.is_none() {
            state.registry = RegistryUse::Able;
        }
        outline
    }

    async fn outline_of_peers(&self) -> Result<Option<Outline>, RpcError> {
        let image = &self.order.image;
        let mut calls = FuturesUnordered::new();
        let sources = self.state.lock().guide.clone().unwrap_or_default().sources;
        for source in sources.iter().filter(|source| source.origin) {
            let call = sources::documents(&self.link, addresses(&self.engine, source), image);
            calls.push(timeout(DOCUMENTS_WAIT_MAX, call));
        }
        while let Some(answer) = calls.next().await {
            let mut documents = answer.ok().flatten().unwrap_or_default();
            documents.truncate(DOCUMENTS_MAX);
            // Only documents that were verified against the digest are parsed, so a parse error
            // means that the image itself is invalid.
            let outline = Outline::read(image, &documents, self.order.purpose).map_err(|err| {
                let name = self.order.name.familiar();
                RpcError::new(
                    ErrorCode::NotFound,
                    format!("`{name}` can't be used: {}", chain(&err)),
                )
            })?;
            if outline.is_some() {
                return Ok(outline);
            }
        }
        Ok(None)
    }

    async fn open_upstream(&self) -> Option<Outline> {
        let name = self.order.name.with_digest(self.order.image.clone());
        let auth = self.order.registry.clone().flatten();
        let opened = self.engine.image_store().upstream(&name, auth).await;
        let mut state = self.state.lock();
        match opened {
            Ok((upstream, outline)) => {
                state.upstream = Some(Arc::new(upstream));
                Some(outline)
            }
            Err(err) => {
                state.lose_registry(registry_error(&err));
                None
            }
        }
    }

    async fn fetch(self: Arc<Self>, context: Arc<FetchContext>) {
        if self.state.lock().upstream.is_none() {
            self.open_upstream().await;
        }
        let upstream = self.state.lock().upstream.clone();
        if let Some(upstream) = upstream {
            context.fetch(&upstream).await;
        }
    }

    /// Fetches the missing blobs. Returns `Some` if a blob was corrupt. It contains the node at
    /// fault, or no node if the registry is at fault.
    async fn attempt(
        self: &Arc<Self>,
        piece_server: &PieceServer,
        intake: &Arc<Intake>,
    ) -> Result<Option<(Option<NodeId>, RpcError)>, Failure> {
        let own = Arc::clone(intake);
        let parts = blocking(move || own.parts()).await?.map_err(|err| unavailable(chain(&err)))?;
        let outline = intake.outline();
        let image = self.order.image.clone();
        let inventory = Inventory {
            documents: outline.documents(),
            blobs: outline.layers().iter().map(|layer| layer.blob.clone()).collect(),
            tags: vec![self.order.name.clone()],
        };
        let piece_store = PieceStore::new(inventory, &parts);
        piece_server.offer(&image, &piece_store);
        let withdrawal = piece_store.withdrawn.clone().drop_guard();
        let board =
            Board::new(parts.iter().map(|part| pieces(part.bytes)).collect(), rand::random());
        let (sender, news) = mpsc::channel(NEWS_MAX);
        let link = self.link.clone();
        let context =
            Arc::new(FetchContext { link, image, parts: parts.clone(), piece_store, news: sender });
        let watches = BTreeMap::new();
        let calls = JoinSet::new();
        let began = Instant::now();
        let mut gathering = Gathering { transfer: self, context, board, watches, calls, began };
        let naming =
            Naming { name: self.order.name.clone(), home_made: self.state.lock().home_made };
        let ended = tokio::select! {
            ended = intake.complete(&parts, &naming) => ended,
            failure = gathering.run(news) => return Err(failure),
        };
        match &ended {
            Ok(()) => drop(withdrawal.disarm()),
            Err(TakeError::Local(err)) => return Err(unavailable(chain(err)).into()),
            Err(err @ TakeError::Bytes { blob, .. }) => {
                let at = parts.iter().zip(0..).find(|(part, _)| part.blob == *blob);
                let voucher = at.and_then(|(_, at)| gathering.board.voucher(at));
                return Ok(Some((voucher, unavailable(chain(err)))));
            }
        }
        Ok(None)
    }

    fn drop_peer(&self, node_id: NodeId, reason: &str) {
        let mut state = self.state.lock();
        if !state.dropped.contains(&node_id) {
            let image = self.order.name.familiar();
            tracing::warn!(%node_id, image, reason, "no longer fetching an image from this node");
            state.dropped.push(node_id);
            state.restart_clocks();
        }
    }
}

impl State {
    fn idle_ms(&self) -> u64 {
        u64::try_from(self.fed.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn restart_clocks(&mut self) {
        self.fed = Instant::now();
        self.progress = (self.fed, self.from_peers + self.from_registry);
    }

    fn lose_registry(&mut self, error: RpcError) {
        (self.registry, self.upstream) = (RegistryUse::Unable, None);
        self.registry_failure = Some(error);
    }
}

/// The main loop of one download attempt. Dropping it cancels the attempt's calls.
struct Gathering<'a> {
    transfer: &'a Arc<Transfer>,
    context: Arc<FetchContext>,
    board: Board,
    watches: BTreeMap<NodeId, Watch>,
    calls: JoinSet<()>,
    began: Instant,
}

enum Watch {
    Open(AbortHandle, Arc<OnceLock<Address>>),
    Ended(Instant),
}

impl Gathering<'_> {
    /// Fetches pieces, and only returns if they can't be obtained.
    async fn run(&mut self, mut news: mpsc::Receiver<News>) -> Failure {
        if self.transfer.state.lock().registry == RegistryUse::Fetching {
            self.fetch();
        }
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut batch = Vec::new();
        loop {
            let handled = tokio::select! {
                _ = news.recv_many(&mut batch, NEWS_MAX) => batch.drain(..).try_for_each(|it| self.hear(it)),
                _ = ticks.tick() => self.look_around(),
            };
            if let Err(failure) = handled {
                return failure;
            }
            while let Some(ask) = self.board.next(self.now_ms()) {
                let place = match self.watches.get(&ask.peer) {
                    Some(Watch::Open(_, place)) => place.get().copied(),
                    Some(Watch::Ended(_)) | None => None,
                };
                self.calls.spawn(Arc::clone(&self.context).ask(place, ask).boxed());
            }
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn fetch(&mut self) {
        self.calls.spawn(Arc::clone(self.transfer).fetch(Arc::clone(&self.context)).boxed());
    }

    fn hear(&mut self, news: News) -> Result<(), Failure> {
        let now_ms = self.now_ms();
        match news {
            News::Offers(peer, offers) => {
                for (piece, hash) in offers {
                    self.board.offer(peer, piece, hash, now_ms);
                }
            }
            News::Gone(peer) => self.part_with(peer),
            News::Answer(ask, turn) => {
                self.board.answered(ask, turn, now_ms);
                if turn == Some(PieceReply::Granted) {
                    self.count(ask.piece, |state| &mut state.from_peers);
                }
            }
            News::Arriving => self.transfer.state.lock().fed = Instant::now(),
            News::Lie(ask) => {
                self.board.answered(ask, None, now_ms);
                self.transfer
                    .drop_peer(ask.peer, "a piece of the image does not match its announced hash");
                self.part_with(ask.peer);
            }
            News::Fetched(piece) => {
                self.board.got(piece);
                self.count(piece, |state| &mut state.from_registry);
            }
            News::RegistryFailed(error) => {
                let mut state = self.transfer.state.lock();
                state.lose_registry(error.clone());
                // If no other node is an origin, fall back to a plain pull, which also tries the
                // mirrors after the one that has failed.
                if state.guide.iter().flat_map(|guide| &guide.sources).all(|source| !source.origin)
                {
                    return Err(Failure::PullInstead(error));
                }
            }
            News::DiskFailed(error) => return Err(error.into()),
        }
        Ok(())
    }

    fn count(&self, piece: Piece, piece_server: fn(&mut State) -> &mut u64) {
        let blob = self.context.parts.get(usize::from(piece.blob)).map_or(0, |part| part.bytes);
        let mut state = self.transfer.state.lock();
        let bytes = piece_bytes(blob, piece.index) as u64;
        *piece_server(&mut state) += bytes;
        self.transfer.received_bytes.fetch_add(bytes, Ordering::Relaxed);
        state.fed = Instant::now();
        if state.from_peers + state.from_registry >= state.progress.1 + PROGRESS_BYTES_MIN {
            state.restart_clocks();
        }
    }

    fn part_with(&mut self, peer: NodeId) {
        self.board.part_with(peer);
        if let Some(Watch::Open(call, _)) = self.watches.insert(peer, Watch::Ended(Instant::now()))
        {
            call.abort();
        }
    }

    /// Adapts the transfer to the leader's newest download plan.
    fn look_around(&mut self) -> Result<(), Failure> {
        while self.calls.try_join_next().is_some() {}
        if self.board.is_complete() {
            // All pieces have arrived, so the time spent unpacking must not count as a stall.
            self.transfer.state.lock().restart_clocks();
            return Ok(());
        }
        if self.transfer.steer()? {
            self.fetch();
        }
        let (guide, dropped, idle_ms) = {
            let state = self.transfer.state.lock();
            (state.guide.clone().unwrap_or_default(), state.dropped.clone(), state.idle_ms())
        };
        if idle_ms >= STARVED_AFTER_MS
            && let Some(blocker) = self.board.blocker()
        {
            self.transfer.drop_peer(
                blocker,
                "the node's list of pieces differs from those of other nodes, and it does not \
                     send the pieces",
            );
            self.part_with(blocker);
        }
        self.watches.retain(|_, it| !matches!(it, Watch::Ended(at) if at.elapsed() >= WATCH_PAUSE));
        for source in guide.sources.iter().filter(|source| !dropped.contains(&source.node_id)) {
            let peer = source.node_id;
            match self.watches.get(&peer) {
                Some(Watch::Open(..)) => {}
                None if source.origin || self.watches.len() < WATCHED_MAX => {
                    let places = addresses(&self.transfer.engine, source);
                    let found = Arc::default();
                    let watch = Arc::clone(&self.context).watch(peer, places, Arc::clone(&found));
                    self.watches.insert(peer, Watch::Open(self.calls.spawn(watch.boxed()), found));
                }
                Some(Watch::Ended(_)) | None => continue,
            }
            self.board.meet(peer, source.origin);
        }
        Ok(())
    }
}
