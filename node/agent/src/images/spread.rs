//! The handle for image distribution. It fetches images for tasks, resolves names, pushes to the
//! cluster, and serves the bulk port.

use super::controller::ImageController;
use super::leftovers::{StackCaches, Sweeper};
use super::link::{Link, blocking, stopping, unavailable};
use super::names;
use super::needs::NeedsFile;
use super::policy::SpreadOptions;
use super::serve::PieceServer;
use super::transfer::{Failure, Order, Transfer};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use shoal_engine::{EngineHandle, Event, EventType};
use shoal_image::share::{Purpose, Step, StepLookup};
use shoal_image::{Algorithm, Distribution, Layer, RegistryAuth};
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use shoal_model::messages::images::{
    ImageDirectives, ImagePeer, ImageRequest, Needs, Priority, SecondCopy, TakeImage,
};
use shoal_model::primitives::error::chain;
use shoal_model::rpc::{ErrorCode, Method, RpcError};
use shoal_model::{NodeId, Opaque, ServiceId};
use shoal_transport::{PeerIdentity, RpcStream, StreamError};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// How often a push repeats `ImageRequest::Release`, because a new leader does not know of the
/// earlier requests.
const RELEASE_PERIOD: Duration = Duration::from_secs(1);
/// How long a local clean-up waits for the leader before it falls back to the saved list of needed
/// images and volumes.
const NEEDS_WAIT_MAX: Duration = Duration::from_secs(2);
/// The pause after a failure to fetch a spare copy of an image.
const SPARE_PAUSE: Duration = Duration::from_secs(30);
/// How long a manager keeps retrying to locate an image that another node has only just built.
const ANNOUNCEMENT_WAIT_MAX: Duration = Duration::from_secs(10);
const ANNOUNCEMENT_PAUSE: Duration = Duration::from_millis(100);

/// This node's image distribution service. Clones share the same state.
#[derive(Clone)]
pub struct Spread(Opaque<Inner>);

struct Inner {
    engine: EngineHandle,
    piece_server: PieceServer,
    controller: ImageController,
    sweeper: Sweeper,
    needs: NeedsFile,
    /// The link to the cluster, and the loop that talks to the leader.
    link: Mutex<Option<(Link, JoinSet<()>)>>,
    /// Per-image locks that allow only one transfer of an image at a time. If a transfer fails,
    /// callers that were waiting with an identical request get the same failure.
    turns: Mutex<BTreeMap<Digest, Weak<Turn>>>,
    received_bytes: Arc<AtomicU64>,
}

/// The result of a push: the image's digest and, for each node, the number of bytes that the node
/// was missing.
pub type Pushed = (Digest, Vec<Result<u64, RpcError>>);

/// The id of an image, and its tags.
pub type Gathered = (Digest, Vec<Reference>);

type Turn = tokio::sync::Mutex<Option<(Order, Failure)>>;

impl std::fmt::Debug for Spread {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Spread").finish_non_exhaustive()
    }
}

impl Spread {
    /// Creates the handle. It stays inactive until a link to a cluster is attached.
    pub fn new(engine: EngineHandle, options: SpreadOptions, agent_directory: &Path) -> Self {
        Self(Opaque::new(Inner {
            piece_server: PieceServer::new(engine.image_store().clone(), options.bytes_per_second),
            controller: ImageController::new(engine.clone(), options),
            sweeper: Sweeper::new(engine.clone(), options.keep),
            needs: NeedsFile::new(agent_directory),
            engine,
            link: Mutex::default(),
            turns: Mutex::default(),
            received_bytes: Arc::default(),
        }))
    }

    /// Starts taking part in the cluster's image distribution through `link`, until
    /// [`Self::detach`] is called.
    pub fn attach(&self, link: Link) {
        let this = self.clone();
        let own = link.clone();
        let mut work = JoinSet::new();
        work.spawn_on(async move { this.follow_leader(&own).await }.boxed(), &link.ordinary);
        self.0.piece_server.reset();
        *self.0.link.lock() = Some((link, work));
    }

