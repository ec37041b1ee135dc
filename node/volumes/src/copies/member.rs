//! One volume's snapshots on its primary node. They are deleted when the task needs the disk space.

use super::lane::{Pin, Snapshots, Track};
use super::wire;
use crate::context::Context;
use crate::error::{Result, VolumeError};
use parking_lot::Mutex;
use shoal_engine::btrfs::Store;
use shoal_model::NodeId;
use shoal_model::primitives::error::chain;
use shoal_model::volume::policy::COPIES_MAX;
use shoal_spawn::blocking;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of snapshots that are taken over from an earlier daemon or epoch: two for each
/// sender, plus the newest.
const INHERITED_MAX: usize = 2 * COPIES_MAX as usize + 1;

/// One volume of a replication group, on its primary node.
pub(super) struct Member {
    pub(super) ctx: Context,
    /// The volume's snapshot store. It is `None` until it has been opened successfully.
    store: Option<Store>,
    /// All snapshots on the disk that may still be wanted, the newest first.
    pins: Vec<Pin>,
    /// The snapshot that the volume's standbys should receive. `None` if this job has not taken
    /// one, or has deleted it.
    pub(super) newest: Option<u128>,
    used_until: Arc<Mutex<Instant>>,
}

impl Member {
    pub(super) fn new(ctx: Context) -> Self {
        let used_until = Arc::new(Mutex::new(Instant::now()));
        Self { ctx, store: None, pins: Vec::new(), newest: None, used_until }
    }

    pub(super) fn standbys(&self) -> Vec<NodeId> {
        self.ctx.order.borrow().volume.status.copies.iter().map(|copy| copy.node_id).collect()
    }

    /// Checks the volume's free space. Returns its replication interval, or `None` if it should not
    /// be replicated now.
    pub(super) async fn tend(&mut self) -> Option<Duration> {
        let standbys = self.standbys();
        self.ctx.report_held(|held| held.copy_problems.retain(|(id, _)| standbys.contains(id)));
        let tended = self.try_tend().await;
        tended.unwrap_or_else(|err| {
            self.newest = None;
            self.report(&err);
            None
        })
    }

    async fn try_tend(&mut self) -> Result<Option<Duration>> {
        let volume = self.ctx.volume();
        self.open(&volume.name).await?;
        let Some(policy) = volume.policy.copies.filter(|_| !volume.status.copies.is_empty()) else {
            return self.give_up_snapshots().await.map(|()| None);
        };
        let space = self.on_store(|store| Ok(store.space()?)).await?;
        if space.free_bytes < space.reserve_bytes {
            self.give_up_snapshots().await?;
            self.on_store(|store| Ok(store.reclaim()?)).await?;
            let text = "the volume is too full for snapshots; free space, or raise `--size`";
            return Err(VolumeError::Failed(text.to_owned()));
        }
        if self.newest.is_none() {
            // Once a copy exists, the volume may fail over while this machine is off. So the volume
            // is marked first, to stay closed after a reboot until a manager confirms it.
            self.ctx.engine.volume_confirm(&volume.name).await?;
        }
        Ok(Some(policy.every))
    }

    async fn open(&mut self, name: &str) -> Result<()> {
        if self.store.is_none() {
            let local = self.ctx.engine.volume_local(name).await?;
            let home = local.ok_or_else(|| VolumeError::missing(name))?.home;
            let store = blocking(move || Ok::<_, VolumeError>(Store::open(&home)?)).await?;
            self.pins = store.snapshots().into_iter().take(INHERITED_MAX).map(Arc::new).collect();
            self.store = Some(store);
        }
        Ok(())
    }

    /// Whether the volume is unchanged since its newest snapshot.
    pub(super) async fn is_unchanged(&self) -> bool {
        let Some(name) = self.newest.map(wire::name) else { return false };
        // An error counts as a change. Taking the next snapshot meets the same error, and reports
        // it.
        self.on_store(move |store| Ok(store.is_unchanged_since(&name)?)).await.unwrap_or(false)
    }

    /// Flushes dirty pages to disk in advance, so that taking a snapshot does not have to.
    pub(super) async fn sync(&self) -> Result<()> {
        self.on_store(|store| Ok(store.sync()?)).await
    }

    /// Takes a snapshot, which is used only after [`Self::accept`].
    pub(super) async fn snapshot(&self, id: u128) -> Result<u128> {
        self.on_store(move |store| Ok(store.snapshot(&wire::name(id))?)).await.map(|()| id)
    }

    /// Records the snapshot in `taken` as the volume's newest, or reports why it could not be
    /// taken.
    pub(super) fn accept(&mut self, taken: Result<u128>) {
        self.newest = taken.inspect_err(|err| self.report(err)).ok();
        if let Some(id) = self.newest {
            self.pins.insert(0, Arc::new(wire::name(id)));
        }
    }

    /// The snapshots of this volume that are to be sent to the standbys.
    pub(super) fn snapshots(&self) -> Option<Snapshots> {
        Some(Snapshots {
            newest: self.newest?,
            all: self.pins.iter().map(Arc::downgrade).collect(),
        })
    }

    /// Makes this volume's `Track` for a new sender.
    pub(super) fn track(&self) -> Option<Track> {
        Some(Track {
            ctx: self.ctx.clone(),
            store: self.store.clone()?,
            used_until: Arc::clone(&self.used_until),
            pins: self.pins.clone(),
            needs_all: false,
        })
    }

    /// Removes the snapshots that no sender has pinned, except the newest. A snapshot that is still
    /// busy is removed in a later step.
    pub(super) async fn prune(&mut self) {
        if self.newest.is_none() {
            return;
        }
        let older: Vec<_> = self.pins.drain(1..).map(|pin| Arc::downgrade(&pin)).collect();
        self.pins.extend(older.iter().filter_map(Weak::upgrade));
        let names: Vec<_> = self.pins.iter().map(|pin| String::clone(pin)).collect();
        if let Err(err) = self.on_store(move |store| Ok(store.keep_only(&names)?)).await {
            tracing::debug!(err = chain(&err), "failed to remove an old snapshot");
        }
    }

    /// Removes all snapshots of the volume. A snapshot that is being sent can't be removed yet, but
    /// its sender is stopped in this step, so the next step removes it.
    async fn give_up_snapshots(&mut self) -> Result<()> {
        self.pins.clear();
        self.newest = None;
        self.on_store(|store| Ok(store.keep_only(&[])?)).await
    }

    fn report(&self, err: &VolumeError) {
        let problems = self.standbys().into_iter().map(|id| (id, chain(err))).collect();
        self.ctx.report_held(|held| held.copy_problems = problems);
    }

    async fn on_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let store =
            self.store.clone().ok_or_else(|| VolumeError::missing(&self.ctx.volume().name))?;
        blocking(move || work(&store)).await
    }
}
