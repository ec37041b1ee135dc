//! Reports this node's images to the leader, and removes the images that the leader reports as
//! idle.

use super::link::{Link, blocking, stopping, unavailable};
use super::policy::{Idle, SpreadOptions, victim};
use parking_lot::Mutex;
use shoal_backoff::Backoff;
use shoal_engine::EngineHandle;
use shoal_image::Removal;
use shoal_model::image::digest::Digest;
use shoal_model::messages::images::{HeldImage, ImageDirectives, ImageRequest, Need};
use shoal_model::messages::session::ManagerPeer;
use shoal_model::primitives::error::chain;
use shoal_model::rpc::{Method, RpcError};
use shoal_transport::Expect;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

/// The first pause between two searches for the leader. It doubles up to `SEARCH_PAUSE_MAX`.
const SEARCH_PAUSE_FIRST: Duration = Duration::from_millis(25);
const SEARCH_PAUSE_MAX: Duration = Duration::from_secs(1);

pub(super) struct ImageController {
    engine: EngineHandle,
    options: SpreadOptions,
    /// For each idle image, its `Need` as reported by the leader, and the time since which it has
    /// been idle.
    idle: Mutex<BTreeMap<Digest, (Need, Instant)>>,
    /// Signals that a task has arrived, so the leader's last directives are out of date.
    outdated: Notify,
}

impl ImageController {
    pub(super) fn new(engine: EngineHandle, options: SpreadOptions) -> Self {
        Self { engine, options, idle: Mutex::default(), outdated: Notify::new() }
    }

    /// Removes the image with this manifest from the idle list, because a task is about to use it.
    pub(super) fn touch(&self, manifest: &Digest) {
        self.idle.lock().remove(manifest);
        self.outdated.notify_one();
    }

    /// Keeps a stream open to the current leader, and forwards the leader's directives to `orders`.
    /// Never returns.
    pub(super) async fn announce(&self, link: &Link, orders: &watch::Sender<ImageDirectives>) {
        let mut backoff = Backoff::new(SEARCH_PAUSE_FIRST, SEARCH_PAUSE_MAX);
        loop {
            let managers = (link.managers)();
            for manager in &managers {
                let began = orders.subscribe();
                if let Err(err) = self.announce_to(link, manager, orders).await {
                    tracing::trace!(addr = %manager.addr, %err, "a manager did not accept the image list");
                }
                if began.has_changed().unwrap_or(false) {
                    backoff.reset();
                    break;
                }
            }
            // While no manager is known, no attempt has failed, so the pause does not grow.
            let pause = if managers.is_empty() { SEARCH_PAUSE_FIRST } else { backoff.next_pause() };
            sleep(pause).await;
        }
    }

    async fn announce_to(
        &self,
        link: &Link,
        manager: &ManagerPeer,
        orders: &watch::Sender<ImageDirectives>,
    ) -> Result<(), RpcError> {
        let broken = |err| unavailable(chain(&err));
        let opened = link.calls.open(manager.addr, Expect::listed(manager), Method::Images).await;
        let mut stream = opened.map_err(|err| unavailable(chain(&err)))?;
        let mut changes = self.engine.image_store().changes();
        let mut sent = self.holdings().await?;
        stream.send(&ImageRequest::Announce(sent.clone())).await.map_err(broken)?;
        loop {
            tokio::select! {
                changed = changes.changed() => {
                    changed.map_err(|_| stopping())?;
                    let holdings = self.holdings().await?;
                    if holdings != sent {
                        stream.send(&holdings).await.map_err(broken)?;
                        sent = holdings;
                    }
                }
                // Resending the image list makes the leader send new directives.
                () = self.outdated.notified() => stream.send(&sent).await.map_err(broken)?,
                received = stream.recv::<Result<ImageDirectives, RpcError>>() => {
                    let Some(received) = received.map_err(broken)? else { return Ok(()) };
                    orders.send_replace(received?);
                }
            }
        }
    }

    pub(super) async fn holdings(&self) -> Result<Vec<HeldImage>, RpcError> {
        let store = self.engine.image_store().clone();
        blocking(move || store.holdings()).await
    }

    /// Whether the disk has space for an image that no task of this node needs.
    pub(super) fn has_space(&self) -> bool {
        !self.is_above(self.options.disk_low_percent)
    }

    /// Whether disk usage is above the high watermark.
    pub(super) fn is_pressed(&self) -> bool {
        self.is_above(self.options.disk_high_percent)
    }

    fn is_above(&self, percent: u8) -> bool {
        self.engine.image_store().disk_percent().is_some_and(|used| used > u64::from(percent))
    }

    /// Records the images that the leader has just reported as idle, and removes those that are due
    /// for removal.
    pub(super) async fn clean(&self, called: &[(Digest, Need)]) {
        let mut idle = self.note(called);
        let mut pressed = !idle.is_empty() && self.is_pressed();
        while let Some(at) = victim(&idle, self.options.keep, pressed) {
            self.remove(&idle.swap_remove(at).image).await;
            pressed &= !self.has_space();
        }
    }

    fn note(&self, called: &[(Digest, Need)]) -> Vec<Idle> {
        let (mut known, now) = (self.idle.lock(), Instant::now());
        let before = std::mem::take(&mut *known);
        let store = self.engine.image_store();
        let each = called.iter().map(|(image, need)| {
            let since = before.get(image).filter(|(old, _)| old == need).map_or(now, |it| it.1);
            known.insert(image.clone(), (*need, since));
            let is_in_use = store.pinned(image).is_some_and(|id| store.is_in_use(&id));
            Idle { image: image.clone(), need: *need, time: now - since, is_in_use }
        });
        each.collect()
    }

    /// Removes only the image's digest references, so the engine keeps the image if it has another
    /// name, a container or a child image.
    async fn remove(&self, manifest: &Digest) {
        let holdings = self.holdings().await.unwrap_or_default();
        let held = holdings.into_iter().find(|held| held.pin.digest == *manifest && held.borrowed);
        let held = held.filter(|_| self.idle.lock().contains_key(manifest));
        for (name, _) in held.into_iter().flat_map(|held| held.names) {
            let how = Removal { keep_parents: true, ..Removal::default() };
            let image = name.familiar();
            match self.engine.image_remove(&image, how).await {
                Ok(_) => tracing::info!(image, "an idle image was removed"),
                Err(err) => {
                    tracing::debug!(image, err = %chain(&err), "failed to remove an idle image")
                }
            }
        }
    }
}
