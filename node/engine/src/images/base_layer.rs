//! Files that programs expect Docker to provide, both in every container and in the data root.
//!
//! The files for containers come from one layer that all containers share, so they cost nothing at
//! `create`, and a start need not create their mount points. This layer lies below the image. It
//! therefore never changes a directory's owner or mode, and creating it never resolves a path in an
//! image.

use crate::error::{EngineError, Result, chain};
use shoal_model::ContainerId;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

/// Creates any missing files, and returns the layer's path. On a full disk, the engine starts
/// without the layer.
pub(crate) fn ensure(data_root: &Path) -> Option<PathBuf> {
    let layer = data_root.join("base-layer");
    match fill(&layer).and_then(|()| link_layer_database(data_root)) {
        Ok(()) => Some(layer),
        Err(err) => {
            let path = layer.display();
            let err = chain(&err);
            tracing::warn!(%path, err, "containers will have no /.dockerenv until the daemon \
                 restarts");
            None
        }
    }
}

fn fill(layer: &Path) -> io::Result<()> {
    for name in ["", "dev", "etc", "proc", "sys"] {
        or_exists(fs::create_dir(layer.join(name)))?;
        fs::set_permissions(layer.join(name), Permissions::from_mode(0o755))?;
    }
    for name in [".dockerenv", "etc/hostname", "etc/hosts", "etc/resolv.conf"] {
        or_exists(fs::File::create_new(layer.join(name)).map(drop))?;
        fs::set_permissions(layer.join(name), Permissions::from_mode(0o755))?;
    }
    or_exists(symlink("/proc/mounts", layer.join("etc/mtab")))
}

/// Creates symlinks that imitate Docker's layer database. cAdvisor skips a container unless
/// `image/overlay2/layerdb/mounts/ID/mount-id` names the container's directory in `overlay2`.
fn link_layer_database(data_root: &Path) -> io::Result<()> {
    let database = data_root.join("image/overlay2/layerdb");
    fs::create_dir_all(&database)?;
    or_exists(symlink("../../../containers", database.join("mounts")))?;
    or_exists(symlink("containers", data_root.join("overlay2")))
}

/// Adds the file `mount-id` and the link `diff` to the directory of a new container, as in Docker's
/// layer database.
pub(crate) fn name_writable_layer(dir: &Path, id: ContainerId) -> Result<()> {
    fs::write(dir.join("mount-id"), id.to_string())
        .and_then(|()| symlink("upper", dir.join("diff")))
        .map_err(EngineError::disk("write", dir))
}

fn or_exists(made: io::Result<()>) -> io::Result<()> {
    made.or_else(|err| if err.kind() == io::ErrorKind::AlreadyExists { Ok(()) } else { Err(err) })
}
