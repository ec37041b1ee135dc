//! Copies files into and out of a container (`docker cp`). The kernel resolves every path inside
//! the container's root.

mod place;
mod stopped;

use self::stopped::Access;
use crate::error::{EngineError, Result};
use crate::handle::EngineHandle;
use crate::handle::commit::{TarStream, into_stream};
use crate::images::rootfs::Root;
use crate::info::ContainerInfo;
use crate::requests::{ArchivePutOptions, PathStat};
use nix::sys::statfs;
use place::RootedPath;
use shoal_image::ChunkReader;
use shoal_model::Timestamp;
use shoal_runtime::IdMap;
use shoal_tree::{Clash, Entry, Extractor, Kind, Node, Packer, join, read_archive, tar_stream};
use std::io;
use std::path::Path;
use std::sync::Arc;
use tokio::io::AsyncRead;

/// The id that a container sees for a user or group that is not mapped into it.
const NOBODY: u32 = 65_534;

impl EngineHandle {
    /// Returns the metadata of a file in the container.
    pub async fn archive_stat(&self, name: &str, path: &str) -> Result<PathStat> {
        let entry = self.controllable(name, "read files of").await?;
        let (info, root) = place::current(&self.engine.env, &entry).await?;
        Ok(self.find_file(info, root, path).await?.2)
    }

    /// Returns a file or directory of the container as a tar stream.
    pub async fn archive_get(&self, name: &str, path: &str) -> Result<(PathStat, TarStream)> {
        let entry = self.controllable(name, "copy from").await?;
        let (info, root) = place::current(&self.engine.env, &entry).await?;
        let (place, top, stat) = self.find_file(Arc::clone(&info), root, path).await?;
        let tar = tar_stream(move |sink| {
            // This moves all of `place` into the closure, and not only the fields that it uses,
            // because the mounts of a stopped container end when `place` is dropped.
            let place = place;
            let mut unshifted = |mut entry: Entry, data: &mut dyn io::BufRead| {
                if let Some(IdMap { users, groups }) = &place.id_map {
                    entry.uid = users.to_container(entry.uid).unwrap_or(NOBODY);
                    entry.gid = groups.to_container(entry.gid).unwrap_or(NOBODY);
                }
                sink(entry, data)
            };
            let mut packer = Packer::new(&mut unshifted);
            top.walk(&mut |path, node| {
                packer.add(&join(place.name.as_bytes(), path), node)?;
                // An explicitly requested path is included, whatever its file system.
                let device = node.stat.st_dev;
                Ok(device == top.stat.st_dev
                    || place.devices.contains(&device)
                    || !is_virtual(node)?)
            })
        });
        self.announce(info.event("archive-path")).await;
        Ok((stat, into_stream(tar)))
    }

    /// Unpacks a tar stream into a directory of the container. A stopped container does not start
    /// until that is done.
    pub async fn archive_put(
        &self,
        name: &str,
        path: &str,
        tar: impl AsyncRead + Send + Unpin + 'static,
        options: ArchivePutOptions,
    ) -> Result<()> {
        let env = &self.engine.env;
        let entry = self.controllable(name, "copy into").await?;
        let lock = Arc::clone(&entry.snapshots.borrow().layer_lock);
        let lock = lock.lock_owned().await;
        let (info, root) = place::current(env, &entry).await?;
        let path = path.to_owned();
        if info.state.pid == 0 {
            // A copy into a stopped container must pass the same volume checks (gates) as a start.
            // If a volume is being moved to another node, data written after the move's final pass
            // would be lost.
            env.gates.check(&info.mounts, true)?;
        }
        let lock = (info.state.pid == 0).then_some(lock);
        let lower = env.root_layers(env.lower(&env.image(&info.image_id)?).await?);
        self.with_mounts(Arc::clone(&info), move || {
            let _lock = lock;
            let place = RootedPath::open(&info, root, lower, &path, Access::Write)?;
            place.root.node(&place.path.join(".")).map_err(|err| path_error(&info, &path, err))?;
            let tar = ChunkReader::feed(tar);
            as_container_root(&place, || unpack(&place, &info, tar, options))
        })
        .await?;
        self.announce(entry.info().event("extract-to-dir")).await;
        Ok(())
    }

