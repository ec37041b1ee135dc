//! Removes the images of old releases and the build caches that the leader repeatedly reports as
//! unused. More is removed when disk space is low. See docs/reference/disk.md.
//!
//! Expiry does not depend on a clock. It counts only the clean-up rounds in which a leader
//! responded, and the count is not persisted. So a node that was down, partitioned or restored
//! waits as long as any other node.

use super::controller::ImageController;
use super::link::{Link, blocking};
use futures_util::future::BoxFuture;
use shoal_engine::{ContainerStatus, EngineHandle, ListFilter, RemoveOptions};
use shoal_image::Removal;
use shoal_model::Timestamp;
use shoal_model::image::digest::Digest;
use shoal_model::image::stack_images::{StackHoldings, StackImage, StackLeftovers};
use shoal_model::messages::images::{ImageRequest, Needs};
use shoal_model::primitives::error::chain;
use shoal_model::rpc::RpcError;
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

/// The minimum time for which a built image is kept, regardless of the settings, so that it can be
/// deployed. On a full disk, no unused item is kept longer than this.
const GRACE: Duration = Duration::from_hours(1);
/// The minimum interval between two clean-up rounds. The interval is the image retention time,
/// clamped between this value and `PERIOD_MAX`.
const PERIOD_MIN: Duration = Duration::from_secs(1);
const PERIOD_MAX: Duration = Duration::from_mins(10);
/// How long a node that is low on disk space waits for the leader's response.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);

/// Access to the stacks' entries in this node's build cache: cached steps, cache mounts and
/// retained build contexts.
pub trait StackCaches: Send + Sync {
    /// Returns the stacks that have cache entries, each with the time at which any of its entries
    /// was last used.
    fn list(&self) -> BoxFuture<'_, BTreeMap<String, Timestamp>>;

    /// Removes the entries of `stack` that were not used after `used`.
    fn remove<'a>(&'a self, stack: &'a str, used: Timestamp) -> BoxFuture<'a, ()>;

    /// Removes all cache entries that no image and no running build uses, whichever stack they
    /// belong to.
    fn clear(&self) -> BoxFuture<'_, ()>;
}

/// An image or build cache that can become unused. A build that uses the item updates its
/// timestamp, after which it counts as a new item.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Item {
    Image { id: Digest, tagged: Option<Timestamp> },
    Cache { stack: String, used: Timestamp },
}

/// The accumulated state of the leader's responses about one item.
#[derive(Clone, Copy, Default)]
struct Outcomes {
    was_needed: bool,
    /// How long the item has been continuously unused. Zero after the first response that reports
    /// it as unused.
    left_over: Option<Duration>,
}

/// The accumulated state of the leader's responses about all items. It performs no I/O.
#[derive(Default)]
struct Tally(BTreeMap<Item, Outcomes>);

impl Tally {
    /// Records one response from the leader, which says for each item whether it is unused. Returns
    /// the items that are due for removal.
    fn count(&mut self, answer: Vec<(Item, bool)>, period: Duration, keep: Duration) -> Vec<Item> {
        let before = std::mem::take(&mut self.0);
        let mut due = Vec::new();
        for (item, is_left_over) in answer {
            let old = before.get(&item).copied().unwrap_or_default();
            let time = old.left_over.map_or(Duration::ZERO, |time| time + period);
            let wait = if old.was_needed { keep } else { keep.max(GRACE) };
            // A single response could predate a deployment that has just begun, so an item must be
            // reported as unused in at least two consecutive responses.
            if is_left_over && !time.is_zero() && time >= wait {
                due.push(item.clone());
            }
            let was_needed = old.was_needed || !is_left_over;
            self.0.insert(item, Outcomes { was_needed, left_over: is_left_over.then_some(time) });
        }
        due
    }
}

/// The leader's evaluation of this node's images and build caches.
#[derive(Default)]
struct Evaluation {
    /// All of the node's items, and whether each is unused.
    items: Vec<(Item, bool)>,
    /// See [`StackLeftovers::expendable`].
    expendable: Vec<Item>,
}

/// Removes one node's unused images and build caches.
pub(super) struct Sweeper {
    engine: EngineHandle,
    keep: Duration,
    making_space: tokio::sync::Mutex<()>,
    pub(super) caches: OnceLock<Box<dyn StackCaches>>,
}

impl Sweeper {
    pub(super) fn new(engine: EngineHandle, keep: Duration) -> Self {
        Self { engine, keep, making_space: tokio::sync::Mutex::default(), caches: OnceLock::new() }
    }

    /// Runs the periodic clean-up. Never returns.
    pub(super) async fn run(&self, link: &Link, controller: &ImageController) {
        let period = self.keep.clamp(PERIOD_MIN, PERIOD_MAX);
        let mut tally = Tally::default();
        loop {
            tokio::time::sleep(period).await;
            let answer = match self.ask(link).await {
                Ok(answer) => answer.items,
                Err(err) => {
                    tracing::debug!(%err, "failed to query the leader for the leftovers of stacks");
                    continue;
                }
            };
            let keep = if controller.is_pressed() { self.keep.min(GRACE) } else { self.keep };
            for item in tally.count(answer, period, keep) {
                self.remove(item).await;
            }
        }
    }

    /// Frees disk space by removing the unused build cache and then the images of old releases,
    /// until disk usage falls to the low watermark.
    pub(super) async fn make_space(&self, link: Option<&Link>, controller: &ImageController) {
        let _alone = self.making_space.lock().await;
        self.clear_caches().await;
        let Some(link) = link.filter(|_| !controller.has_space()) else { return };
        let Ok(Ok(answer)) = tokio::time::timeout(ANSWER_WAIT_MAX, self.ask(link)).await else {
            tracing::debug!("failed to query the leader for unused releases");
            return;
        };
        for item in answer.expendable {
            if let Item::Image { id, .. } = &item {
                self.remove_ended_tasks(id).await;
            }
            self.remove(item).await;
            // The cached steps that built the image still hold its layers, so the build cache is
            // cleared too.
            self.clear_caches().await;
            if controller.has_space() {
                return;
            }
        }
    }

