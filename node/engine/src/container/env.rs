//! Resources available to every actor: the stores, the networks, the other actors.

use crate::container::directory::{Directory, FindPeer, Forget, Peer};
use crate::container::record::{ContainerDir, ContainerRecord};
use crate::disk::blocking;
use crate::error::{EngineError, ErrorKind, Result, chain};
use crate::event::Event;
use crate::event::bus::{self, EventBus};
use crate::images::rootfs::Layers;
use crate::network::Networks;
use crate::network::overlay::Overlay;
use crate::oci::user::{Accounts, Identity};
use crate::options::EngineOptions;
use crate::policy::Policy;
use crate::requests::RemovedLogSink;
use crate::volume::gates::Gates;
use crate::volume::sources::Sources;
use crate::volume::{VolumeActor, VolumeDir};
use actix::Addr;
use parking_lot::Mutex;
use shoal_image::{Image, ImageStore};
use shoal_model::ContainerId;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

/// The maximum number of images whose account files are cached.
const ACCOUNTS_CACHED_MAX: usize = 64;

/// The resources that all actors share.
pub(crate) struct Env {
    pub(crate) options: EngineOptions,
    /// The daemon's runtime. Long-running work is spawned on it, and the arbiters only coordinate.
    pub(crate) runtime: tokio::runtime::Handle,
    pub(crate) images: ImageStore,
    pub(crate) networks: Networks,
    pub(crate) overlay: Overlay,
    pub(crate) volumes: Addr<VolumeActor>,
    pub(crate) drivers: crate::volume::drivers::Drivers,
    pub(crate) volume_dir: VolumeDir,
    pub(crate) gates: Gates,
    pub(crate) events: Addr<EventBus>,
    /// The interface to the supervisor. It is set only once the supervisor runs, because the
    /// supervisor itself needs this `Env`.
    pub(crate) directory: OnceLock<Directory>,
    pub(crate) removed_log_sink: OnceLock<RemovedLogSink>,
    pub(crate) sources: Sources,
    /// Locked for reading while a container starts using copies of uploaded bind mounts, and for
    /// writing while a copy is removed.
    pub(crate) project_copies: tokio::sync::RwLock<()>,
    pub(crate) policy: tokio::sync::watch::Sender<Arc<Policy>>,
    pub(crate) node_group: shoal_runtime::NodeGroup,
    /// How many processes the kernel has killed for lack of memory, on the whole machine.
    pub(crate) machine_kills: tokio::sync::watch::Sender<u64>,
    pub(crate) containers_dir: PathBuf,
    /// The daemon is stopping all containers: none may start.
    pub(crate) closing: std::sync::atomic::AtomicBool,
    pub(crate) base_layer: Option<PathBuf>,
    pub(crate) accounts: Mutex<BTreeMap<String, Arc<Accounts>>>,
}

impl Env {
    /// Finds a container by id, name or unique prefix.
    pub(crate) async fn find_container(&self, name: &str) -> Result<Peer> {
        self.directory()?.find.send(FindPeer(name.to_owned())).await?
    }

    /// Frees the id and the name of a removed container.
    pub(crate) async fn forget_container(&self, id: ContainerId) -> Result<()> {
        Ok(self.directory()?.forget.send(Forget(id)).await?)
    }

    fn directory(&self) -> Result<&Directory> {
        self.directory.get().ok_or(EngineError::ShuttingDown)
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing.load(std::sync::atomic::Ordering::SeqCst)
    }

    /// The daemon's present defaults for containers.
    pub(crate) fn policy(&self) -> Arc<Policy> {
        Arc::clone(&self.policy.borrow())
    }

    /// Sends an event to the event listeners.
    pub(crate) async fn publish(&self, event: Event) {
        bus::publish(&self.events, event).await;
    }

    /// Returns the image with this id. A container's image is protected from removal by a lease.
    pub(crate) fn image(&self, id: &str) -> Result<Image> {
        self.images.resolve(id).map_err(|err| EngineError::NoSuch {
            object: "image",
            name: format!("{id} ({})", chain(&err)),
        })
    }

    /// The unpacked layers of an image, top first.
    pub(crate) async fn lower(&self, image: &Image) -> Result<Vec<PathBuf>> {
        self.images.prepare_rootfs(image).await.map(|layers| layers.lower).map_err(|err| {
            EngineError::Image {
                kind: ErrorKind::Internal,
                message: format!("failed to unpack image {}: {}", image.id, chain(&err)),
            }
        })
    }

    /// The read-only layers of a container's root: the image's `lower` ones, and
    /// [`crate::images::base_layer`] below them.
    pub(crate) fn root_layers(&self, mut lower: Vec<PathBuf>) -> Vec<PathBuf> {
        lower.extend(self.base_layer.clone());
        lower
    }

    /// Resolves the user and groups that an exec or a health probe runs as. An empty `user` means
    /// the container's user.
    pub(crate) async fn identity(
        &self,
        record: &ContainerRecord,
        dir: &ContainerDir,
        user: &str,
    ) -> Result<Identity> {
        let lower = self.lower(&self.image(&record.image_id)?).await?;
        let layers = Layers { lower, upper: Some((dir.upper(), dir.work())) };
        let accounts = self.accounts(&record.image_id, layers).await?;
        let user = if user.is_empty() { &record.config.user } else { user };
        accounts.resolve(user, &record.config.host.group_add)
    }

    /// Returns a container's account files. The image's files are cached. If the container has
    /// written below /etc, the files are reread on every call.
    pub(crate) async fn accounts(&self, image_id: &str, layers: Layers) -> Result<Arc<Accounts>> {
        let wrote_etc = layers
            .upper
            .as_ref()
            .is_some_and(|(upper, _)| upper.join("etc").symlink_metadata().is_ok());
        if !wrote_etc && let Some(known) = self.lock_accounts().get(image_id) {
            return Ok(Arc::clone(known));
        }
        let mut lower = layers.lower;
        if let (true, Some((upper, _))) = (wrote_etc, layers.upper) {
            lower.insert(0, upper);
        }
        let accounts = blocking("account lookup", move || {
            crate::images::rootfs::accounts(&Layers { lower, upper: None }.mount()?)
        })
        .await?;
        let accounts = Arc::new(accounts);
        if !wrote_etc {
            let mut cache = self.lock_accounts();
            if cache.len() >= ACCOUNTS_CACHED_MAX {
                cache.pop_first();
            }
            cache.insert(image_id.to_owned(), Arc::clone(&accounts));
        }
        Ok(accounts)
    }

    fn lock_accounts(&self) -> parking_lot::MutexGuard<'_, BTreeMap<String, Arc<Accounts>>> {
        self.accounts.lock()
    }
}
