//! Manages the mount sources that the engine has to mount on the host first: volumes with a device,
//! images, and a shareable `/dev/shm`.
//!
//! Each source is mounted for its first user and unmounted after its last. None of this is stored
//! on disk: the kernel knows what is mounted, and a new engine recounts the users from the running
//! containers.

use crate::config::{HostConfig, IpcSharing};
use crate::disk::{self, blocking};
use crate::error::{EngineError, Result, chain};
use crate::event::bus::{self, EventBus};
use crate::event::{Event, EventType};
use crate::host::mounts::{is_mounted, unmount};
use crate::images::resolve_error;
use crate::images::rootfs::{self, Layers};
use crate::info::{MountPoint, MountPointKind};
use crate::volume::drivers::Drivers;
use crate::volume::{ListVolumes, btrfs};
use actix::Addr;
use nix::mount::{MsFlags, mount};
use parking_lot::{Mutex, MutexGuard};
use shoal_image::{ImageLease, ImageStore};
use shoal_model::ContainerId;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) struct Sources {
    /// The directory with the mount points of images and shared memory.
    dir: PathBuf,
    images: ImageStore,
    drivers: Drivers,
    events: Addr<EventBus>,
    book: Mutex<Book>,
}

#[derive(Default)]
struct Book {
    /// The number of users of each mount point. A counter's lock is held while its source is being
    /// mounted, so a slow server delays only the users of that mount point.
    users: BTreeMap<PathBuf, Arc<tokio::sync::Mutex<usize>>>,
    runs: BTreeMap<ContainerId, (Held, Arc<Vec<MountPoint>>)>,
    images: BTreeMap<ContainerId, Vec<ImageLease>>,
}

/// Mount points that are in use until [`Sources::release`].
#[must_use]
struct Held(Vec<PathBuf>);

