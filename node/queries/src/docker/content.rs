//! Distinguishes data from the other things that a container can mount.

use super::api::{Docker, DockerError, Result, segment, unless};
use super::objects::Volume;
use hyper::StatusCode;
use shoal_model::storage::host_path::is_of_system;
use shoal_wire::v1::from_docker::MountContent;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Instant;

/// Maximum number of entries per directory that are searched for a host name.
const ENTRIES_MAX: usize = 100;
/// The numbers that statfs(2) gives NFS, SMB, CIFS, SMB2 and Ceph.
const NETWORK_FILE_SYSTEMS: [i128; 5] = [0x6969, 0x517b, 0xff53_4d42, 0xfe53_4d42, 0x00c3_6400];
/// Placeholder files, which exist only to keep an empty directory in a repository.
const PLACEHOLDERS: [&str; 3] = [".gitkeep", ".keep", ".gitignore"];

/// Returns the path of a Docker volume and the kind of its content, or `None` if Docker has no such
/// volume.
pub(super) async fn of_volume(
    docker: &Docker,
    name: &str,
) -> Result<Option<(String, MountContent)>> {
    let path = format!("/volumes/{}", segment(name)?);
    let found = unless(StatusCode::NOT_FOUND, docker.get::<Volume>(&path).await)?;
    let Some(Volume { driver, mountpoint, options }) = found else { return Ok(None) };
    let content = match options.get("device") {
        _ if driver != "local" => MountContent::Shared,
        Some(device) if device.contains(':') || device.starts_with("//") => MountContent::Shared,
        Some(device) if device.starts_with('/') => MountContent::Device,
        Some(_) => MountContent::System,
        None => of_path(&mountpoint).await?,
    };
    Ok(Some((mountpoint, content)))
}

pub(super) async fn of_path(path: &str) -> Result<MountContent> {
    let path = PathBuf::from(path);
    shoal_spawn::blocking(move || match look(&path) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(MountContent::Empty),
        found => found.map_err(DockerError::file("read", &path)),
    })
    .await
}

/// Whether the top two levels of a directory contain a name such as `rabbit@HOSTNAME`. If such a
/// program runs under another host name, it ignores its existing data and starts empty.
pub(super) async fn needs_hostname(directory: &str, hostname: &str) -> Result<bool> {
    let (directory, ending) = (PathBuf::from(directory), format!("@{hostname}"));
    let entries = |dir: PathBuf| {
        dir.read_dir().into_iter().flatten().flatten().take(ENTRIES_MAX).map(|entry| entry.path())
    };
    let looking = shoal_spawn::spawn_blocking(move || {
        let mut all = entries(directory).flat_map(|path| entries(path.clone()).chain([path]));
        all.any(|path| path.to_string_lossy().ends_with(&ending))
    });
    Ok(looking.await?)
}

/// Whether `directory` was changed after the last change of `copy`. Both times are of this
/// machine's clock. `None` if that is not known by the `deadline`.
pub(super) async fn is_newer(directory: PathBuf, copy: PathBuf, deadline: Instant) -> Option<bool> {
    let comparing = shoal_spawn::spawn_blocking(move || {
        Some(last_change(&directory, deadline).ok()? > last_change(&copy, deadline).ok()?)
    });
    comparing.await.ok()?
}

fn last_change(directory: &Path, deadline: Instant) -> io::Result<(i64, i64)> {
    let mut last = (0_i64, 0_i64);
    shoal_tree::Root::open(directory)?.top()?.walk(&mut |_, node| {
        last = last.max((node.stat.st_ctime, node.stat.st_ctime_nsec));
        if Instant::now() < deadline { Ok(true) } else { Err(io::ErrorKind::TimedOut.into()) }
    })?;
    Ok(last)
}

fn look(path: &Path) -> io::Result<MountContent> {
    let path = path.canonicalize()?;
    let metadata = path.metadata()?;
    if is_of_system(&path.to_string_lossy()) || !(metadata.is_dir() || metadata.is_file()) {
        return Ok(MountContent::System);
    }
    let file_system = nix::sys::statfs::statfs(&path)?.filesystem_type();
    if NETWORK_FILE_SYSTEMS.contains(&i128::from(file_system.0)) {
        return Ok(MountContent::Shared);
    }
    if metadata.is_file() {
        return Ok(MountContent::File);
    }
    for entry in path.read_dir()? {
        let name = entry?.file_name();
        if !PLACEHOLDERS.iter().any(|placeholder| name == *placeholder) {
            return Ok(MountContent::Directory);
        }
    }
    Ok(MountContent::Empty)
}
