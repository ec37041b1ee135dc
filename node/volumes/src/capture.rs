//! Captures a volume: provides a crash-consistent view of its files that stays unchanged while the
//! backup program reads it.
//!
//! The view is a btrfs snapshot if possible. Otherwise it is a copy, and the containers are frozen
//! while the last changes are copied. The view has the same path for every backup, and no task can
//! redirect a path below it. Several volumes are captured under a single freeze.

use futures_util::FutureExt as _;
use futures_util::future::{join_all, pending, select_all, try_join_all};
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::statfs::{BTRFS_SUPER_MAGIC, XFS_SUPER_MAGIC, statfs};
use parking_lot::Mutex;
use shoal_engine::btrfs::{Snapshot, Store};
use shoal_engine::{EngineError, EngineHandle, FreezeError, LocalVolume};
use shoal_model::primitives::error::chain;
use shoal_tree::mirror::{Limits, Local, Pass, Summary};
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The subdirectory of the scratch directory that contains the captured files.
const DATA: &str = "data";
/// The maximum number of copy passes before a freeze. Passes go on only while each is much shorter
/// than the one before.
const EARLY_PASSES_MAX: u32 = 6;
/// The maximum number of freeze attempts. A freeze is interrupted if a container stops or crashes.
const FREEZES_MAX: u32 = 3;
/// The upper bound of the disk space that a copy must leave free. Below this bound, the reserve is
/// a twentieth of the disk.
const RESERVE_BYTES_MAX: u64 = 10 << 30;
const SPACE_WATCH_PERIOD: Duration = Duration::from_millis(50);
/// Links on a mount with this flag can be read, but not followed.
const MS_NOSYMFOLLOW: MsFlags = MsFlags::from_bits_retain(256);

const WITHOUT_A_COPY: &str = "write a dump with `--before` and set `--max-pause 0`, or enable \
     snapshots for the volume (with `shoal volume update --snapshots`, or a data root on btrfs)";

/// Why a [`Capture`] failed. The volume is unchanged, and its containers are running.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CaptureError {
    #[error("volume `{0}` has no data on this node's disk")]
    Missing(String),
    #[error(
        "volume `{name}` changes too fast to be captured within a pause of {pause_max:?}: raise \
         `--max-pause`, {WITHOUT_A_COPY}"
    )]
    PauseTooLong { name: String, pause_max: Duration },
    #[error(
        "there is not enough disk space for a temporary copy of volume `{name}`, because \
         {reason}: free some space, {WITHOUT_A_COPY}"
    )]
    NoSpace { name: String, reason: String },
    #[error(
        "the backup of volume `{0}` was cancelled, because the backup's snapshot uses disk space \
         that the volume's tasks need: free some space, or raise `--size`"
    )]
    SnapshotInTheWay(String),
    #[error("failed to freeze the containers of volume `{name}`")]
    Freeze {
        name: String,
        #[source]
        err: FreezeError,
    },
    #[error("failed to prepare the files of volume `{name}`")]
    Disk {
        name: String,
        #[source]
        err: io::Error,
    },
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// A capture error that can be shared, because one failure may hit several volumes.
type SharedError = Arc<CaptureError>;

/// A request to capture one volume.
pub(crate) struct Request {
    pub(crate) name: String,
    /// The scratch directory for this volume, which is made if it is missing.
    pub(crate) scratch: PathBuf,
    /// The maximum duration of the freeze. With zero, containers are not frozen, and a volume that
    /// doesn't support snapshots is read live.
    pub(crate) pause_max: Duration,
}

/// The results of a batch of capture [`Request`]s.
pub(crate) struct Captures {
    /// The result for each volume, in the order of the requests.
    pub(crate) each: Vec<Result<Capture, SharedError>>,
    /// Set if the volumes that allow a freeze could not be captured together. Contains the reason.
    pub(crate) split: Option<String>,
}

/// The captured files of a volume. They are removed in the background when this is dropped.
pub(crate) struct Capture {
    name: String,
    path: PathBuf,
    way: Way,
    pause_max: Duration,
    pause: Duration,
    /// The disk space that the capture must leave free for the tasks.
    reserve_bytes: u64,
    /// The scratch directory. Blocking work outlives a cancelled caller, so it holds a reference
    /// too.
    scratch: Arc<Scratch>,
}

