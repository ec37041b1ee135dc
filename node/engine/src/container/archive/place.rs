//! Paths inside a container, resolved for copying.

use super::stopped;
use super::stopped::Access;
use crate::error::{EngineError, Result};
use crate::info::ContainerInfo;
use crate::rootfs::Root;
use shoal_image::tree::normal;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

/// Where a path of a container is: a root and the path below it.
pub(super) struct Place {
    pub(super) root: Root,
    pub(super) path: PathBuf,
    /// The name that clients see: the last component of the requested path.
    pub(super) name: String,
    /// Device numbers of the volumes and binds. They are archived even if they live in memory.
    pub(super) devices: Vec<u64>,
    /// How `root` shifts owners. Only the mounts of a running container do.
    pub(super) id_map: Option<shoal_runtime::IdMap>,
}

impl Place {
    /// Blocks.
    pub(super) fn open(
        info: &ContainerInfo,
        lower: Vec<PathBuf>,
        asked: &str,
        access: Access,
    ) -> Result<Self> {
        let root = match info.state.pid {
            0 => stopped::root(info, lower, access)?,
            pid => {
                let path = format!("/proc/{pid}/root");
                Root::open(Path::new(&path)).map_err(EngineError::disk("open", &path))?
            }
        };
        let sources =
            info.mounts.iter().filter_map(|point| nix::sys::stat::stat(point.source.as_str()).ok());
        let devices = sources.map(|stat| stat.st_dev).collect();
        let asked = Path::new(asked);
        let id_map = info.config.host.id_map.clone().filter(|_| info.state.pid != 0);
        Ok(Self { root, path: with_end(normal(asked), asked), name: base(asked), devices, id_map })
    }
}

/// As in Docker, `/.` and `/` at the end of a path mean the directory itself, through a link if need be.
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
