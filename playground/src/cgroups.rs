//! Thaws and removes the cgroups that a killed host has left behind.

use crate::error::PlaygroundError;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long the kernel may take to release a killed process's cgroup.
const EMPTY_MAX: Duration = Duration::from_secs(5);

/// Thaws the cgroup `parent` and all its descendants, so that killed processes in them can exit.
///
/// With cgroup v1, a frozen process survives SIGKILL, and so keeps its host from exiting. A
/// container is frozen while it is paused, and briefly whenever its volumes are copied together.
/// Cgroup v2 does not need this step.
pub(crate) fn thaw_tree(parent: &str) {
    thaw(&Path::new("/sys/fs/cgroup/freezer").join(parent.trim_start_matches('/')));
}

/// Thaws the cgroup `dir` and all below it. Errors are ignored: a group may be gone at any moment,
/// and any other failure shows in the caller's wait for the processes.
fn thaw(dir: &Path) {
    let Ok(entries) = std::fs::read_dir(dir) else { return };
    drop(std::fs::write(dir.join("freezer.state"), "THAWED"));
    for entry in entries.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            thaw(&entry.path());
        }
    }
}

/// Removes `parent` with all below it from every hierarchy. Its processes must have been killed.
pub(crate) fn remove_tree(parent: &str) -> Result<(), PlaygroundError> {
    thaw_tree(parent);
    let relative = parent.trim_start_matches('/');
    for root in hierarchies() {
        let dir = root.join(relative);
        if dir.is_dir() {
            remove(&dir).map_err(|err| PlaygroundError::File {
                action: "remove cgroup",
                path: dir,
                err,
            })?;
        }
    }
    Ok(())
}

/// The root of each hierarchy: one for pure cgroup v2, one per controller otherwise.
fn hierarchies() -> Vec<PathBuf> {
    let base = Path::new("/sys/fs/cgroup");
    let mut roots = vec![base.to_owned()];
    if let Ok(entries) = std::fs::read_dir(base) {
        let dirs = entries.flatten().map(|entry| entry.path());
        roots.extend(dirs.filter(|path| path.join("cgroup.procs").exists()));
    }
    roots
}

fn remove(dir: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)?.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove(&entry.path())?;
        }
    }
    let start = Instant::now();
    loop {
        match std::fs::remove_dir(dir) {
            Ok(()) => return Ok(()),
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(err) if err.raw_os_error() == Some(libc::EBUSY) && start.elapsed() < EMPTY_MAX => {
                std::thread::sleep(Duration::from_millis(5));
            }
            Err(err) => return Err(err),
        }
    }
}