/// The method by which a capture keeps its files from changing.
enum Way {
    /// The files are not kept from changing. The path is that of the volume's live data.
    Live(PathBuf),
    Snapshot {
        home: PathBuf,
        store: Store,
    },
    Copy(Arc<Mutex<Local>>),
}

/// Exclusive use of a scratch directory. The next user waits until this one's files have been
/// cleaned up.
#[derive(Debug)]
struct Scratch(Mutex<Option<Leavings>>);

#[derive(Debug)]
struct Leavings {
    path: PathBuf,
    // The fields are dropped in this order, after the mount is gone.
    snapshot: Option<Snapshot>,
    _lock: File,
}

/// Captures all volumes at the same instant if possible, and otherwise one by one.
pub(crate) async fn take(engine: &EngineHandle, requests: &[Request]) -> Captures {
    let mut opened = Vec::new();
    for request in requests {
        opened.push(Capture::open(engine, request).await.map_err(Arc::new));
    }
    let captures: Vec<_> = opened.iter().flatten().collect();
    let mut watches = vec![pending().boxed()];
    watches.extend(captures.iter().map(|capture| capture.crowded().boxed()));
    let (pauses, split) = tokio::select! {
        settled = settle(engine, &captures) => settled,
        (err, ..) = select_all(watches) => (vec![Err(Arc::new(err)); captures.len()], None),
    };
    let mut pauses = pauses.into_iter();
    let mut each = Vec::new();
    for capture in opened {
        each.push(match capture {
            Ok(capture) => capture.show(pauses.next().unwrap_or(Ok(Duration::ZERO))).await,
            Err(why) => Err(why),
        });
    }
    let failure = each.iter().find_map(|capture| capture.as_ref().err()).map(|err| chain(err));
    Captures { each, split: split.or(failure) }
}

/// Brings the captures to a consistent state. Returns how long each volume was paused, and the
/// reason if the volumes could not be captured together.
async fn settle(
    engine: &EngineHandle,
    captures: &[&Capture],
) -> (Vec<Result<Duration, SharedError>>, Option<String>) {
    let frozen: Vec<_> =
        captures.iter().copied().filter(|capture| !capture.pause_max.is_zero()).collect();
    match freeze(engine, &frozen).await {
        Ok(pause) => (vec![Ok(pause); captures.len()], None),
        Err(err) if captures.len() == 1 => (vec![Err(Arc::new(err))], None),
        Err(err) => {
            let mut separate = Vec::new();
            for &capture in captures {
                separate.push(async move { freeze(engine, &[capture]).await.map_err(Arc::new) });
            }
            (join_all(separate).await, Some(chain(&err)))
        }
    }
}

/// Freezes the containers to make the captures crash-consistent, and returns how long they were
/// frozen.
async fn freeze(engine: &EngineHandle, captures: &[&Capture]) -> Result<Duration, CaptureError> {
    let Some(pause_max) = captures.iter().map(|capture| capture.pause_max).min() else {
        return Ok(Duration::ZERO);
    };
    // A single volume needs no freeze if it has a snapshot, which is atomic, or if its live files
    // are read.
    if matches!(captures, [Capture { way: Way::Snapshot { .. } | Way::Live(_), .. }]) {
        return Ok(Duration::ZERO);
    }
    let names: Vec<_> = captures.iter().map(|capture| capture.name.as_str()).collect();
    let name = names.join("` with `");
    let mut freezes = 0;
    loop {
        for capture in captures {
            capture.catch_up().await?;
        }
        freezes += 1;
        let last =
            try_join_all(Vec::from_iter(captures.iter().map(|capture| capture.finish().boxed())));
        match engine.while_frozen(&names, pause_max, last.boxed()).await {
            Ok((snapshots, pause)) => {
                for (capture, snapshot) in captures.iter().zip(snapshots?) {
                    capture.keep(snapshot).await?;
                }
                return Ok(pause);
            }
            Err(FreezeError::Broken { .. }) if freezes < FREEZES_MAX => {}
            Err(FreezeError::Overrun { .. }) => {
                return Err(CaptureError::PauseTooLong { name, pause_max });
            }
            Err(err) => return Err(CaptureError::Freeze { name, err }),
        }
    }
}

