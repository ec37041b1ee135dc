//! A holder's part: takes the snapshots, keeps a lane to each standby, and leaves the task its room.

use super::lane::{Lane, Pin, Snapshots};
use super::wire;
use crate::context::Context;
use crate::error::{Result, VolumeError, blocking};
use shoal_engine::btrfs::Store;
use shoal_model::NodeId;
use shoal_model::error::chain;
use shoal_model::volume::policy::COPIES_MAX;
use shoal_spawn::AbortOnDropHandle;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// How often the free space is looked at.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// The snapshots that are taken over from an earlier daemon or epoch: two for each lane, and the newest.
const INHERITED_MAX: usize = 2 * COPIES_MAX as usize + 1;

/// Keeps the copies of a volume with the layout of btrfs up to date. Without copies it keeps no snapshots.
pub(crate) async fn send(ctx: &Context) -> Infallible {
    loop {
        let Err(err) = run(ctx).await;
        let standbys = ctx.volume().status.copies.into_iter();
        let problems = standbys.map(|it| (it.node_id, chain(&err))).collect();
        ctx.report_held(|held| held.copy_problems = problems);
        tokio::time::sleep(CHECK_PERIOD).await;
    }
}

struct Holder<'a> {
    ctx: &'a Context,
    store: Store,
    /// All snapshots on the disk that may still be wanted, the newest first.
    pins: Vec<Pin>,
    /// `None` before the first snapshot.
    snapshots: Option<watch::Sender<Snapshots>>,
    lanes: BTreeMap<NodeId, AbortOnDropHandle<()>>,
    used_until: Arc<Mutex<Instant>>,
}

async fn run(ctx: &Context) -> Result<Infallible> {
    let name = ctx.volume().name;
    let local = ctx.engine.volume_local(&name).await?;
    let home = local.ok_or_else(|| VolumeError::missing(&name))?.home;
    let store = blocking(move || Ok(Store::open(&home)?)).await?;
    let pins = store.snapshots().into_iter().take(INHERITED_MAX).map(Arc::new).collect();
    let used_until = Arc::new(Mutex::new(Instant::now()));
    let mut holder =
        Holder { ctx, store, pins, snapshots: None, lanes: BTreeMap::new(), used_until };
    let mut order = ctx.order.clone();
    loop {
        let pause = holder.step().await?;
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            Ok(()) = order.changed() => {}
        }
    }
}

impl Holder<'_> {
    /// Does what is due, and returns the time until the next step.
    async fn step(&mut self) -> Result<Duration> {
        let volume = self.ctx.volume();
        let standbys: Vec<_> = volume.status.copies.iter().map(|it| it.node_id).collect();
        self.lanes.retain(|node_id, _| standbys.contains(node_id));
        self.ctx.report_held(|held| held.copy_problems.retain(|it| standbys.contains(&it.0)));
        let size_bytes = volume.policy.copies.as_ref().and_then(|it| it.size_bytes);
        let grown = self.on_store(move |store| Ok(store.grow(size_bytes)?)).await;
        let Some(policy) = volume.policy.copies.filter(|_| !standbys.is_empty()) else {
            self.give_up_snapshots().await?;
            return Ok(Duration::from_secs(60));
        };
        if self.store.room().map(|it| it.free_bytes < it.reserve_bytes)? {
            self.give_up_snapshots().await?;
            self.on_store(|store| Ok(store.sync()?)).await?;
            grown?;
            let text = "the volume is too full for snapshots; free space, or raise `--size`";
            return Err(VolumeError::Failed(text.to_owned()));
        }
        if self.snapshots.is_none() {
            // Once a copy exists, the volume may fail over while this machine is off.
            self.ctx.engine.volume_confirm(&volume.name).await?;
        }
        if self.due_in(policy.every).is_zero() {
            self.refresh().await?;
        }
        for standby in standbys {
            self.ensure_lane(standby);
        }
        self.prune().await;
        // Copies go on in an image that could not grow.
        if let Err(err) = grown {
            let problems = self.lanes.keys().map(|it| (*it, chain(&err))).collect();
            self.ctx.report_held(|held| held.copy_problems = problems);
        }
        // However slow the disk is, the task has it to itself for a part of the time.
        Ok(self.due_in(policy.every).max(policy.every / 4).min(CHECK_PERIOD))
    }

    fn due_in(&self, every: Duration) -> Duration {
        let age = self.snapshots.as_ref().map(|it| it.borrow().as_of.elapsed());
        age.map_or(Duration::ZERO, |age| every.saturating_sub(age))
    }

    /// Takes a snapshot, unless the newest one still equals the volume.
    async fn refresh(&mut self) -> Result<()> {
        let (as_of, last) = (Instant::now(), self.snapshots.as_ref().map(|it| it.borrow().newest));
        let newest = self
            .on_store(move |store| match last {
                Some(last) if store.is_unchanged_since(&wire::name(last))? => Ok(last),
                _ => {
                    let new = rand::random();
                    store.snapshot(&wire::name(new))?;
                    Ok(new)
                }
            })
            .await?;
        if last != Some(newest) {
            self.pins.insert(0, Arc::new(wire::name(newest)));
        }
        let now = Snapshots { newest, as_of, all: self.pins.iter().map(Arc::downgrade).collect() };
        match &self.snapshots {
            Some(snapshots) => drop(snapshots.send_replace(now)),
            None => self.snapshots = Some(watch::Sender::new(now)),
        }
        Ok(())
    }

    fn ensure_lane(&mut self, standby: NodeId) {
        let Some(snapshots) = &self.snapshots else { return };
        self.lanes.entry(standby).or_insert_with(|| {
            let lane = Lane {
                ctx: self.ctx.clone(),
                standby,
                store: self.store.clone(),
                snapshots: snapshots.subscribe(),
                used_until: Arc::clone(&self.used_until),
                pins: self.pins.clone(),
                needs_all: false,
            };
            AbortOnDropHandle::new(shoal_spawn::spawn(lane.run()))
        });
    }

    /// Removes the snapshots that no lane holds, but the newest. One that is still busy goes at a later step.
    async fn prune(&mut self) {
        let older: Vec<_> = self.pins.drain(1..).map(|pin| Arc::downgrade(&pin)).collect();
        self.pins.extend(older.iter().filter_map(Weak::upgrade));
        let names: Vec<_> = self.pins.iter().map(|pin| String::clone(pin)).collect();
        if let Err(err) = self.on_store(move |store| Ok(store.keep_only(&names)?)).await {
            tracing::debug!(err = chain(&err), "an old snapshot is left");
        }
    }

    async fn give_up_snapshots(&mut self) -> Result<()> {
        self.lanes.clear();
        self.pins.clear();
        self.snapshots = None;
        self.on_store(|store| Ok(store.keep_only(&[])?)).await
    }

    async fn on_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let store = self.store.clone();
        blocking(move || work(&store)).await
    }
}
