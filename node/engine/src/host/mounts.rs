//! Queries of mount tables, and unmounting. No function here waits for a file server.

use crate::error::{EngineError, Result};
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use std::path::{Path, PathBuf};

const TABLE: &str = "/proc/thread-self/mountinfo";

/// A line of a mount table.
#[derive(Debug, Clone, Default)]
struct Mount {
    origin: Origin,
    point: PathBuf,
    is_writable: bool,
    /// The mount's propagation tags, such as `shared:1` or `master:2`.
    tags: String,
}

/// A directory, identified by its device and its path within that file system. Both are the same in
/// every mount namespace.
#[derive(Debug, Clone, Default)]
pub(crate) struct Origin {
    device: String,
    path: PathBuf,
}

impl Origin {
    /// Returns whether this directory is `other` or lies below `other`.
    pub(crate) fn is_within(&self, other: &Self) -> bool {
        self.device == other.device && self.path.starts_with(&other.path)
    }
}

fn parse(table: &[u8]) -> Vec<Mount> {
    let path = |field: &str| {
        let escapes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
        escapes.iter().fold(field.to_owned(), |text, (from, to)| text.replace(from, to)).into()
    };
    let mount = |line: &str| {
        let mut fields = line.split(" - ").next()?.splitn(7, ' ').skip(2);
        Some(Mount {
            origin: Origin { device: fields.next()?.to_owned(), path: path(fields.next()?) },
            point: path(fields.next()?),
            is_writable: fields.next()?.starts_with("rw"),
            tags: fields.next().unwrap_or_default().to_owned(),
        })
    };
    String::from_utf8_lossy(table).lines().filter_map(mount).collect()
}

fn mounts() -> Result<Vec<Mount>> {
    Ok(parse(&std::fs::read(TABLE).map_err(EngineError::disk("read", TABLE))?))
}

/// Returns the directories that a process with this `mountinfo` has mounted writable.
pub(crate) fn writable_origins(table: &[u8]) -> Vec<Origin> {
    parse(table).into_iter().filter(|mount| mount.is_writable).map(|mount| mount.origin).collect()
}

/// Returns the `Origin` of each path. The paths must not contain symlinks.
pub(crate) fn origins(paths: impl Iterator<Item = PathBuf>) -> Result<Vec<Origin>> {
    let mounts = mounts()?;
    let origin = |path: PathBuf| {
        let Mount { mut origin, point, .. } = mount_of(&mounts, &path);
        origin.path.extend(path.strip_prefix(point));
        origin
    };
    Ok(paths.map(origin).collect())
}

/// The mount points in and below a directory.
pub(crate) fn mounts_in(dir: &Path) -> Result<Vec<PathBuf>> {
    let Ok(dir) = dir.canonicalize() else { return Ok(Vec::new()) };
    Ok(mounts()?
        .into_iter()
        .map(|mount| mount.point)
        .filter(|point| point.starts_with(&dir))
        .collect())
}

/// Returns the mount that contains `path`. The path must not contain symlinks.
fn mount_of(mounts: &[Mount], path: &Path) -> Mount {
    let above = mounts.iter().filter(|mount| path.starts_with(&mount.point));
    above.max_by_key(|mount| mount.point.as_os_str().len()).cloned().unwrap_or_default()
}

pub(crate) fn is_mounted(path: &Path) -> Result<bool> {
    let parent = path.parent().and_then(|parent| parent.canonicalize().ok());
    let Some((parent, name)) = parent.zip(path.file_name()) else { return Ok(false) };
    let path = parent.join(name);
    Ok(mount_of(&mounts()?, &path).point == path)
}

/// Rejects a propagation mode that the source's mount does not support.
pub(crate) fn check_propagation(source: &Path, propagation: &str) -> Result<()> {
    let (wanted, enough): (_, &[&str]) = match propagation {
        "shared" | "rshared" => ("shared", &["shared:"]),
        "slave" | "rslave" => ("shared or slave", &["shared:", "master:"]),
        _ => return Ok(()),
    };
    let Mount { point, tags, .. } =
        mount_of(&mounts()?, &source.canonicalize().map_err(EngineError::disk("find", source))?);
    if enough.iter().any(|tag| tags.contains(tag)) {
        return Ok(());
    }
    let source = source.display();
    let point = point.display();
    Err(EngineError::bad_setting(format!(
        "path {source} is mounted on {point} but it is not a {wanted} mount; run `mount --make-rshared {point}`"
    )))
}

/// Removes every mount on `path`. Containers keep their own copies of the mount. Concurrent calls
/// are safe.
pub(crate) fn unmount(path: &Path) -> Result<()> {
    let none = None::<&str>;
    loop {
        // The mount is made private first. Otherwise unmounting a recursive bind mount would also
        // unmount the mounts below its source.
        let private = mount(none, path, none, MsFlags::MS_PRIVATE | MsFlags::MS_REC, none);
        match umount2(path, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
            Ok(()) => {}
            Err(Errno::EINVAL | Errno::ENOENT) if private.is_err() => return Ok(()),
            // Another caller has removed the mount between the two steps.
            Err(Errno::EINVAL | Errno::ENOENT) if !is_mounted(path)? => return Ok(()),
            Err(errno) => return Err(EngineError::disk("unmount", path)(errno.into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sched::{CloneFlags, unshare};
    use std::sync::Barrier;

    #[test]
    fn root_callers_that_unmount_at_the_same_time_all_succeed() {
        const CALLERS: usize = 4;
        let none = None::<&str>;
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        mount(none, "/", none, MsFlags::MS_PRIVATE | MsFlags::MS_REC, none).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let together = Barrier::new(CALLERS);
        for _ in 0..500 {
            mount(none, dir.path(), Some("tmpfs"), MsFlags::empty(), none).unwrap();
            std::thread::scope(|scope| {
                for _ in 0..CALLERS {
                    scope.spawn(|| {
                        together.wait();
                        unmount(dir.path()).unwrap();
                    });
                }
            });
            assert!(!is_mounted(dir.path()).unwrap());
        }
    }
}