/// Removes a scratch directory that an earlier daemon has left. Blocks.
pub(crate) fn clear(scratch: &Path) -> io::Result<()> {
    empty(&scratch.join(DATA))?;
    shoal_tree::remove_tree(scratch)
}

impl Capture {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// For how long containers were frozen.
    pub(crate) fn pause(&self) -> Duration {
        self.pause
    }

    /// Whether the capture reads the live files, which the tasks may still change.
    pub(crate) const fn is_live(&self) -> bool {
        matches!(self.way, Way::Live(_))
    }

    /// Waits until the disk runs low on space while the copy or the snapshot exists, and returns
    /// the error to abort with. The volume's tasks have priority for the space.
    pub(crate) async fn crowded(&self) -> CaptureError {
        loop {
            tokio::time::sleep(SPACE_WATCH_PERIOD).await;
            match &self.way {
                Way::Live(_) => return pending().await,
                Way::Snapshot { store, .. } => {
                    let store = store.clone();
                    let free = self.blocking(move || Ok(unpromised_bytes(&store))).await;
                    if matches!(free, Ok(Ok(free)) if free < self.reserve_bytes) {
                        return CaptureError::SnapshotInTheWay(self.name.clone());
                    }
                }
                Way::Copy(_) => {
                    let path = self.path.clone();
                    let space = self.blocking(move || Space::of(&path)).await;
                    if space.is_ok_and(|space| space.free_bytes < self.reserve_bytes / 2) {
                        return self.no_space("the disk filled up during the backup".to_owned());
                    }
                }
            }
        }
    }

    /// Removes the captured files, as dropping the capture does, but waits until their space is
    /// free again.
    pub(crate) async fn remove(self) {
        let leavings = self.scratch.take();
        let way = self.way;
        let work = move || {
            drop(leavings);
            if let Way::Snapshot { store, .. } = way
                && let Err(err) = store.reclaim()
            {
                tracing::debug!(
                    err = chain(&err),
                    "failed to reclaim a snapshot's disk space now; it will be freed later"
                );
            }
        };
        // If the daemon is stopping, its next start cleans up.
        shoal_spawn::spawn_blocking(work).await.ok();
    }

    /// Prepares a capture, and chooses between a snapshot, a copy and the live files. A volume that
    /// supports snapshots gets one at once, which also shortens the freeze for a later snapshot.
    async fn open(engine: &EngineHandle, request: &Request) -> Result<Self, CaptureError> {
        let Request { name, scratch, pause_max } = request;
        let volume = engine.volume_local(name).await?.filter(|volume| volume.is_on_disk);
        let LocalVolume { data, home, .. } =
            volume.ok_or_else(|| CaptureError::Missing(name.clone()))?;
        let dir = scratch.clone();
        let mut capture = Self {
            name: name.clone(),
            path: scratch.join(DATA),
            way: Way::Live(data.clone()),
            pause_max: *pause_max,
            pause: Duration::ZERO,
            reserve_bytes: 0,
            scratch: Arc::new(on_disk(name, move || Scratch::open(&dir)).await?),
        };
        if let Some(snapshot) = capture.snapshot(&home).await? {
            capture.keep(Some(snapshot)).await?;
            let dir = home.clone();
            let (store, reserve_bytes) =
                capture.blocking(move || Ok(snapshot_reserve(&dir))).await??;
            capture.reserve_bytes = reserve_bytes;
            capture.way = Way::Snapshot { home, store };
        } else if !pause_max.is_zero() {
            capture.reserve_bytes = capture.check_space(&data).await?;
            capture.way =
                Way::Copy(Arc::new(Mutex::new(Local::scratch(data, capture.path.clone()))));
        }
        Ok(capture)
    }