    /// Finds a file in the container. The path is resolved only once, because a running container
    /// may replace the file at any time.
    async fn find_file(
        &self,
        info: Arc<ContainerInfo>,
        root: Option<Root>,
        path: &str,
    ) -> Result<(RootedPath, Node, PathStat)> {
        let env = &self.engine.env;
        let path = path.to_owned();
        let lower = env.root_layers(env.lower(&env.image(&info.image_id)?).await?);
        self.with_mounts(Arc::clone(&info), move || {
            let place = RootedPath::open(&info, root, lower, &path, Access::Read)?;
            let node = place.root.node(&place.path).map_err(|err| path_error(&info, &path, err))?;
            let target =
                (node.kind() == Some(Kind::Symlink)).then(|| place.root.real_path(&place.path));
            let stat = PathStat {
                name: place.name.clone(),
                size: u64::try_from(node.stat.st_size).unwrap_or(0),
                mode: node.stat.st_mode,
                modified: Timestamp(
                    node.stat
                        .st_mtime
                        .saturating_mul(1_000_000_000)
                        .saturating_add(node.stat.st_mtime_nsec),
                ),
                // A symlink loop has no target, but the link itself can still be copied.
                link_target: target.and_then(Result::ok).unwrap_or_default().display().to_string(),
            };
            Ok((place, node, stat))
        })
        .await
    }

    /// Runs blocking `work` with the container's devices and images mounted. The work runs to
    /// completion even if the client disconnects.
    async fn with_mounts<T: Send + 'static>(
        &self,
        info: Arc<ContainerInfo>,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let env = Arc::clone(&self.engine.env);
        let task = shoal_spawn::spawn(async move { env.sources.during(&info.mounts, work).await });
        task.await.map_err(|_| EngineError::WorkLost { what: "container files" })?
    }
}

/// Runs `work`. If the container has remapped users, `work` runs on a dedicated thread that creates
/// files as the container's root user.
fn as_container_root(place: &RootedPath, work: impl FnOnce() -> Result<()> + Send) -> Result<()> {
    let Some(map) = &place.id_map else { return work() };
    let failed = |err| write_error(&place.path, err);
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, || {
            map.create_files_as_root().map_err(|errno| failed(errno.into()))?;
            work()
        });
        thread
            .map_err(failed)?
            .join()
            .map_err(|_| EngineError::WorkLost { what: "container files" })?
    })
}

fn unpack(
    place: &RootedPath,
    info: &ContainerInfo,
    mut tar: ChunkReader,
    options: ArchivePutOptions,
) -> Result<()> {
    let owner = if options.copy_uid_gid && !info.config.user.is_empty() {
        Some(crate::images::rootfs::accounts(&place.root)?.resolve(&info.config.user, &[])?)
    } else {
        None
    };
    let clash = if options.no_overwrite_dir_non_dir { Clash::Refuse } else { Clash::Replace };
    let mut extractor = Extractor::new(&place.root, &place.path, clash);
    let read = read_archive(&mut tar, &mut |mut entry, data| {
        if let Some(owner) = &owner {
            (entry.uid, entry.gid) = (owner.uid, owner.gid);
        }
        if let Some(IdMap { users, groups }) = &place.id_map {
            let unmapped =
                || io::Error::other("a file's owner is outside the id ranges of `userns-remap`");
            (entry.uid, entry.gid) =
                users.to_host(entry.uid).zip(groups.to_host(entry.gid)).ok_or_else(unmapped)?;
        }
        extractor.put(entry, data)
    });
    read.and_then(|()| extractor.finish()).map_err(|err| write_error(&place.path, err))
}

fn path_error(info: &ContainerInfo, path: &str, err: io::Error) -> EngineError {
    match err.kind() {
        io::ErrorKind::NotFound => {
            EngineError::NoFile { path: path.to_owned(), container: info.id }
        }
        io::ErrorKind::NotADirectory => {
            EngineError::invalid(format!("path `{path}`"), "not a directory")
        }
        _ => EngineError::disk("open", path)(err),
    }
}

fn write_error(path: &Path, err: io::Error) -> EngineError {
    let refuse = |reason: &str| EngineError::invalid("destination", format!("{err}: {reason}"));
    match err.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::InvalidInput | io::ErrorKind::Other => {
            EngineError::invalid("archive", err.to_string())
        }
        io::ErrorKind::ReadOnlyFilesystem => refuse(
            "the container rootfs is marked read-only, the mounted volume is marked read-only, or it is a tmpfs of a \
             stopped container; copy to a writable volume",
        ),
        io::ErrorKind::ResourceBusy => refuse("it is a mount point; change its source instead"),
        _ => EngineError::disk("copy to", path)(err),
    }
}

/// Whether a directory belongs to /proc, /sys, /dev or another tmpfs, whose content Docker leaves
/// out as well.
fn is_virtual(dir: &Node) -> io::Result<bool> {
    let kinds = [statfs::PROC_SUPER_MAGIC, statfs::SYSFS_MAGIC, statfs::TMPFS_MAGIC];
    Ok(kinds.contains(&statfs::fstatfs(&dir.fd)?.filesystem_type()))
}
