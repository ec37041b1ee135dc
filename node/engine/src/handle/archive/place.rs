//! Paths inside a container, resolved for copying.

use super::stopped;
use super::stopped::Access;
use crate::container::env::Env;
use crate::container::record::ContainerDir;
use crate::container::supervisor::Entry;
use crate::error::{EngineError, Result};
use crate::images::rootfs::Root;
use crate::info::ContainerInfo;
use shoal_runtime::Bundle;
use shoal_tree::normal;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Longest wait for the engine to notice that a container's first process has ended.
const END_WAIT_MAX: Duration = Duration::from_secs(15);

/// The location of a container path: a root directory and the path below it.
pub(super) struct RootedPath {
    pub(super) root: Root,
    pub(super) path: PathBuf,
    /// The name that clients see: the last component of the requested path.
    pub(super) name: String,
    /// The device numbers of the volumes and bind mounts. Their files are archived even if they are
    /// on an in-memory file system.
    pub(super) devices: Vec<u64>,
    /// The id mapping that `root` applies to file owners. Only the mounts of a running container
    /// have one.
    pub(super) id_map: Option<shoal_runtime::IdMap>,
}

impl RootedPath {
    /// Opens the container's root directory and locates the path `asked` in it. `running` is the
    /// root of a running container, as returned by [`current`]. This function blocks.
    pub(super) fn open(
        info: &ContainerInfo,
        running: Option<Root>,
        lower: Vec<PathBuf>,
        asked: &str,
        access: Access,
    ) -> Result<Self> {
        let root = running.map_or_else(|| stopped::root(info, lower, access), Ok)?;
        let sources =
            info.mounts.iter().filter_map(|point| nix::sys::stat::stat(point.source.as_str()).ok());
        let devices = sources.map(|stat| stat.st_dev).collect();
        let asked = Path::new(asked);
        let id_map = info.config.host.id_map.clone().filter(|_| info.state.pid != 0);
        Ok(Self { root, path: with_end(normal(asked), asked), name: base(asked), devices, id_map })
    }
}

/// Returns the container's state, and its root directory if it is running. The engine learns of an
/// exit slightly late, and by then the first process's pid may have been reused by a host process.
pub(super) async fn current(
    env: &Env,
    entry: &Entry,
) -> Result<(Arc<ContainerInfo>, Option<Root>)> {
    let bundle = Bundle::new(ContainerDir::new(&env.containers_dir, &entry.id).bundle());
    let mut snapshots = entry.snapshots.clone();
    let deadline = tokio::time::Instant::now() + END_WAIT_MAX;
    loop {
        let info = Arc::clone(&snapshots.borrow_and_update().info);
        if info.state.pid == 0 {
            return Ok((info, None));
        }
        let path = format!("/proc/{}/root", info.state.pid);
        let root = Root::open(Path::new(&path));
        let ended = bundle.first_process_ended(info.state.pid);
        if !ended.map_err(EngineError::disk("check", &path))? {
            return Ok((info, Some(root.map_err(EngineError::disk("open", &path))?)));
        }
        if !matches!(tokio::time::timeout_at(deadline, snapshots.changed()).await, Ok(Ok(()))) {
            let name = &info.name;
            return Err(EngineError::conflict(format!(
                "the main process of container `{name}` has exited: try again when the container \
                 has stopped"
            )));
        }
    }
}

/// Preserves a trailing `/.` or `/` of the requested path. As in Docker, such an ending means the
/// directory itself, following a symlink if necessary.
fn with_end(path: PathBuf, asked: &Path) -> PathBuf {
    let asked = asked.as_os_str().as_bytes();
    if asked.ends_with(b"/") || asked.ends_with(b"/.") { path.join(".") } else { path }
}

/// The name that clients expect for a path, and that the entries of its archive start with.
fn base(asked: &Path) -> String {
    let bytes = asked.as_os_str().as_bytes();
    if bytes.rsplit(|byte| *byte == b'/').find(|name| !name.is_empty()) == Some(b".") {
        return ".".to_owned();
    }
    normal(asked)
        .file_name()
        .map_or_else(|| "/".to_owned(), |name| name.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_path_names_what_is_packed() {
        for (asked, name, path) in [
            ("/a/b", "b", "/a/b"),
            ("/a/b/", "b", "/a/b/."),
            ("/a/b/.", ".", "/a/b/."),
            ("a/../b", "b", "/b"),
            ("/", "/", "/."),
            ("/.", ".", "/."),
            (".", ".", "/"),
        ] {
            let asked = Path::new(asked);
            let opened = with_end(normal(asked), asked);
            assert_eq!((base(asked).as_str(), opened.to_str()), (name, Some(path)));
        }
    }

    #[test]
    fn paths_never_climb_out() {
        for (path, expected) in
            [("../../x", "/x"), ("/a/./b/../c", "/a/c"), ("", "/"), ("/..", "/")]
        {
            assert_eq!(normal(Path::new(path)), Path::new(expected), "{path}");
        }
    }
}