    /// Makes the captured files available at the capture's path. `pause` is the duration of the
    /// freeze, or its error.
    async fn show(mut self, pause: Result<Duration, SharedError>) -> Result<Self, SharedError> {
        match pause {
            Ok(pause) => self.pause = pause,
            Err(why) => {
                self.remove().await;
                return Err(why);
            }
        }
        let from = match &self.way {
            Way::Live(data) => Some(data.clone()),
            Way::Snapshot { .. } => self.scratch.snapshot_path(),
            Way::Copy(_) => None,
        };
        if let Some(from) = from {
            let to = self.path.clone();
            self.blocking(move || show(&from, &to)).await?;
        }
        Ok(self)
    }

    /// Checks that the disk has enough space for a copy of `data`. Returns the number of bytes that
    /// must stay free.
    async fn check_space(&self, data: &Path) -> Result<u64, CaptureError> {
        let size = shoal_engine::tree_bytes(data.to_owned()).await?;
        let path = self.path.clone();
        let Space { free_bytes, total_bytes, may_share } =
            self.blocking(move || Space::of(&path)).await?;
        // The reserve is at most 90% of the free space, so that a small volume can still be copied
        // on a nearly full disk.
        let reserve = (total_bytes / 20).min(RESERVE_BYTES_MAX).min(free_bytes / 10 * 9);
        let space = free_bytes - reserve;
        // The size is not checked if reflinks may work, because they use no disk space. If they
        // turn out not to work, the copy pass stops when it reaches the reserve.
        if size > space && !may_share {
            let size = size.div_ceil(1 << 20);
            let space = space >> 20;
            return Err(self
                .no_space(format!("the copy needs {size} MiB and only {space} MiB is available")));
        }
        Ok(reserve)
    }

    /// Does as much of the work as possible before the freeze.
    async fn catch_up(&self) -> Result<(), CaptureError> {
        let Way::Copy(mirror) = &self.way else { return Ok(()) };
        let mut previous = self.pass(mirror, Pass::Early).await?;
        for _ in 1..EARLY_PASSES_MAX {
            let summary = self.pass(mirror, Pass::Early).await?;
            if summary.is_settled(&std::mem::replace(&mut previous, summary)) {
                break;
            }
        }
        Ok(())
    }

    /// Does the work that requires the freeze. A returned snapshot is valid only once the freeze is
    /// known to have lasted throughout.
    async fn finish(&self) -> Result<Option<Snapshot>, CaptureError> {
        match &self.way {
            Way::Live(_) => Ok(None),
            Way::Copy(mirror) => self.pass(mirror, Pass::Last).await.map(|_| None),
            Way::Snapshot { home, .. } => {
                let nested = || CaptureError::Disk {
                    name: self.name.clone(),
                    err: io::Error::other("it now contains btrfs subvolumes"),
                };
                self.snapshot(home).await?.ok_or_else(nested).map(Some)
            }
        }
    }

    /// Takes a snapshot of the volume. Returns `None` if the volume does not support snapshots.
    async fn snapshot(&self, home: &Path) -> Result<Option<Snapshot>, CaptureError> {
        let home = home.to_owned();
        Ok(self.blocking(move || Ok(Snapshot::take(&home))).await??)
    }

    /// Makes `snapshot` the capture's snapshot, and removes the previous one.
    async fn keep(&self, snapshot: Option<Snapshot>) -> Result<(), CaptureError> {
        let scratch = Arc::clone(&self.scratch);
        self.blocking(move || {
            scratch.keep(snapshot);
            Ok(())
        })
        .await
    }

    /// Runs one pass that copies the volume's changes. Dropping the future cancels the pass.
    async fn pass(&self, mirror: &Arc<Mutex<Local>>, pass: Pass) -> Result<Summary, CaptureError> {
        let limits = Limits { free_bytes_min: self.reserve_bytes, ..Limits::default() };
        let mirror = Arc::clone(mirror);
        let _cancel = limits.cancel.clone().drop_guard();
        let work = move || mirror.lock().pass(pass, &limits);
        match self.blocking(work).await {
            Err(CaptureError::Disk { err, .. }) if err.kind() == io::ErrorKind::StorageFull => {
                Err(self.no_space("the disk would get too full".to_owned()))
            }
            passed => passed,
        }
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, CaptureError> {
        let scratch = Arc::clone(&self.scratch);
        on_disk(&self.name, move || {
            let _scratch = scratch;
            work()
        })
        .await
    }

    fn no_space(&self, reason: String) -> CaptureError {
        CaptureError::NoSpace { name: self.name.clone(), reason }
    }
}

impl Scratch {
    /// Creates, locks and empties the scratch directory. Blocks.
    fn open(dir: &Path) -> io::Result<Self> {
        // The copy may contain setuid-root programs, so no user of the host may access it.
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(0o700).create(dir)?;
        let lock = File::open(dir)?;
        let path = dir.join(DATA);
        lock.lock()?;
        empty(&path)?;
        builder.create(&path)?;
        Ok(Self(Mutex::new(Some(Leavings { path, snapshot: None, _lock: lock }))))
    }