#[derive(Clone, Copy)]
enum MountBacking<'a> {
    Device { volume: &'a str },
    Image { id: &'a str },
    SharedMemory { bytes: u64 },
}

impl Sources {
    pub(crate) fn new(
        data_root: &Path,
        images: ImageStore,
        drivers: Drivers,
        events: Addr<EventBus>,
    ) -> Self {
        Self { dir: data_root.join("mounts"), images, drivers, events, book: Mutex::default() }
    }

    /// Where a running, shareable container has its `/dev/shm`.
    pub(crate) fn shared_memory(&self, id: ContainerId, host: &HostConfig) -> Option<PathBuf> {
        (host.ipc_sharing == Some(IpcSharing::Shareable))
            .then(|| self.dir.join(format!("shm-{id}")))
    }

    /// Resolves the name in a new image mount, and pins the mount to the image that the name
    /// currently refers to.
    pub(crate) fn find_image(&self, point: &mut MountPoint) -> Result<()> {
        let image =
            self.images.resolve(&point.name).map_err(|err| resolve_error(&point.name, err))?;
        point.image_id = image.id.to_string();
        point.source = self.image_dir(&point.image_id).to_string_lossy().into_owned();
        Ok(())
    }

    /// Where an image is mounted while containers use it.
    pub(crate) fn image_dir(&self, image_id: &str) -> PathBuf {
        self.dir.join(image_id.replace(':', "-"))
    }

    /// Protects the mounted images from removal until [`Self::forget`] is called.
    pub(crate) fn keep_images(&self, id: ContainerId, points: &[MountPoint]) -> Result<()> {
        for point in points.iter().filter(|point| !point.image_id.is_empty()) {
            let image = self.images.resolve(&point.image_id);
            let lease = image.and_then(|image| self.images.lease(&image, &id.to_string()));
            let lease = lease.map_err(|err| resolve_error(&point.name, err))?;
            self.book().images.entry(id).or_default().push(lease);
        }
        Ok(())
    }

    pub(crate) fn forget(&self, id: ContainerId) {
        let leases = self.book().images.remove(&id);
        drop(leases);
    }

    /// Mounts the sources that a run needs, until [`Self::end_run`] is called. This is also used to
    /// adopt a run from an earlier engine.
    pub(crate) async fn begin_run(
        &self,
        id: ContainerId,
        host: &HostConfig,
        points: &Arc<Vec<MountPoint>>,
    ) -> Result<()> {
        mount_images(points).await?;
        let mut wanted = sources(points);
        let memory = MountBacking::SharedMemory { bytes: host.shm_bytes() };
        wanted.extend(self.shared_memory(id, host).map(|path| (path, memory)));
        let held = self.hold_all(wanted).await?;
        self.book().runs.insert(id, (held, Arc::clone(points)));
        Ok(())
    }

    /// Publishes a `mount` event for each volume.
    pub(crate) async fn announce(&self, id: ContainerId, points: &[MountPoint]) {
        for point in points.iter().filter(|point| point.kind == MountPointKind::Volume) {
            let event = volume_event("mount", point, id)
                .with("destination", &point.target)
                .with("read/write", point.writable.to_string())
                .with("propagation", &point.propagation);
            bus::publish(&self.events, event).await;
        }
    }

    pub(crate) async fn end_run(&self, id: ContainerId) {
        let Some((held, points)) = self.book().runs.remove(&id) else { return };
        self.release(held).await;
        for point in points.iter().filter(|point| point.kind == MountPointKind::Volume) {
            bus::publish(&self.events, volume_event("unmount", point, id)).await;
        }
    }

    /// Runs blocking `work` while the sources of `points` are mounted. The caller must not be
    /// cancelled.
    pub(crate) async fn during<T: Send + 'static>(
        &self,
        points: &[MountPoint],
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        mount_images(points).await?;
        let held = self.hold_all(sources(points)).await?;
        let done = blocking("work on a container's mounts", work).await;
        self.release(held).await;
        done
    }

    /// Unmounts the sources that an earlier engine left mounted and that no running container uses.
    pub(crate) async fn sweep(&self) -> Result<()> {
        let volumes = self.drivers.volumes.send(ListVolumes).await?.into_iter();
        let devices = volumes.filter(|one| one.is_elsewhere()).map(|one| one.mountpoint);
        let own = std::fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let mut paths: Vec<_> = own.map(|entry| entry.path()).chain(devices).collect();
        paths.retain(|path| !self.book().users.contains_key(path));
        // Plugins are not notified here, because the engine's start must not wait for them. A
        // plugin is notified of the unmount before the volume's next mount.
        for path in paths {
            self.unmount(path).await;
        }
        Ok(())
    }

    async fn hold_all(&self, wanted: Vec<(PathBuf, MountBacking<'_>)>) -> Result<Held> {
        let mut held = Held(Vec::new());
        for (path, source) in wanted {
            let mut users = self.users(&path).lock_owned().await;
            *users += 1;
            held.0.push(path.clone());
            let mounted = self.ensure_mounted(path, source).await;
            drop(users);
            if let Err(err) = mounted {
                self.release(held).await;
                return Err(err);
            }
        }
        Ok(held)
    }

    async fn release(&self, held: Held) {
        for path in held.0 {
            let counter = self.users(&path);
            let mut users = counter.lock().await;
            *users = users.saturating_sub(1);
            if *users > 0 {
                continue;
            }
            self.unmount(path.clone()).await;
            if let Err(err) = self.drivers.release(&path).await {
                tracing::warn!(err = chain(&err), "a plugin failed to unmount an unused volume");
            }
            let mut book = self.book();
            // If only `book` and this call hold a reference to the counter, no other task is
            // waiting for it.
            if Arc::strong_count(&counter) == 2 {
                book.users.remove(&path);
            }
        }
    }

    async fn unmount(&self, point: PathBuf) {
        let is_own = point.starts_with(&self.dir);
        let unmounting = blocking("unmount", move || {
            unmount(&point)?;
            if is_own { disk::remove_dir_all(&point) } else { Ok(()) }
        });
        if let Err(err) = unmounting.await {
            tracing::warn!(err = chain(&err), "failed to remove an unused mount");
        }
    }

    async fn ensure_mounted(&self, path: PathBuf, source: MountBacking<'_>) -> Result<()> {
        if is_mounted(&path)? {
            return Ok(());
        }
        disk::create_dir_all(&path, 0o700)?;
        let failed = EngineError::disk("mount", path.clone());
        match source {
            MountBacking::Device { volume } => self.drivers.mount(volume).await,
            MountBacking::Image { id } => {
                let image = self.images.resolve(id).map_err(|err| resolve_error(id, err))?;
                let mut lower = match self.images.prepare_rootfs(&image).await {
                    Ok(layers) => layers.lower,
                    Err(err) => return Err(failed(std::io::Error::other(chain(&err)))),
                };
                // overlayfs requires at least two layers, so the empty mount point is added as one.
                lower.push(path.clone());
                let layers = Layers { lower, upper: None };
                blocking("image mount", move || rootfs::mount_at(&layers, &path).map_err(failed))
                    .await
            }
            MountBacking::SharedMemory { bytes } => {
                let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
                let data = format!("mode=1777,size={bytes}");
                mount(Some("shm"), &path, Some("tmpfs"), flags, Some(data.as_str()))
                    .map_err(|errno| failed(errno.into()))
            }
        }
    }

    fn users(&self, path: &Path) -> Arc<tokio::sync::Mutex<usize>> {
        Arc::clone(self.book().users.entry(path.to_owned()).or_default())
    }

    fn book(&self) -> MutexGuard<'_, Book> {
        self.book.lock()
    }
}

/// Mounts the btrfs images that could not be mounted when the engine started. They stay mounted
/// until they are removed.
async fn mount_images(points: &[MountPoint]) -> Result<()> {
    for point in points.iter().filter(|point| point.kind == MountPointKind::Volume) {
        let data = Path::new(&point.source);
        if let Some(home) = data.parent().filter(|_| !point.has_device && !data.exists()) {
            let home = home.to_owned();
            blocking("volume mount", move || btrfs::mount(&home)).await?;
        }
    }
    Ok(())
}

fn sources(points: &[MountPoint]) -> Vec<(PathBuf, MountBacking<'_>)> {
    let found = points.iter().filter_map(|point| {
        let source = match point.kind {
            MountPointKind::Image => MountBacking::Image { id: &point.image_id },
            MountPointKind::Volume if point.has_device => {
                MountBacking::Device { volume: &point.name }
            }
            MountPointKind::Volume | MountPointKind::Bind | MountPointKind::Tmpfs => return None,
        };
        Some((PathBuf::from(&point.source), source))
    });
    found.collect()
}

fn volume_event(action: &str, point: &MountPoint, id: ContainerId) -> Event {
    let event = Event::new(EventType::Volume, action, &point.name, crate::clock::now());
    event.with("driver", point.driver()).with("container", id.to_string())
}
