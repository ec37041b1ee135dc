//! Watches whether the data root is nearly out of space or inodes, and deletes data that can be
//! recreated.
//!
//! It never touches a volume, a plain container, or an image that no service has used. See
//! docs/reference/disk.md.

mod blame;
mod guard;
mod level;
mod named;
mod past_releases;

pub(crate) use past_releases::note_past_releases;

use crate::reserve::Reserve;
use guard::Guard;
use level::Level;
use named::NamedFillers;
use shoal_agent::images::Spread;
use shoal_engine::EngineHandle;
use shoal_model::cluster::node::{DiskFiller, DiskShortage};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const WATCH_PERIOD: Duration = Duration::from_secs(1);
/// While a shortage lasts, the interval between cleanups grows to this maximum. The first cleanups
/// may find no leader, for example after a reboot.
const CLEAN_PERIOD: Duration = Duration::from_secs(60);
/// The interval between checks of the disk space reserve.
const RESERVE_PERIOD: Duration = Duration::from_secs(30);
/// A disk with this much free space never counts as nearly full, however small a percentage of the
/// disk that is.
const ENOUGH_BYTES: u64 = 10 << 30;
const ENOUGH_INODES: u64 = 500_000;
/// The directories of the data root that grow. Each may be a file system of its own.
const DIRECTORIES: [&str; 4] = ["", "containers", "images", "volumes"];

/// Watches the disk of one data root. Clones share the latest readings.
#[derive(Clone)]
pub(crate) struct DiskWatch {
    data_root: PathBuf,
    min_free_percent: u8,
    shortage: watch::Sender<Option<DiskShortage>>,
    named: NamedFillers,
}

/// Bytes or inodes of one file system. Those reserved for root count as neither used nor free.
#[derive(Clone, Copy)]
struct Usage {
    used: u64,
    free: u64,
}

impl DiskWatch {
    /// Creates the watch, and measures the disk once.
    pub(crate) async fn new(data_root: &Path, min_free_percent: u8) -> Self {
        let shortage = watch::Sender::new(None);
        let disk = Self {
            data_root: data_root.to_owned(),
            min_free_percent,
            shortage,
            named: NamedFillers::default(),
        };
        disk.look().await;
        disk
    }

    /// Returns a receiver for the current shortage and its changes.
    pub(crate) fn shortage(&self) -> watch::Receiver<Option<DiskShortage>> {
        self.shortage.subscribe()
    }

    /// Returns the containers that have recently filled the disk.
    pub(crate) fn fillers(&self) -> Vec<DiskFiller> {
        self.named.list()
    }

    /// Monitors the disk and cleans it up, until the future is dropped.
    pub(crate) async fn run(self, engine: EngineHandle, spread: Spread) {
        if self.min_free_percent > 0 {
            let guard = Guard::new(engine.clone(), spread.clone(), self.named.clone());
            tokio::join!(guard.run(), self.keep_clean(&engine, &spread), self.keep_reserve());
        }
    }

    async fn keep_reserve(&self) {
        loop {
            let (reserve, root) = (Reserve::of(&self.data_root), self.data_root.clone());
            let has_space =
                move || Level::read(&root).into_iter().flatten().all(|it| it.free >= 2 * it.floor);
            if shoal_spawn::spawn_blocking(move || reserve.fill(has_space)).await.is_err() {
                return;
            }
            shoal_spawn::beat::pause(RESERVE_PERIOD).await;
        }
    }

    async fn keep_clean(&self, engine: &EngineHandle, spread: &Spread) {
        let mut clean_at = Instant::now();
        let mut backoff = shoal_backoff::Backoff::new(WATCH_PERIOD, CLEAN_PERIOD);
        loop {
            self.named.forget_removed(engine).await;
            let is_short = self.look().await.is_some();
            let is_small = || {
                shoal_history::usage::disk_space(&self.data_root)
                    .is_ok_and(|[_, free]| free < ENOUGH_BYTES)
            };
            let needs_space = is_short || (spread.is_pressed() && is_small());
            if !needs_space {
                backoff.reset();
                clean_at = Instant::now();
            } else if Instant::now() >= clean_at {
                spread.make_space().await;
                clean_at = Instant::now() + backoff.next_pause();
            }
            shoal_spawn::beat::pause(WATCH_PERIOD).await;
        }
    }

    async fn look(&self) -> Option<DiskShortage> {
        let (disk, before) = (self.clone(), *self.shortage.borrow());
        let measured = shoal_spawn::spawn_blocking(move || {
            disk_shortage(&disk.data_root, disk.min_free_percent, before.is_some())
        });
        let now = measured.await.unwrap_or(before);
        if now != before {
            self.shortage.send_replace(now);
            let data_root = self.data_root.display();
            match now {
                Some(shortage) => {
                    tracing::warn!(%shortage, %data_root, "the disk is nearly full; this node \
                         accepts no new tasks");
                }
                None => tracing::info!(%data_root, "the disk has free space again"),
            }
        }
        now
    }
}

/// Returns which resource the file systems of `data_root` are nearly out of, if any. This call
/// blocks.
pub(crate) fn disk_shortage(
    data_root: &Path,
    min_free_percent: u8,
    was_short: bool,
) -> Option<DiskShortage> {
    DIRECTORIES.iter().find_map(|name| {
        let disk = nix::sys::statvfs::statvfs(&data_root.join(name)).ok()?;
        // On a very small disk, the floor that is reserved for data exceeds the minimum free
        // percentage, so the floor is checked too.
        let at_floor = Level::of(&disk).into_iter().find(|level| {
            if was_short { !level.has_space_for_chores() } else { level.free < level.floor }
        });
        if let Some(level) = at_floor.filter(|_| min_free_percent > 0) {
            return Some(level.kind);
        }
        let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size());
        let used = bytes(disk.blocks().saturating_sub(disk.blocks_free()));
        let space = Usage { used, free: bytes(disk.blocks_available()) };
        let used = disk.files().saturating_sub(disk.files_free());
        let inodes = Usage { used, free: disk.files_available() };
        if space.is_short(min_free_percent, ENOUGH_BYTES, was_short) {
            return Some(DiskShortage::Space);
        }
        let is_short = inodes.is_short(min_free_percent, ENOUGH_INODES, was_short);
        is_short.then_some(DiskShortage::Inodes)
    })
}

impl Usage {
    /// Returns whether the free amount is below the minimum. A shortage ends only when twice the
    /// minimum is free, so that a disk near the limit does not flap.
    fn is_short(self, min_free_percent: u8, enough: u64, was_short: bool) -> bool {
        let share =
            (self.used.saturating_add(self.free) / 100).saturating_mul(min_free_percent.into());
        self.free < share.min(enough) * if was_short { 2 } else { 1 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_begins_at_the_minimum_and_ends_at_twice_that() {
        for (used, free, percent, was_short, expected) in [
            (950, 50, 5, false, false),
            (951, 49, 5, false, true),
            (901, 99, 5, true, true),
            (900, 100, 5, true, false),
            // A large disk is not short while it has the `enough` amount free, even though that is
            // below the percentage.
            (1_000_000, 500, 5, false, false),
            (1_000_000, 499, 5, false, true),
            // Btrfs has no fixed number of inodes, and reports none.
            (0, 0, 5, true, false),
            (1_000, 0, 0, true, false),
        ] {
            let is_short = Usage { used, free }.is_short(percent, 500, was_short);
            assert_eq!(is_short, expected, "{used} {free} {percent} {was_short}");
        }
    }
}