    /// Removes the exited task containers that use `image`. Containers of replaced tasks are
    /// normally kept for `svc ps`, and would keep several old releases on disk. Their logs and
    /// volumes are not removed.
    async fn remove_ended_tasks(&self, image: &Digest) {
        let all = self.engine.list_shared(ListFilter { all: true, ..ListFilter::default() }).await;
        for info in all.unwrap_or_default() {
            let how = RemoveOptions { force: false, volumes: false };
            if info.image_id == image.to_string()
                && info.config.owner.task().is_some()
                && info.state.status == ContainerStatus::Exited
                && let Err(err) = self.engine.remove(&info.id.to_string(), how).await
            {
                tracing::debug!(
                    container = info.name,
                    err = %chain(&err),
                    "failed to remove the container of an exited task"
                );
            }
        }
    }

    async fn clear_caches(&self) {
        if let Some(caches) = self.caches.get() {
            caches.clear().await;
        }
    }

    /// Records on this node which images belong to releases, because the leader knows only the
    /// releases that are still in a version history.
    pub(super) async fn note_releases(&self, needs: Needs) {
        let store = self.engine.image_store().clone();
        if let Ok(Err(err)) = blocking(move || store.note_releases(&needs.images)).await {
            tracing::debug!(err = %chain(&err), "failed to record the images of services");
        }
    }

    /// Asks the leader which of this node's images and build caches are unused. No request is sent
    /// if the node has no such images or caches to check.
    async fn ask(&self, link: &Link) -> Result<Evaluation, RpcError> {
        let store = self.engine.image_store().clone();
        let (images, releases) = blocking(move || (store.stack_images(), store.releases())).await?;
        let caches = match self.caches.get() {
            Some(caches) => caches.list().await,
            None => BTreeMap::new(),
        };
        let mut by_id = BTreeMap::new();
        for StackImage { id, tagged, .. } in
            images.iter().chain(releases.iter().map(|it| &it.image))
        {
            by_id.insert(id.clone(), Item::Image { id: id.clone(), tagged: *tagged });
        }
        if by_id.is_empty() && caches.is_empty() {
            return Ok(Evaluation::default());
        }
        let held = StackHoldings { images, caches: caches.keys().cloned().collect(), releases };
        let found: StackLeftovers = link.ask(ImageRequest::Leftovers(held)).await?;
        let expendable = found.expendable.iter().filter_map(|id| by_id.get(id).cloned()).collect();
        let images = by_id.into_iter().map(|(id, item)| (item, found.images.contains(&id)));
        let caches = caches.into_iter().map(|(stack, used)| {
            let is_left_over = found.caches.contains(&stack);
            (Item::Cache { stack, used }, is_left_over)
        });
        Ok(Evaluation { items: images.chain(caches).collect(), expendable })
    }

    async fn remove(&self, item: Item) {
        match item {
            Item::Image { id, tagged } => self.remove_image(&id, tagged).await,
            Item::Cache { stack, used } => {
                if let Some(caches) = self.caches.get() {
                    caches.remove(&stack, used).await;
                }
            }
        }
    }

    async fn remove_image(&self, id: &Digest, tagged: Option<Timestamp>) {
        let image = id.to_string();
        let is_unchanged = self.engine.image_inspect(&image).is_ok_and(|now| now.tagged == tagged);
        if !is_unchanged || self.engine.image_store().is_in_use(id) {
            return;
        }
        // Use force, because an image with several tags can't be removed otherwise. Even with
        // force, the engine keeps an image that has a child image or a running container.
        let how = Removal { force: true, keep_parents: true, ..Removal::default() };
        match self.engine.image_remove(&image, how).await {
            Ok(_) => tracing::info!(image, "the image of an old release was removed"),
            Err(err) => {
                tracing::debug!(image, err = %chain(&err), "failed to remove the image of an old \
                     release")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first clean-up round after which the item is due for removal. Each character of
    /// `answers` is the leader's response in one half-hour round: `n` for needed, `l` for unused,
    /// and `L` for unused after a new build.
    fn due_after(answers: &str, keep_hours: u64) -> Option<usize> {
        let mut tally = Tally::default();
        let mut builds = 0;
        answers.chars().position(|answer| {
            builds += i64::from(answer == 'L');
            let item = Item::Cache { stack: "shop".to_owned(), used: Timestamp(builds) };
            let keep = Duration::from_hours(keep_hours);
            !tally.count(vec![(item, answer != 'n')], GRACE / 2, keep).is_empty()
        })
    }

    #[test]
    fn an_item_goes_after_it_was_left_over_for_the_whole_time() {
        assert_eq!(due_after("nllllll", 2), Some(5));
        assert_eq!(due_after("nllllnllll", 2), None);
        assert_eq!(due_after("nllllLlll", 2), None);
        assert_eq!(due_after("nnnnnnnn", 0), None);
    }

    #[test]
    fn one_answer_removes_nothing() {
        assert_eq!(due_after("nll", 0), Some(2));
    }

    #[test]
    fn a_build_has_an_hour_to_be_deployed_and_so_has_all_after_a_restart() {
        assert_eq!(due_after("llll", 0), Some(2));
        assert_eq!(due_after("nLlll", 0), Some(3));
    }
}
