//! Volumes that support snapshots, implemented as btrfs subvolumes. See
//! docs/explanations/volumes.md. All functions here do blocking I/O.
//!
//! A *home* is the directory of a volume, of staged data or of a standby copy. It can be renamed at
//! any time.
//!
//! | in a home | on btrfs | elsewhere |
//! |---|---|---|
//! | `btrfs.img`, `fs` | absent | the image, and its mount point |
//! | `_data` | a subvolume | a link to a subvolume in `fs`, so never an empty directory |
//! | `snapshots`, `backup_snapshots`, `outgoing` | standby copies, backups, moves | in `fs` |

mod image;
mod programs;
mod subvolume;

pub use image::Space;

use crate::disk;
use crate::error::{EngineError, Result, chain};
use crate::host::mounts;
use shoal_model::volume::{BtrfsSupport, Layout};
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use subvolume::{Access, is_subvolume};

const IMAGE: &str = "btrfs.img";
const MOUNT_POINT: &str = "fs";
const DATA: &str = "_data";
const SNAPSHOTS: &str = "snapshots";
const BACKUP_SNAPSHOTS: &str = "stills";
const OUTGOING: &str = "outgoing";

/// Returns whether this machine supports volumes with standby copies. The check is cheap enough to
/// be polled.
pub fn support(data_root: &Path) -> BtrfsSupport {
    if !programs::are_installed() {
        BtrfsSupport::NoPrograms
    } else if subvolume::is_on_btrfs(data_root) {
        BtrfsSupport::Native
    } else if Path::new(image::LOOP_CONTROL).exists() && kernel_has_btrfs() {
        BtrfsSupport::Image
    } else {
        BtrfsSupport::NoKernel
    }
}

/// Whether the kernel supports btrfs. Unlike reading /proc/filesystems, this loads the module.
fn kernel_has_btrfs() -> bool {
    // SAFETY: the name is a C string, and the flag is FSOPEN_CLOEXEC.
    let fd = unsafe { libc::syscall(libc::SYS_fsopen, c"btrfs".as_ptr(), 1) };
    i32::try_from(fd).is_ok_and(|fd| fd >= 0 && nix::unistd::close(fd).is_ok())
}

/// How the data in `home` is stored.
pub fn layout(home: &Path) -> Layout {
    let data = home.join(DATA);
    // A subvolume that is a mount point does not count, because a volume with a device may have an
    // unrelated subvolume mounted there.
    let is_own = || is_subvolume(&data) && mounts::is_mounted(&data).is_ok_and(|it| !it);
    if home.join(IMAGE).exists() || is_own() { Layout::Btrfs } else { Layout::Directory }
}

/// Returns the file or directory whose size represents a home's size: its image, its data, or else
/// one snapshot. One snapshot is enough, because the snapshots share most of their blocks.
pub fn bulk_of(home: &Path) -> PathBuf {
    let snapshots = fs::read_dir(home.join(SNAPSHOTS)).into_iter().flatten().flatten();
    let own = [IMAGE, DATA].map(|name| home.join(name)).into_iter().find(|path| path.exists());
    own.or_else(|| snapshots.map(|entry| entry.path()).max()).unwrap_or_else(|| home.to_owned())
}

/// Creates the empty `_data` directory of a new home. On btrfs it is a subvolume regardless of the
/// layout.
pub(crate) fn create_data(home: &Path, layout: Layout, size_bytes: Option<u64>) -> Result<()> {
    if layout == Layout::Directory && !subvolume::is_on_btrfs(home) {
        return disk::create_dir_all(&home.join(DATA), 0o755);
    }
    let store = Store::create(home, size_bytes)?;
    let data = store.top.join(DATA);
    subvolume::create(&data).map_err(EngineError::disk("create", &data))?;
    store.link_data(DATA)
}

/// Mounts the image in `home`, if there is one.
pub(crate) fn mount(home: &Path) -> Result<()> {
    Store::open(home).map(drop)
}

/// Cleans up a home when the daemon starts, by removing leftover backup snapshots.
pub(crate) fn recover(home: &Path) -> Result<()> {
    remove_all_in(&Store::open(home)?.top.join(BACKUP_SNAPSHOTS), &[])
}

/// Unmounts the image in `home`. Its loop device goes away once nothing uses it.
pub(crate) fn unmount(home: &Path) -> Result<()> {
    let top = home.join(MOUNT_POINT);
    if is_subvolume(&top) { mounts::unmount(&top) } else { Ok(()) }
}

