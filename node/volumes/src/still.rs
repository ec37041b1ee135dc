//! A directory that has a volume's files as after a power cut, for a program that takes its time to read them.
//!
//! It is a btrfs snapshot, or else a copy for whose last difference the containers are frozen. Its path is the same for
//! every backup, and no task can redirect a path below it.

use futures_util::FutureExt as _;
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::statfs::{BTRFS_SUPER_MAGIC, XFS_SUPER_MAGIC, statfs};
use shoal_engine::btrfs::Snapshot;
use shoal_engine::{EngineError, EngineHandle, FreezeError, LocalVolume};
use shoal_tree::mirror::{Limits, Local, Pass, Summary};
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// The directory with the files, in the scratch directory.
const DATA: &str = "data";
/// Passes before a freeze, if each is still much shorter than the one before.
const EARLY_PASSES_MAX: u32 = 6;
/// Freezes that a stop or a crash of a container may spoil.
const FREEZES_MAX: u32 = 3;
/// A copy leaves a twentieth of the disk free, but this is enough on any disk.
const RESERVE_BYTES_MAX: u64 = 10 << 30;
const SPACE_WATCH_PERIOD: Duration = Duration::from_millis(250);
/// Links on a mount with this flag can be read, but not followed.
const MS_NOSYMFOLLOW: MsFlags = MsFlags::from_bits_retain(256);

const WITHOUT_A_COPY: &str = "write a dump with `--before` and set `--max-pause 0`, or give the volume snapshots with \
                              `shoal volume update --copies` or a data root on btrfs";

/// Why there is no [`Still`]. The volume is unchanged, and its containers run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StillError {
    #[error("volume `{0}` has no data on this node's disk")]
    Missing(String),
    #[error(
        "volume `{name}` changes too much to be copied within a pause of {pause_max:?}: raise `--max-pause`, \
         {WITHOUT_A_COPY}"
    )]
    PauseTooLong { name: String, pause_max: Duration },
    #[error(
        "the disk has no room for a temporary copy of volume `{name}`, as {reason}: free some space, {WITHOUT_A_COPY}"
    )]
    NoRoom { name: String, reason: String },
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

/// The files of a volume. They are removed in the background when this is dropped.
#[derive(Debug)]
pub(crate) struct Still {
    name: String,
    path: PathBuf,
    pause: Duration,
    /// The free space that a copy has left alone. Zero if there is no copy.
    reserve_bytes: u64,
    /// Blocking work outlives a cancelled caller, so it holds this too.
    scratch: Arc<Scratch>,
}

/// The use of a scratch directory. The next use waits until this one has been cleaned up.
#[derive(Debug)]
struct Scratch(Mutex<Option<Leavings>>);

#[derive(Debug)]
struct Leavings {
    path: PathBuf,
    // The fields are dropped in this order, after the mount is gone.
    snapshot: Option<Snapshot>,
    _lock: File,
}

/// Freezes the volume's containers for at most `pause_max`, unless it has snapshots. With zero the files are the live
/// ones. `scratch` is the volume's own directory, and is made if it is missing.
pub(crate) async fn take(
    engine: &EngineHandle,
    name: &str,
    scratch: &Path,
    pause_max: Duration,
) -> Result<Still, StillError> {
    let volume = engine.volume_local(name).await?.filter(|volume| volume.is_on_disk);
    let LocalVolume { data, home, .. } =
        volume.ok_or_else(|| StillError::Missing(name.to_owned()))?;
    let dir = scratch.to_owned();
    let mut still = Still {
        name: name.to_owned(),
        path: scratch.join(DATA),
        pause: Duration::ZERO,
        reserve_bytes: 0,
        scratch: Arc::new(on_disk(name, move || Scratch::open(&dir)).await?),
    };
    let scratch = Arc::clone(&still.scratch);
    let snapshot = still.blocking(move || Ok(scratch.snapshot(&home))).await??;
    if snapshot.is_some() || pause_max.is_zero() {
        let (from, to) = (snapshot.unwrap_or(data), still.path.clone());
        still.blocking(move || show(&from, &to)).await?;
    } else {
        still.reserve_bytes = still.check_room(&data).await?;
        still.pause = still.copy(engine, data, pause_max).await?;
    }
    Ok(still)
}

/// Removes a scratch directory that an earlier daemon has left. Blocks.
pub(crate) fn clear(scratch: &Path) -> io::Result<()> {
    empty(&scratch.join(DATA))?;
    shoal_tree::remove_tree(scratch)
}

impl Still {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// For how long containers were frozen.
    pub(crate) fn pause(&self) -> Duration {
        self.pause
    }

    /// Returns only if the disk fills up while it has the copy. The volume's tasks then need the room more.
    pub(crate) async fn crowded(&self) -> StillError {
        loop {
            tokio::time::sleep(SPACE_WATCH_PERIOD).await;
            let path = self.path.clone();
            let space = self.blocking(move || Space::of(&path)).await;
            if space.is_ok_and(|space| space.free_bytes < self.reserve_bytes / 2) {
                return self.no_room("it has filled up meanwhile".to_owned());
            }
        }
    }

