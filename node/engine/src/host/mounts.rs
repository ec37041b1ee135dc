//! Questions to the daemon's own mount table, and unmounting. None of them waits for a file server.

use crate::error::{EngineError, Result};
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use std::path::{Path, PathBuf};

const TABLE: &str = "/proc/thread-self/mountinfo";

/// Each mount point, and the mount's tags: `shared:1`, `master:2`.
fn mounts() -> Result<Vec<(PathBuf, String)>> {
    let table = std::fs::read(TABLE).map_err(EngineError::disk("read", TABLE))?;
    let table = String::from_utf8_lossy(&table);
    let mounts = table.lines().filter_map(|line| {
        let mut fields = line.split(" - ").next()?.splitn(7, ' ');
        let escapes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
        let point = escapes
            .iter()
            .fold(fields.nth(4)?.to_owned(), |text, (from, to)| text.replace(from, to));
        Some((PathBuf::from(point), fields.nth(1).unwrap_or_default().to_owned()))
    });
    Ok(mounts.collect())
}

/// The mount points in and below a directory.
pub(crate) fn mounts_in(dir: &Path) -> Result<Vec<PathBuf>> {
    let Ok(dir) = dir.canonicalize() else { return Ok(Vec::new()) };
    Ok(mounts()?
        .into_iter()
        .map(|(point, _)| point)
        .filter(|point| point.starts_with(&dir))
        .collect())
}

/// The mount that the real path `path` lies on.
fn mount_of(path: &Path) -> Result<(PathBuf, String)> {
    let above = mounts()?.into_iter().filter(|(point, _)| path.starts_with(point));
    Ok(above.max_by_key(|(point, _)| point.as_os_str().len()).unwrap_or_default())
}

pub(crate) fn is_mounted(path: &Path) -> Result<bool> {
    let parent = path.parent().and_then(|parent| parent.canonicalize().ok());
    let Some((parent, name)) = parent.zip(path.file_name()) else { return Ok(false) };
    let path = parent.join(name);
    Ok(mount_of(&path)?.0 == path)
}

/// Refuses a propagation that the source's mount can't give.
pub(crate) fn check_propagation(source: &Path, propagation: &str) -> Result<()> {
    let (wanted, enough): (_, &[&str]) = match propagation {
        "shared" | "rshared" => ("shared", &["shared:"]),
        "slave" | "rslave" => ("shared or slave", &["shared:", "master:"]),
        _ => return Ok(()),
    };
    let (point, tags) =
        mount_of(&source.canonicalize().map_err(EngineError::disk("find", source))?)?;
    if enough.iter().any(|tag| tags.contains(tag)) {
        return Ok(());
    }
    let source = source.display();
    let point = point.display();
    Err(EngineError::bad_setting(format!(
        "path {source} is mounted on {point} but it is not a {wanted} mount; run `mount --make-rshared {point}`"
    )))
}

/// Removes every mount on `path`. Containers keep their copies.
pub(crate) fn unmount(path: &Path) -> Result<()> {
    let none = None::<&str>;
    loop {
        // Private first: unmounting a recursive bind would also unmount what is below its source.
        let private = mount(none, path, none, MsFlags::MS_PRIVATE | MsFlags::MS_REC, none);
        match umount2(path, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
            Ok(()) => {}
            Err(Errno::EINVAL | Errno::ENOENT) if private.is_err() => return Ok(()),
            Err(errno) => return Err(EngineError::disk("unmount", path)(errno.into())),
        }
    }
}