/// Recursively removes a home of any layout. A missing home is not an error.
///
/// # Errors
/// When something is left.
pub fn remove(home: &Path) -> Result<()> {
    unmount(home)?;
    remove_all_in(&home.join(SNAPSHOTS), &[])?;
    remove_all_in(&home.join(BACKUP_SNAPSHOTS), &[])?;
    remove_all_in(&home.join(OUTGOING), &[])?;
    if layout(home) == Layout::Btrfs {
        remove_entry(&home.join(DATA))?;
    }
    disk::remove_dir_all(home)
}

/// The btrfs file system of a home. Callers must validate snapshot names, because the names are
/// used in paths.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Store {
    home: PathBuf,
    /// The directory with the subvolumes.
    top: PathBuf,
    /// The name of the directory in `top` that contains the store's snapshots.
    series: &'static str,
}

impl Store {
    /// Creates an empty store in a new home (a volume's directory).
    ///
    /// # Errors
    /// When an image is needed, and there is no size or not enough disk space for it.
    pub fn create(home: &Path, size_bytes: Option<u64>) -> Result<Self> {
        disk::create_dir_all(home, 0o700)?;
        let image = home.join(IMAGE);
        if !subvolume::is_on_btrfs(home) {
            let text = "the data root is not btrfs, so the volume needs a size; set it with `shoal volume update --size`";
            let bytes = size_bytes.ok_or_else(|| EngineError::bad_setting(text))?;
            image::create(&image, bytes).map_err(EngineError::disk("create", &image))?;
        }
        Self::open(home)
    }

    /// Opens the store in `home`, and mounts its image file if necessary.
    ///
    /// # Errors
    /// Fails if the image can't be mounted.
    pub fn open(home: &Path) -> Result<Self> {
        let image = home.join(IMAGE);
        let mut top = home.to_owned();
        if image.exists() {
            top.push(MOUNT_POINT);
            image::mount(&image, &top).map_err(EngineError::disk("mount", &image))?;
        }
        Ok(Self { home: home.to_owned(), top, series: SNAPSHOTS })
    }

    /// Returns the same store, but using the separate snapshot series that a volume move sends. The
    /// snapshots for standby copies don't interfere with that series.
    #[must_use]
    pub fn outgoing(self) -> Self {
        Self { series: OUTGOING, ..self }
    }

    /// The directory of the volume or the copy that the store belongs to.
    pub fn home(&self) -> &Path {
        &self.home
    }

    /// Returns whether the store has its own file system in an image file.
    pub fn is_image(&self) -> bool {
        self.top != self.home
    }

    /// Returns whether a staged or active volume shares this store's image file.
    pub fn is_shared(&self) -> bool {
        fs::metadata(self.home.join(IMAGE)).is_ok_and(|metadata| metadata.nlink() > 1)
    }

    /// Grows the image to fit `size_bytes` of data. If it is already large enough, nothing is
    /// written.
    ///
    /// # Errors
    /// Fails if the disk is full, or if the store is not an image.
    pub fn grow(&self, size_bytes: u64) -> Result<()> {
        let image = self.home.join(IMAGE);
        image::grow(&image, &self.top, size_bytes).map_err(EngineError::disk("enlarge", &image))
    }

    /// Grows an image that has run low on space by one step, up to five times `size_bytes`.
    ///
    /// # Errors
    /// Fails if the disk is full, or if the store is not an image.
    pub fn grow_further(&self, size_bytes: u64) -> Result<()> {
        let image = self.home.join(IMAGE);
        image::grow_further(&image, &self.top, size_bytes)
            .map_err(EngineError::disk("enlarge", &image))
    }

    /// Returns how many bytes [`Self::grow`] still has to add to the image.
    ///
    /// # Errors
    /// Fails if the store no longer exists, or is not an image.
    pub fn missing_bytes(&self, size_bytes: u64) -> Result<u64> {
        let image = self.home.join(IMAGE);
        image::missing_bytes(&image, size_bytes).map_err(EngineError::disk("measure", &image))
    }

    /// The free space.
    ///
    /// # Errors
    /// When the store is gone.
    pub fn space(&self) -> Result<Space> {
        Space::at(&self.top).map_err(EngineError::disk("measure", &self.top))
    }

    /// Returns the part of the free space that pending writes will use, or zero if the kernel does
    /// not report it.
    pub fn promised_bytes(&self) -> u64 {
        subvolume::promised_bytes(&self.top).unwrap_or(0)
    }

    /// The names of the snapshots, the newest first.
    pub fn snapshots(&self) -> Vec<String> {
        let entries = fs::read_dir(self.top.join(self.series)).into_iter().flatten().flatten();
        let mut found: Vec<_> = entries
            .filter_map(|entry| {
                Some((
                    subvolume::changed_in(&entry.path()).ok()?,
                    entry.file_name().into_string().ok()?,
                ))
            })
            .collect();
        found.sort();
        found.into_iter().rev().map(|(_, name)| name).collect()
    }