    /// Like dropping it, but returns when the space is free again.
    pub(crate) async fn remove(self) {
        let leavings = self.scratch.take();
        // If the daemon is stopping, its next start cleans up.
        shoal_spawn::spawn_blocking(move || drop(leavings)).await.ok();
    }

    /// Returns the space that must stay free.
    async fn check_room(&self, data: &Path) -> Result<u64, StillError> {
        let size = shoal_engine::tree_bytes(data.to_owned()).await?;
        let path = self.path.clone();
        let Space { free_bytes, total_bytes, may_share } =
            self.blocking(move || Space::of(&path)).await?;
        // A disk that is nearly full already can still spare a little for a small volume.
        let reserve = (total_bytes / 20).min(RESERVE_BYTES_MAX).min(free_bytes / 10 * 9);
        let room = free_bytes - reserve;
        // Reflinks take no room. If they turn out not to work, the pass stops at the reserve.
        if size > room && !may_share {
            let (size, room) = (size.div_ceil(1 << 20), room >> 20);
            return Err(self.no_room(format!("it needs {size} MiB and {room} MiB can be spared")));
        }
        Ok(reserve)
    }

    /// Returns the time for which containers were frozen.
    async fn copy(
        &self,
        engine: &EngineHandle,
        data: PathBuf,
        pause_max: Duration,
    ) -> Result<Duration, StillError> {
        let mirror = Arc::new(Mutex::new(Local::scratch(data, self.path.clone())));
        let (name, mut freezes) = (self.name.clone(), 0);
        loop {
            let mut previous = self.pass(&mirror, Pass::Early).await?;
            for _ in 1..EARLY_PASSES_MAX {
                let summary = self.pass(&mirror, Pass::Early).await?;
                if summary.is_settled(&std::mem::replace(&mut previous, summary)) {
                    break;
                }
            }
            freezes += 1;
            let last = self.pass(&mirror, Pass::Last).boxed();
            match engine.while_frozen(&[&self.name], pause_max, last).await {
                Ok((passed, pause)) => return passed.map(|_| pause),
                Err(FreezeError::Broken { .. }) if freezes < FREEZES_MAX => {}
                Err(FreezeError::Overrun { .. }) => {
                    return Err(StillError::PauseTooLong { name, pause_max });
                }
                Err(err) => return Err(StillError::Freeze { name, err }),
            }
        }
    }

    /// Dropping this cancels the pass.
    async fn pass(&self, mirror: &Arc<Mutex<Local>>, pass: Pass) -> Result<Summary, StillError> {
        let limits = Limits { free_bytes_min: self.reserve_bytes, ..Limits::default() };
        let (mirror, _cancel) = (Arc::clone(mirror), limits.cancel.clone().drop_guard());
        let work =
            move || mirror.lock().unwrap_or_else(PoisonError::into_inner).pass(pass, &limits);
        match self.blocking(work).await {
            Err(StillError::Disk { err, .. }) if err.kind() == io::ErrorKind::StorageFull => {
                Err(self.no_room("it would get too full".to_owned()))
            }
            passed => passed,
        }
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, StillError> {
        let scratch = Arc::clone(&self.scratch);
        on_disk(&self.name, move || {
            let _scratch = scratch;
            work()
        })
        .await
    }

    fn no_room(&self, reason: String) -> StillError {
        StillError::NoRoom { name: self.name.clone(), reason }
    }
}

impl Scratch {
    /// Blocks.
    fn open(dir: &Path) -> io::Result<Self> {
        // The copy may have programs that run as root, so no user of the host may reach it.
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(0o700).create(dir)?;
        let (lock, path) = (File::open(dir)?, dir.join(DATA));
        lock.lock()?;
        empty(&path)?;
        builder.create(&path)?;
        Ok(Self(Mutex::new(Some(Leavings { path, snapshot: None, _lock: lock }))))
    }

    /// The path of a new snapshot, if the volume in `home` can have one. Blocks.
    fn snapshot(&self, home: &Path) -> Result<Option<PathBuf>, EngineError> {
        let snapshot = Snapshot::take(home)?;
        let path = snapshot.as_ref().map(|snapshot| snapshot.path().to_owned());
        if let Some(leavings) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner) {
            leavings.snapshot = snapshot;
        }
        Ok(path)
    }

    fn take(&self) -> Option<Leavings> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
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
            tracing::warn!(%err, path = %self.path.display(), "files of a backup are left; the next start removes them");
        }
    }
}

/// The file system that has the copy.
struct Space {
    free_bytes: u64,
    total_bytes: u64,
    /// It is of a kind that has reflinks.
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

async fn on_disk<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, StillError> {
    let done = shoal_spawn::spawn_blocking(work).await.map_err(|_| EngineError::ShuttingDown)?;
    done.map_err(|err| StillError::Disk { name: name.to_owned(), err })
}

/// Mounts a directory for reading. A task that swaps a directory for a link then leads the reader nowhere.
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
