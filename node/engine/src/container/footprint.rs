//! A container's disk usage outside of its volumes. All functions here do blocking I/O.

use crate::container::record::ContainerDir;
use crate::host::processes;
use crate::info::{ContainerInfo, MountPointKind};
use nix::sys::statvfs::statvfs;
use shoal_runtime::Bundle;
use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The time limit for truncating a layer's files before they are removed.
const TRUNCATION_TIME_MAX: Duration = Duration::from_secs(2);

/// An amount of file system usage.
#[derive(Debug, Clone, Copy, Default)]
pub struct DiskAmount {
    pub bytes: u64,
    pub inodes: u64,
}

impl DiskAmount {
    fn count(&mut self, file: &Metadata) {
        self.bytes = self.bytes.saturating_add(file.blocks().saturating_mul(512));
        self.inodes += 1;
    }
}

/// The disk usage of a set of files.
#[derive(Debug, Clone, Copy, Default)]
pub struct FileUsage {
    pub all: DiskAmount,
    /// The usage of the files that have changed recently.
    pub fresh: DiskAmount,
    /// The usage of the files that were created recently, if the file system records creation
    /// times.
    pub created: DiskAmount,
    /// The usage of the files that are currently changing.
    pub current: DiskAmount,
}

/// The disk usage of one container.
#[derive(Debug, Clone, Copy, Default)]
pub struct Footprint {
    /// The container's writable layer, the deleted files that it has open, and the mounts of a
    /// build.
    pub files: FileUsage,
    /// The container's writable layer and the mounts of a build, without the deleted files that
    /// `files` also counts.
    pub layer: FileUsage,
    pub log: FileUsage,
    /// False if the time ran out before all files were counted.
    pub is_whole: bool,
}

impl Footprint {
    /// Measures a container's disk usage. A file is fresh if it has changed within `lately`, and
    /// current if it has changed within `just_now`. The measurement stops after `time_max`.
    pub fn of(
        info: &ContainerInfo,
        data_root: &Path,
        [lately, just_now]: [Duration; 2],
        time_max: Duration,
    ) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let mut found = Self::default();
        let mut seen = BTreeSet::new();
        let mut count = |usage: &mut FileUsage, file: &Metadata| {
            if file.nlink() == 1 || seen.insert((file.dev(), file.ino())) {
                let seconds = Duration::from_secs(file.ctime().unsigned_abs());
                let age = now.saturating_sub(
                    seconds + Duration::from_nanos(file.ctime_nsec().unsigned_abs()),
                );
                let fresh = (age <= lately).then_some(&mut usage.fresh);
                let current = (age <= just_now).then_some(&mut usage.current);
                let is_new = file.created().is_ok_and(|at| at + lately >= UNIX_EPOCH + now);
                let created = is_new.then_some(&mut usage.created);
                for amount in [Some(&mut usage.all), fresh, created, current].into_iter().flatten()
                {
                    amount.count(file);
                }
            }
        };
        let binds = info.mounts.iter().filter(|it| it.kind == MountPointKind::Bind && it.writable);
        let sources = binds.map(|mount| PathBuf::from(&mount.source));
        let of_build = sources.filter(|source| source.starts_with(data_root.join("build")));
        let roots = of_build.chain([info.upper_dir.clone()]).collect();
        let is_whole = walk(roots, time_max, &mut |_, file| count(&mut found.files, file));
        found.layer = found.files;
        for file in deleted_files(info).unwrap_or_default() {
            count(&mut found.files, &file);
        }
        for file in log_files(info).iter().filter_map(|path| path.metadata().ok()) {
            count(&mut found.log, &file);
        }
        Self { is_whole, ..found }
    }
}

/// Empties the log of a container, which may go on writing to it.
///
/// # Errors
/// Fails if a log file can't be modified.
pub fn empty_log(info: &ContainerInfo) -> io::Result<()> {
    for path in log_files(info) {
        let is_current = Some(&path) == info.log_path.as_ref();
        match if is_current { truncate(&path) } else { fs::remove_file(&path) } {
            // A missing log file is not an error, because log rotation has just removed it.
            Err(err) if err.kind() == io::ErrorKind::NotFound => {}
            done => done?,
        }
    }
    Ok(())
}

/// Empties the writable layer of a container that has no process any more.
pub(super) fn empty_layer(upper: &Path) -> io::Result<()> {
    // The files are truncated first. The kernel may not have unmounted the layer yet, and until
    // then a removed file still uses disk space.
    walk(vec![upper.to_owned()], TRUNCATION_TIME_MAX, &mut |path, file| {
        if file.is_file()
            && file.blocks() > 0
            && let Err(err) = truncate(path)
        {
            tracing::debug!(%err, "failed to truncate a file; it uses disk space until it is \
                 unmounted");
        }
    });
    entries(upper).try_for_each(|path| shoal_tree::remove_tree(&path))
}

fn truncate(path: &Path) -> io::Result<()> {
    fs::OpenOptions::new().write(true).custom_flags(libc::O_NOFOLLOW).open(path)?.set_len(0)
}

/// Walks the directory trees. Returns whether all files were visited within `time_max`.
fn walk(
    mut directories: Vec<PathBuf>,
    time_max: Duration,
    visit: &mut dyn FnMut(&Path, &Metadata),
) -> bool {
    let end = Instant::now() + time_max;
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            if Instant::now() >= end {
                return false;
            }
            let (path, Ok(file)) = (entry.path(), entry.metadata()) else { continue };
            visit(&path, &file);
            directories.extend(file.is_dir().then_some(path));
        }
    }
    true
}

/// Returns the deleted files that are still open, and are on the same disk as the container's
/// layer.
fn deleted_files(info: &ContainerInfo) -> Option<Vec<Metadata>> {
    // The disks are compared by size rather than by device number, because an overlayfs has its own
    // device number but reports the size of the underlying disk.
    let size = |path: &Path| statvfs(path).ok().map(|disk| disk.blocks());
    let own = size(&info.upper_dir);
    let is_deleted = |link: &PathBuf| {
        fs::read_link(link)
            .is_ok_and(|to| to.as_os_str().as_encoded_bytes().ends_with(b" (deleted)"))
    };
    let all = processes_of(info)?.into_iter();
    let links = all.flat_map(|process| entries(Path::new(&format!("/proc/{}/fd", process.pid))));
    let here = links.filter(is_deleted).filter(|link| size(link) == own);
    Some(here.filter_map(|link| link.metadata().ok()).filter(|file| file.nlink() == 0).collect())
}

pub(crate) fn processes_of(info: &ContainerInfo) -> Option<Vec<processes::Process>> {
    let dir = ContainerDir::at(info.upper_dir.parent()?.to_owned());
    let cgroups = Bundle::new(dir.bundle()).read_cgroups().ok()?;
    Some(processes::list(cgroups.first()?, false))
}

/// Returns the log file and its rotated files, whose names start with the log file's name.
fn log_files(info: &ContainerInfo) -> Vec<PathBuf> {
    let Some(log) = &info.log_path else { return Vec::new() };
    let start = log.as_os_str().as_encoded_bytes();
    let beside = log.parent().into_iter().flat_map(entries);
    beside.filter(|path| path.as_os_str().as_encoded_bytes().starts_with(start)).collect()
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}
