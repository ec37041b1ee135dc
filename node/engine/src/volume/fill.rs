//! Copies a volume's initial content from an image: all or nothing, even if other containers start
//! concurrently.

use crate::disk;
use crate::error::{EngineError, Result};
use crate::info::MountPoint;
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use shoal_tree::{Root, copy_attributes, copy_into};
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::path::Path;

/// The directory that a volume's initial content is copied into. It counts as incomplete until it
/// is renamed to `FILLED`.
const FILLING: &str = ".filling";
/// The directory that contains a volume's initial content once that content is complete and on
/// disk. The content is then moved into the volume. After a crash, the move is completed at the
/// next opportunity.
const FILLED: &str = ".filled";

/// Populates the source of `point` if it is an empty directory. A volume with a device is populated
/// in place, because nothing can be renamed into it. A subpath is populated in place too, because
/// containers control its parent directories.
pub(crate) fn fill_mount(
    point: &MountPoint,
    copy: impl FnOnce(&Path) -> Result<bool>,
) -> Result<()> {
    let data = Path::new(&point.source);
    if !point.has_device && point.subpath.is_empty() {
        return fill(data, copy);
    }
    let _lock = lock(data.parent().unwrap_or(data))?;
    // A bad subpath is no error here, because another container may still create it. The
    // container's start reports it.
    let Ok(found) = shoal_runtime::open_subpath(data, &Path::new(".").join(&point.subpath)) else {
        return Ok(());
    };
    let dir = Path::new("/proc/self/fd").join(found.as_raw_fd().to_string()).join(".");
    if dir.is_dir() && is_empty(&dir)? {
        copy(&dir)?;
    }
    Ok(())
}

fn lock(volume: &Path) -> Result<Flock<File>> {
    let dir = File::open(volume).map_err(EngineError::disk("open", volume))?;
    Flock::lock(dir, FlockArg::LockExclusive)
        .map_err(|(_, errno)| EngineError::disk("lock", volume)(errno.into()))
}

/// If the volume's data directory `data` is empty, calls `copy` to write the volume's initial
/// content. `copy` returns whether there was anything to copy. This function blocks, including
/// while another caller populates the same volume.
fn fill(data: &Path, copy: impl FnOnce(&Path) -> Result<bool>) -> Result<()> {
    let volume = data.parent().unwrap_or(data);
    let lock = lock(volume)?;
    finish(volume)?;
    if !is_empty(data)? {
        return Ok(());
    }
    let filling = volume.join(FILLING);
    let filled = volume.join(FILLED);
    let copied = disk::create_dir_all(&filling, 0o755).and_then(|()| copy(&filling));
    if !matches!(copied, Ok(true)) {
        disk::remove_dir_all(&filling)?;
        return copied.map(drop);
    }
    nix::unistd::syncfs(lock.as_fd())
        .map_err(|errno| EngineError::disk("sync", volume)(errno.into()))?;
    fs::rename(&filling, &filled).map_err(EngineError::disk("rename", &filling))?;
    disk::sync_dir(volume)?;
    finish(volume)
}

/// Finishes a fill that a crash interrupted: complete content is moved in, partial content is
/// removed.
pub(crate) fn finish(volume: &Path) -> Result<()> {
    disk::remove_dir_all(&volume.join(FILLING))?;
    let filled = volume.join(FILLED);
    if !filled.exists() {
        return Ok(());
    }
    // The entries move one by one, because `_data` may be mounted already and must not be replaced.
    let data = volume.join("_data");
    let moved = move_entries(&filled, &data);
    moved.map_err(EngineError::disk("move the image's content to", &data))?;
    // The source directory is renamed before it is removed, so that it is never copied again over
    // data that containers have written since.
    let spent = volume.join(FILLING);
    fs::rename(&filled, &spent).map_err(EngineError::disk("rename", &filled))?;
    disk::sync_dir(volume)?;
    disk::remove_dir_all(&spent)
}

fn move_entries(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        match fs::rename(entry.path(), to.join(entry.file_name())) {
            // Skip the entry, because a container that uses the volume has already created one with
            // that name.
            Err(err) if is_taken(&err) => {}
            // Files can't be renamed across a subvolume boundary, so they are copied instead.
            Err(err) if err.kind() == io::ErrorKind::CrossesDevices => {
                copy_into(&Root::open(from)?.top()?, &Root::open(to)?)?;
                return Ok(nix::unistd::syncfs(File::open(to)?)?);
            }
            other => other?,
        }
    }
    copy_attributes(from, to)
}

fn is_taken(err: &io::Error) -> bool {
    let taken = [Errno::EEXIST, Errno::ENOTEMPTY, Errno::EISDIR, Errno::ENOTDIR];
    let errno = err.raw_os_error().map(Errno::from_raw);
    errno.is_some_and(|errno| taken.contains(&errno))
}

fn is_empty(path: &Path) -> Result<bool> {
    let mut entries = fs::read_dir(path).map_err(EngineError::disk("read", path))?;
    Ok(entries.next().is_none())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU32, Ordering};

    const FILES: u32 = 300;

    fn copy(to: &Path) -> Result<bool> {
        for number in 0..FILES {
            fs::write(to.join(number.to_string()), "x").unwrap();
        }
        Ok(true)
    }

    fn volume() -> (tempfile::TempDir, std::path::PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("_data");
        fs::create_dir(&data).unwrap();
        (dir, data)
    }

    fn count(data: &Path) -> usize {
        fs::read_dir(data).unwrap().count()
    }

    #[test]
    fn everybody_finds_the_whole_content_and_one_copies_it() {
        let (_dir, data) = volume();
        let copies = AtomicU32::new(0);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    let counted = |to: &Path| {
                        copies.fetch_add(1, Ordering::Relaxed);
                        copy(to)
                    };
                    fill(&data, counted).unwrap();
                    assert_eq!(count(&data), FILES as usize);
                });
            }
        });
        assert_eq!(copies.into_inner(), 1);
    }

    #[test]
    fn interrupted_content_is_completed_or_forgotten() {
        let (dir, data) = volume();
        let half = dir.path().join(FILLING);
        fs::create_dir(&half).unwrap();
        fs::write(half.join("half"), "x").unwrap();
        finish(dir.path()).unwrap();
        assert_eq!(count(&data), 0);
        assert!(!half.exists());

        let whole = dir.path().join(FILLED);
        fs::create_dir(&whole).unwrap();
        copy(&whole).unwrap();
        // Simulates a crash after one file has moved into the volume.
        fs::rename(whole.join("7"), data.join("7")).unwrap();
        finish(dir.path()).unwrap();
        assert_eq!(count(&data), FILES as usize);
        assert!(!whole.exists());
    }

    #[test]
    fn failed_copy_leaves_the_volume_empty() {
        let (dir, data) = volume();
        let failing = |to: &Path| {
            copy(to)?;
            Err(EngineError::invalid("image", "it breaks"))
        };
        fill(&data, failing).unwrap_err();
        assert_eq!(count(&data), 0);
        assert_eq!(count(dir.path()), 1);
    }
}