    /// Takes a read-only snapshot of the data. It includes everything that was written before the
    /// call.
    ///
    /// # Errors
    /// Also fails if the data contains nested subvolumes, which the snapshot would omit.
    pub fn snapshot(&self, name: &str) -> Result<()> {
        let data = self.home.join(DATA);
        let taken = || {
            if subvolume::has_children(&data)? {
                let text = "it contains nested subvolumes, which a snapshot would omit; replace \
                     them with directories";
                return Err(io::Error::other(text));
            }
            subvolume::snapshot(&data, &self.snapshot_dir()?.join(name), Access::ReadOnly)
        };
        taken().map_err(EngineError::disk("take a snapshot of", &data))
    }

    /// Returns whether the data is unchanged since this snapshot, taking into account everything
    /// that was written before the call.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn is_unchanged_since(&self, name: &str) -> Result<bool> {
        let data = self.home.join(DATA);
        let snapshot = self.path(name);
        let is_same = || -> io::Result<bool> {
            Ok(subvolume::changed_in(&data)? == subvolume::changed_in(&snapshot)?)
        };
        let is_same = || is_same().map_err(EngineError::disk("look for changes in", &data));
        // A dirty page counts as a change only once it is written out, so this syncs and compares
        // again. Without dirty pages, the sync writes nothing.
        Ok(is_same()? && self.sync().and_then(|()| is_same())?)
    }

    /// Removes all snapshots except `names`, and anything else that a received stream has left in
    /// the snapshot directory.
    ///
    /// # Errors
    /// Fails if an entry can't be removed, such as a snapshot that is being sent.
    pub fn keep_only(&self, names: &[String]) -> Result<()> {
        remove_all_in(&self.top.join(self.series), names)
    }

    /// Returns the command that writes a snapshot, or its difference from `parent`, to standard
    /// output.
    ///
    /// # Errors
    /// When the program is missing.
    pub fn sender(&self, name: &str, parent: Option<&str>) -> Result<Command> {
        let path = self.path(name);
        let parent = parent.map(|parent| self.path(parent));
        programs::send(&path, parent.as_deref()).map_err(EngineError::disk("send", &path))
    }

    /// Returns the command that receives the output of a [`Self::sender`]. It is confined, so the
    /// worst that its input can do is to use up free space.
    ///
    /// # Errors
    /// When the program is missing.
    pub fn receiver(&self) -> Result<Command> {
        let kept: Vec<_> = self.snapshots().iter().map(|snapshot| self.path(snapshot)).collect();
        let command = self.snapshot_dir().and_then(|dir| programs::receive(&dir, &kept));
        command.map_err(EngineError::disk("receive into", &self.top))
    }

    /// Checks that a [`Self::receiver`] has received this snapshot completely, and syncs the
    /// snapshot to disk.
    ///
    /// # Errors
    /// Fails if the snapshot is incomplete, or on a disk error.
    pub fn confirm(&self, name: &str) -> Result<()> {
        let path = self.path(name);
        let whole = subvolume::is_received(&path).and_then(|is_whole| {
            is_whole
                .then_some(())
                .ok_or_else(|| io::Error::other("the stream did not contain the complete snapshot"))
        });
        whole.map_err(EngineError::disk("receive", &path))?;
        self.sync()
    }

    /// Populates the empty directory `home` with these snapshots, and with a writable `_data` that
    /// starts out as the first of them. No data is copied, and either home can be removed without
    /// affecting the other.
    pub(crate) fn branch(&self, names: &[String], home: &Path) -> Result<()> {
        let failed = || EngineError::disk("create", home.to_owned());
        let newest = names.first().ok_or_else(|| failed()(io::ErrorKind::NotFound.into()))?;
        let mut data = DATA.to_owned();
        if self.is_image() {
            fs::hard_link(self.home.join(IMAGE), home.join(IMAGE)).map_err(failed())?;
            // Another branch in the same image may be in use, so the name of each branch's data
            // gets a random suffix.
            data.push_str(&crate::clock::hex_id()[..8]);
        }
        let branch = Self::open(home)?;
        let writable = branch.top.join(&data);
        subvolume::snapshot(&self.path(newest), &writable, Access::Writable).map_err(failed())?;
        for name in names.iter().filter(|_| !self.is_image()) {
            let target = branch.snapshot_dir().map_err(failed())?.join(name);
            subvolume::snapshot(&self.path(name), &target, Access::ReadOnly).map_err(failed())?;
        }
        branch.link_data(&data)
    }

    /// Returns whether a [`Self::receiver`] command was ever created for this store.
    pub fn has_received(&self) -> bool {
        self.top.join(self.series).exists()
    }

    /// Replaces the data of a staged volume by a writable snapshot of a received one. Nothing is
    /// copied.
    ///
    /// # Errors
    /// Fails on a disk error. The store may then have no data until the call is repeated.
    pub fn use_as_data(&self, name: &str) -> Result<()> {
        let data = self.top.join(DATA);
        remove_entry(&data)?;
        subvolume::snapshot(&self.path(name), &data, Access::Writable)
            .map_err(EngineError::disk("create", &data))
    }

    /// Removes the data of abandoned branches from the store of a standby copy.
    ///
    /// # Errors
    /// When something is left.
    pub fn remove_branches(&self) -> Result<()> {
        if self.is_image() && !self.is_shared() {
            remove_all_in(&self.top, &[SNAPSHOTS.to_owned()])?;
        }
        Ok(())
    }

    /// Syncs all changes to disk, so that they survive a power cut.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn sync(&self) -> Result<()> {
        let synced = fs::File::open(&self.top).and_then(|top| Ok(nix::unistd::syncfs(top)?));
        synced.map_err(EngineError::disk("sync", &self.top))
    }

    /// Frees the space of removed snapshots. This returns after a few seconds at most, and the
    /// kernel continues in the background.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn reclaim(&self) -> Result<()> {
        subvolume::reclaim(&self.top).map_err(EngineError::disk("sync", &self.top))
    }

    fn link_data(&self, subvolume: &str) -> Result<()> {
        let link = self.home.join(DATA);
        if self.is_image() {
            self.sync()?;
            symlink(Path::new(MOUNT_POINT).join(subvolume), &link)
                .map_err(EngineError::disk("create", &link))?;
        }
        Ok(())
    }

    /// The directory with the files of a snapshot.
    pub fn path(&self, snapshot: &str) -> PathBuf {
        self.top.join(self.series).join(snapshot)
    }

    /// Returns the snapshot directory, and creates it if it is missing. The directory is itself a
    /// subvolume, because `btrfs receive` looks up a parent snapshot by its path relative to the
    /// subvolume that it sees as its mount.
    fn snapshot_dir(&self) -> io::Result<PathBuf> {
        let dir = self.top.join(self.series);
        if !dir.exists() {
            subvolume::create(&dir)?;
        }
        Ok(dir)
    }
}