    /// Stores `snapshot`, and removes the previous one. Blocks.
    fn keep(&self, snapshot: Option<Snapshot>) {
        if let Some(leavings) = &mut *self.0.lock() {
            leavings.snapshot = snapshot;
        }
    }

    fn snapshot_path(&self) -> Option<PathBuf> {
        let leavings = self.0.lock();
        Some(leavings.as_ref()?.snapshot.as_ref()?.path().to_owned())
    }

    fn take(&self) -> Option<Leavings> {
        self.0.lock().take()
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let leavings = self.take();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            shoal_spawn::spawn_blocking_on(&runtime, move || drop(leavings));
        }
    }
}

impl Drop for Leavings {
    fn drop(&mut self) {
        if let Err(err) = empty(&self.path) {
            tracing::warn!(%err, path = %self.path.display(), "temporary backup files remain until the daemon restarts");
        }
    }
}

/// The disk space of the file system that contains the copy.
struct Space {
    free_bytes: u64,
    total_bytes: u64,
    /// Whether the file system is of a kind that supports reflinks.
    may_share: bool,
}

impl Space {
    fn of(path: &Path) -> io::Result<Self> {
        let found = statfs(path)?;
        let block_bytes = found.block_size().cast_unsigned();
        Ok(Self {
            free_bytes: found.blocks_available().saturating_mul(block_bytes),
            total_bytes: found.blocks().saturating_mul(block_bytes),
            may_share: [BTRFS_SUPER_MAGIC, XFS_SUPER_MAGIC].contains(&found.filesystem_type()),
        })
    }
}

/// Returns the store of a volume, and the amount of free space below which a snapshot must be
/// deleted. Blocks.
fn snapshot_reserve(home: &Path) -> Result<(Store, u64), EngineError> {
    let store = Store::open(home)?;
    // Freeing a snapshot's space takes a moment, so the reserve is doubled. It is at most half of
    // the free space, because a disk that is nearly full needs its backups too.
    let reserve_bytes = (store.space()?.reserve_bytes * 2).min(unpromised_bytes(&store)? / 2);
    Ok((store, reserve_bytes))
}

/// Returns the free space that is available to further writes. Blocks.
fn unpromised_bytes(store: &Store) -> Result<u64, EngineError> {
    Ok(store.space()?.free_bytes.saturating_sub(store.promised_bytes()))
}

async fn on_disk<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, CaptureError> {
    let done = shoal_spawn::spawn_blocking(work).await.map_err(|_| EngineError::ShuttingDown)?;
    done.map_err(|err| CaptureError::Disk { name: name.to_owned(), err })
}

/// Bind-mounts a directory read-only, and without following symbolic links. So a task that replaces
/// a directory with a link can't redirect the reader.
fn show(from: &Path, to: &Path) -> io::Result<()> {
    let none = None::<&str>;
    let harmless = MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MS_NOSYMFOLLOW;
    mount(Some(from), to, none, MsFlags::MS_BIND, none)?;
    Ok(mount(none, to, none, MsFlags::MS_REMOUNT | MsFlags::MS_BIND | harmless, none)?)
}

/// Removes a copy or a mount. The removal never enters a mount, so it can't reach the volume.
fn empty(path: &Path) -> io::Result<()> {
    match umount2(path, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
        Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => shoal_tree::remove_tree(path),
        Err(errno) => Err(errno.into()),
    }
}