    /// Drops the link to the cluster. Running transfers end when the link's runtime shuts down.
    pub fn detach(&self) -> BoxFuture<'static, ()> {
        let work = self.0.link.lock().take().map(|(_, work)| work);
        Box::pin(async move { work.unwrap_or_default().shutdown().await })
    }

    fn link(&self) -> Result<Link, RpcError> {
        self.0.link.lock().as_ref().map(|(link, _)| link.clone()).ok_or_else(stopping)
    }

    async fn follow_leader(&self, link: &Link) {
        let controller = &self.0.controller;
        let orders = watch::Sender::new(ImageDirectives::default());
        let mut for_cleaning = orders.subscribe();
        let mut for_spares = orders.subscribe();
        let clean = async {
            while for_cleaning.changed().await.is_ok() {
                let ImageDirectives { idle, needs, .. } = for_cleaning.borrow_and_update().clone();
                if let Some(needs) = needs {
                    self.0.sweeper.note_releases(needs).await;
                }
                controller.clean(&idle).await;
            }
        };
        let keep_spares = async {
            let mut failed = BTreeMap::<Reference, tokio::time::Instant>::new();
            while for_spares.changed().await.is_ok() {
                failed.retain(|_, at| at.elapsed() < SPARE_PAUSE);
                let spares = for_spares.borrow_and_update().spares.clone();
                for name in spares {
                    if failed.contains_key(&name) || !controller.has_space() {
                        continue;
                    }
                    let taken = self.take_spare(&name).await;
                    if let Err(err) = &taken {
                        tracing::warn!(image = name.familiar(), %err, "failed to fetch a spare \
                             copy of an image");
                    }
                    if !matches!(taken, Ok(1..)) {
                        failed.insert(name, tokio::time::Instant::now());
                    }
                }
            }
        };
        let save_needs = self.0.needs.follow(orders.subscribe());
        let sweep = self.0.sweeper.run(link, controller);
        tokio::join!(controller.announce(link, &orders), clean, keep_spares, save_needs, sweep);
    }

    /// Returns the images and volumes that services need on this node. Asks the leader, and falls
    /// back to the last saved list.
    ///
    /// # Errors
    /// Fails if no leader responds and the saved list can't be read.
    pub fn needs(&self) -> BoxFuture<'_, Result<Needs, RpcError>> {
        Box::pin(async move {
            let ask = async {
                let held = self.0.controller.holdings().await?;
                self.link()?.ask(ImageRequest::Needs(held)).await
            };
            match tokio::time::timeout(NEEDS_WAIT_MAX, ask).await {
                Ok(Ok(needs)) => Ok(needs),
                Ok(Err(_)) | Err(_) => self.0.needs.load().await,
            }
        })
    }

    /// Asks the leader whether each of a service's images that is in no registry exists on at least
    /// two nodes. Only managers may send this request.
    pub fn second_copy(&self, id: ServiceId) -> BoxFuture<'_, Result<SecondCopy, RpcError>> {
        Box::pin(async move { self.link()?.ask(ImageRequest::SecondCopy(id)).await })
    }

    /// Protects the image with this manifest from cleanup, because a task is about to use it.
    pub(crate) fn touch(&self, manifest: &Digest) {
        self.0.controller.touch(manifest);
    }

    /// Returns the total number of layer bytes that all transfers have received so far.
    pub(crate) fn received_bytes(&self) -> u64 {
        self.0.received_bytes.load(Ordering::Relaxed)
    }

    /// Fetches a task's image. Returns false if the caller must pull it from the registry instead.
    pub(crate) async fn obtain(
        &self,
        name: &str,
        auth: Option<RegistryAuth>,
    ) -> Result<bool, RpcError> {
        let (Ok(link), Ok(name)) = (self.link(), Reference::parse(name)) else { return Ok(false) };
        let image = match name.digest() {
            Some(digest) => digest.clone(),
            None => {
                let Ok(mut naming) = names::claims(&link, &name).await else { return Ok(false) };
                // If a manager created the image, only the manager's claim is used. A different
                // image with the same name on a worker must not keep a task from starting.
                if let Some(naming) =
                    naming.as_mut().filter(|naming| naming.rank == Priority::MadeOnManager)
                {
                    naming.claims.truncate(1);
                }
                let store = self.0.engine.image_store();
                names::decide(store, &name, naming, auth.clone()).await?.digest
            }
        };
        if image.algorithm() != Algorithm::Sha256 {
            return Ok(false);
        }
        match self
            .transfer(Order { image, name, purpose: Purpose::Run, registry: Some(auth) })
            .await
        {
            Ok(_) => Ok(true),
            Err(Failure::PullInstead(_)) => Ok(false),
            Err(Failure::Final(error)) => Err(error),
        }
    }

    /// Fetches a spare copy of an image. A name without a digest is resolved by the same rules as
    /// for a task on this node, so a worker gains nothing by announcing an image with that name.
    async fn take_spare(&self, name: &Reference) -> Result<u64, RpcError> {
        let image = match name.digest() {
            Some(digest) => digest.clone(),
            None => match self.resolve(name.clone(), None).await? {
                Some(made) => made.digest,
                None => return Ok(0),
            },
        };
        self.take(TakeImage { name: name.clone(), image }, Purpose::Run).await
    }

    async fn take(
        &self,
        TakeImage { name, image }: TakeImage,
        purpose: Purpose,
    ) -> Result<u64, RpcError> {
        let taken = self.transfer(Order { image, name, purpose, registry: None }).await;
        taken.map_err(|(Failure::PullInstead(error) | Failure::Final(error))| error)
    }

    /// Fetches an image to this manager without tagging it, even if its manifest is for another
    /// platform.
    async fn keep(&self, name: &Reference, image: &Digest) -> Result<(), RpcError> {
        let order = TakeImage { name: name.with_digest(image.clone()), image: image.clone() };
        self.take(order, Purpose::Keep).await.map(drop)
    }

    /// Fetches the image with this manifest to this manager, after another node has just built it
    /// for any platform. The image is listed as `name` with that digest.
    pub fn collect(
        &self,
        name: Reference,
        manifest: Digest,
    ) -> BoxFuture<'_, Result<(), RpcError>> {
        Box::pin(async move {
            let began = tokio::time::Instant::now();
            loop {
                match self.keep(&name, &manifest).await {
                    // The new image may not have been reported to the leader yet, so `NotFound` is
                    // retried for a while.
                    Err(error)
                        if error.code == ErrorCode::NotFound
                            && began.elapsed() < ANNOUNCEMENT_WAIT_MAX =>
                    {
                        tokio::time::sleep(ANNOUNCEMENT_PAUSE).await;
                    }
                    ended => return ended,
                }
            }
        })
    }

    /// Fetches the missing platforms of an image index to this node, so that an archive of the
    /// image has the index's digest.
    async fn complete(&self, name: &Reference, image: &Digest) -> Result<(), RpcError> {
        let store = self.0.engine.image_store().clone();
        let top = image.clone();
        for manifest in blocking(move || store.missing_platforms(&top)).await? {
            self.keep(name, &manifest).await?;
        }
        let store = self.0.engine.image_store().clone();
        let top = image.clone();
        blocking(move || store.keep_platforms(&top)).await?.map_err(|err| unavailable(chain(&err)))
    }

    /// Fetches an image from other nodes. The transfer continues after its caller is gone, for as
    /// long as the leader reports that the image is needed.
    async fn transfer(&self, order: Order) -> Result<u64, Failure> {
        let inner = self.0.clone();
        let link = self.link()?;
        let turn = {
            let mut turns = inner.turns.lock();
            turns.retain(|_, turn| turn.strong_count() > 0);
            let turn = turns.get(&order.image).and_then(Weak::upgrade).unwrap_or_default();
            turns.insert(order.image.clone(), Arc::downgrade(&turn));
            turn
        };
        let mut last = turn.lock_owned().await;
        if let Some((_, failure)) = last.as_ref().filter(|(failed, _)| *failed == order) {
            return Err(failure.clone());
        }
        let name = order.name.familiar();
        if order.registry.is_some() && inner.engine.image_inspect(&name).is_ok() {
            return Ok(0);
        }
        let transfer = shoal_spawn::spawn_on(&link.transfers.clone(), async move {
            let received_bytes = Arc::clone(&inner.received_bytes);
            let ended = Transfer::new(inner.engine.clone(), link, order.clone(), received_bytes);
            let ended = ended.run(&inner.piece_server).await;
            *last = ended.clone().err().map(|failure| (order, failure));
            if ended.is_ok() {
                let event = Event::new(
                    EventType::Image,
                    "pull",
                    &name,
                    std::time::SystemTime::now().into(),
                );
                inner.engine.announce(event.with("name", &name)).await;
            }
            ended
        });
        transfer.await.map_err(|_| stopping())?
    }

    /// Returns the image to pin a new service version to. `None` if no node has created an image
    /// with that name, so that only the registry can resolve it.
    pub fn resolve(
        &self,
        name: Reference,
        auth: Option<RegistryAuth>,
    ) -> BoxFuture<'_, Result<Option<Distribution>, RpcError>> {
        Box::pin(async move {
            let store = self.0.engine.image_store();
            if let Some(own) = names::made_here(store, &name).await? {
                return names::newest(self.link().ok(), &name, own).await.map(Some);
            }
            let naming = names::claims_to_pin(&self.link()?, &name).await.unwrap_or_default();
            // Ignore an image that a manager merely pulled earlier, because the registry may have a
            // newer image with that name.
            match naming.filter(|naming| naming.rank != Priority::PulledOnManager) {
                None => Ok(None),
                naming => names::decide(store, &name, naming, auth).await.map(Some),
            }
        })
    }

    /// Copies an image and its tag to `nodes`. `own` identifies this node among them.
    pub fn push(
        &self,
        name: Reference,
        own: NodeId,
        nodes: Vec<ImagePeer>,
    ) -> BoxFuture<'_, Result<Pushed, RpcError>> {
        Box::pin(async move {
            let link = self.link()?;
            let image = match (
                name.digest(),
                names::made_here(self.0.engine.image_store(), &name).await?,
            ) {
                (Some(digest), _) => digest.clone(),
                (None, Some(own)) => names::made(&link, own).await.digest,
                (None, None) => {
                    let none = format!("No such image: {}", name.familiar());
                    let naming = names::claims_to_pin(&link, &name).await?;
                    let naming = naming.ok_or(RpcError::new(ErrorCode::NotFound, none))?;
                    let claimed = names::claimed(&name, naming.clone())?.digest;
                    // A worker can announce any name, and all nodes are about to get the tag. So
                    // the registry is asked before a worker's claim is accepted.
                    let store = self.0.engine.image_store();
                    match naming.rank {
                        shoal_model::messages::images::Priority::MadeOnWorker => {
                            names::decide(store, &name, Some(naming), None).await?.digest
                        }
                        _ => claimed,
                    }
                }
            };
            let name = if name.tag().is_some() { name.without_digest() } else { name };
            let order = TakeImage { name, image: image.clone() };
            let release = || link.ask::<()>(ImageRequest::Release(image.clone()));
            release().await?;
            let renew = async {
                loop {
                    tokio::time::sleep(RELEASE_PERIOD).await;
                    // A failure is ignored here, because the nodes report it if they then can't get
                    // the image.
                    drop(release().await);
                }
            };
            let mut each: Vec<BoxFuture<'_, _>> = Vec::new();
            for node in nodes {
                each.push(if node.node_id == own {
                    Box::pin(self.take(order.clone(), Purpose::Run))
                } else {
                    Box::pin(super::sources::send_for(&self.0.engine, &link, node, &order))
                });
            }
            tokio::select! {
                taken = join_all(each) => Ok((image.clone(), taken)),
                never = renew => never,
            }
        })
    }

    /// Fetches a service's image to this manager for a backup, unless a registry has the image.
    /// Returns the image's id, and the tags to restore it with.
    pub fn gather<'a>(
        &'a self,
        name: &'a Reference,
    ) -> BoxFuture<'a, Result<Option<Gathered>, RpcError>> {
        Box::pin(async move {
            let image = match name.digest() {
                Some(digest) => digest.clone(),
                None => match self.resolve(name.clone(), None).await? {
                    Some(made) => made.digest,
                    None => return Ok(None),
                },
            };
            let lacking = |why: &str| RpcError::new(ErrorCode::NotFound, why);
            let is_home_made: Option<bool> =
                self.link()?.ask(ImageRequest::IsHomeMade(image.clone())).await?;
            if !is_home_made.ok_or_else(|| lacking("no running node has the image"))? {
                return Ok(None);
            }
            let store = self.0.engine.image_store();
            if store.listed_as(&image).is_none() {
                self.keep(name, &image).await?;
            }
            self.complete(name, &image).await?;
            let (id, mut tags) = store
                .listed_as(&image)
                .ok_or_else(|| lacking("saving the image to an archive would change its digest"))?;
            tags.extend(name.digest().is_none().then(|| name.clone()));
            Ok(Some((id, tags)))
        })
    }

    /// Starts serving cached build steps to other builder nodes. `lookup` finds the steps.
    pub fn offer_steps(&self, lookup: StepLookup) {
        self.0.piece_server.steps.get_or_init(|| lookup);
    }

    /// Enables the clean-up of `caches`, which removes the entries of deleted stacks.
    pub fn sweep_caches(&self, caches: Box<dyn StackCaches>) {
        self.0.sweeper.caches.get_or_init(|| caches);
    }

    /// Whether disk usage is above the high watermark of `image-disk-marks`.
    pub fn is_pressed(&self) -> bool {
        self.0.controller.is_pressed()
    }

    /// Frees disk space by removing the unused build cache and then the images of old releases,
    /// until disk usage falls to the low watermark. If no leader is reachable, no release is
    /// removed.
    pub fn make_space(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let link = self.link().ok();
            self.0.sweeper.make_space(link.as_ref(), &self.0.controller).await;
        })
    }

    /// Fetches a cached build step from another node. The step's layer is stacked on the layers in
    /// `below`.
    pub fn find_step(
        &self,
        key: Digest,
        below: Vec<Layer>,
    ) -> BoxFuture<'_, Result<Option<Step>, RpcError>> {
        Box::pin(async move {
            let Ok(link) = self.link() else { return Ok(None) };
            let engine = self.0.engine.clone();
            let transfers = link.transfers.clone();
            let mut work = JoinSet::new();
            work.spawn_on(
                async move { super::steps::find(&engine, &link, key, &below).await }.boxed(),
                &transfers,
            );
            work.join_next().await.and_then(Result::ok).unwrap_or(Ok(None))
        })
    }

    /// Serves [`Method::Pieces`] and [`Method::TakeImage`]. For the latter, the caller has already
    /// checked that the request comes from a manager.
    pub fn serve(
        &self,
        peer: PeerIdentity,
        method: Method,
        mut stream: RpcStream,
    ) -> BoxFuture<'_, Result<(), StreamError>> {
        Box::pin(async move {
            let Ok(link) = self.link() else { return Ok(()) };
            if method == Method::Pieces {
                return self.0.piece_server.serve(&link, &peer, stream).await;
            }
            let Some(order) = stream.recv().await? else { return Ok(()) };
            stream.reply(&self.take(order, Purpose::Run).await).await
        })
    }
}