/// A crash-consistent snapshot of a volume. It is removed when this is dropped, or else at the
/// daemon's next start.
#[derive(Debug)]
pub struct Snapshot(PathBuf);

impl Snapshot {
    /// Takes a snapshot of the volume in `home`. Returns `None` if the volume is not a subvolume,
    /// or contains nested subvolumes.
    ///
    /// # Errors
    /// When the disk fails or is full.
    pub fn take(home: &Path) -> Result<Option<Self>> {
        if layout(home) == Layout::Directory {
            return Ok(None);
        }
        let backup_snapshots = Store::open(home)?.top.join(BACKUP_SNAPSHOTS);
        let data = home.join(DATA);
        disk::create_dir_all(&backup_snapshots, 0o700)?;
        let snapshot = Self(backup_snapshots.join(crate::clock::hex_id()));
        let has_children = subvolume::snapshot(&data, &snapshot.0, Access::ReadOnly)
            .and_then(|()| subvolume::has_children(&data))
            .map_err(EngineError::disk("take a snapshot of", &data))?;
        Ok((!has_children).then_some(snapshot))
    }

    /// The directory with the volume's files.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        if let Err(err) = remove_entry(&self.0) {
            tracing::warn!(
                err = chain(&err),
                "failed to remove a snapshot; it will be removed when the daemon restarts"
            );
        }
    }
}

/// Removes the entries of `dir` that are not in `kept`. It continues after an error, and returns
/// the last error.
fn remove_all_in(dir: &Path, kept: &[String]) -> Result<()> {
    let mut outcome = Ok(());
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if !kept.iter().any(|name| entry.file_name() == name.as_str()) {
            outcome = remove_entry(&entry.path()).and(outcome);
        }
    }
    outcome
}

fn remove_entry(path: &Path) -> Result<()> {
    if is_subvolume(path) {
        match subvolume::destroy(path) {
            // Nested subvolumes are removed one at a time, like directories.
            Err(err) if err.kind() == io::ErrorKind::DirectoryNotEmpty => {}
            other => return other.map_err(EngineError::disk("remove", path)),
        }
    }
    disk::remove_dir_all(path)
}
