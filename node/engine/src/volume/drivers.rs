//! Creates, finds, mounts and removes the volumes of any driver.
//!
//! A plugin's volume has an ordinary record here. While it is in use, the plugin's mount is bound
//! to its directory.

use super::mounts::{VolumeRequest, check_volume_name};
use super::plugins::Plugins;
use super::{EnsureVolume, GetVolume, RemoveVolume, VolumeActor};
use crate::disk::blocking;
use crate::error::{EngineError, Result};
use crate::event::{Author, By};
use crate::info::VolumeInfo;
use actix::Addr;
use nix::mount::{MsFlags, mount};
use shoal_model::Timestamp;
use shoal_model::volume::sharing::is_local_driver;
use std::path::{Path, PathBuf};

/// The file next to a volume's directory that contains the id under which the plugin has mounted
/// the volume.
const MOUNT_ID_FILE: &str = "mount-id";

#[derive(Debug, Clone)]
pub(crate) struct Drivers {
    pub(crate) plugins: Plugins,
    pub(crate) volumes: Addr<VolumeActor>,
}

impl Drivers {
    /// Creates a volume unless it exists. If no driver is given and a plugin has a volume with this
    /// name, that volume is used.
    pub(crate) async fn ensure(
        &self,
        By(mut wanted, author): By<EnsureVolume>,
    ) -> Result<VolumeInfo> {
        let is_named = !wanted.anonymous && !wanted.name.is_empty();
        if is_named && let Ok(known) = self.volumes.send(GetVolume(wanted.name.clone())).await? {
            let name = &known.name;
            let has = &known.driver;
            let asked = &wanted.request.driver;
            if !asked.is_empty() && asked != has {
                return Err(EngineError::conflict(format!(
                    "volume `{name}` exists with the driver `{has}`, not `{asked}`: choose another name"
                )));
            }
            return Ok(known);
        }
        let VolumeRequest { driver, options, .. } = &mut wanted.request;
        if !is_local_driver(driver) {
            if wanted.name.is_empty() {
                (wanted.name, wanted.anonymous) = (crate::clock::hex_id(), true);
            }
            check_volume_name(&wanted.name)?;
            self.plugins.find(driver).await?.create(&wanted.name, options).await?;
        } else if is_named && driver.is_empty() && options.is_empty() {
            *driver = self.plugins.owner(&wanted.name).await.unwrap_or_default();
        }
        self.volumes.send(By(wanted, author)).await?
    }

    /// Finds a volume, either among this node's records or in a plugin.
    pub(crate) async fn find(&self, name: &str) -> Result<VolumeInfo> {
        let missing = match self.volumes.send(GetVolume(name.to_owned())).await? {
            Ok(known) => return Ok(known),
            Err(missing) => missing,
        };
        let owner = self.plugins.owner(name).await;
        owner.map(|driver| unrecorded(name.to_owned(), driver)).ok_or(missing)
    }

    /// Adds the volumes that exist in a plugin but have no record on this node.
    pub(crate) async fn complete(&self, volumes: &mut Vec<VolumeInfo>) {
        for (driver, names) in self.plugins.list().await {
            volumes.extend(names.into_iter().map(|name| unrecorded(name, driver.clone())));
        }
        // The sort is stable, so of two volumes with one name, the one with a local record is kept.
        volumes.sort_by(|one, other| one.name.cmp(&other.name));
        volumes.dedup_by(|later, first| later.name == first.name);
    }

    /// Removes an unused volume. With `force`, the volume's record is removed even if its plugin
    /// fails or is missing.
    pub(crate) async fn remove(&self, name: &str, force: bool, author: Author) -> Result<()> {
        let volume = self.find(name).await?;
        let is_plugins = !is_local_driver(&volume.driver);
        // The plugin is called only for an unused volume. For a volume in use, the actor rejects
        // the removal below. If a container starts using the volume in the meantime, the plugin
        // rejects it.
        if is_plugins && volume.used_by.is_empty() {
            let removal = async { self.plugins.find(&volume.driver).await?.remove(name).await };
            removal.await.or_else(|err| if force { Ok(()) } else { Err(err) })?;
        }
        match self.volumes.send(By(RemoveVolume(name.to_owned()), author)).await? {
            Err(EngineError::NoSuch { .. }) if is_plugins => Ok(()),
            removed => removed,
        }
    }

    /// Mounts a volume's device, or its plugin's directory, on the volume's own directory.
    pub(crate) async fn mount(&self, name: &str) -> Result<()> {
        let volume = self.volumes.send(GetVolume(name.to_owned())).await??;
        let VolumeInfo { driver, options, mountpoint: path, .. } = volume;
        if is_local_driver(&driver) {
            return blocking("volume mount", move || super::mount_device(&options, &path)).await;
        }
        let plugin = self.plugins.find_soon(&driver).await?;
        let note = path.with_file_name(MOUNT_ID_FILE);
        let id = crate::clock::hex_id();
        if let Ok(earlier) = std::fs::read_to_string(&note) {
            // An error is ignored, because after a reboot the plugin may have forgotten the earlier
            // mount.
            drop(plugin.unmount(name, &earlier).await);
        }
        std::fs::write(&note, &id).map_err(EngineError::disk("write", &note))?;
        let source = plugin.mount(name, &id).await?;
        blocking("volume mount", move || {
            let none = None::<&str>;
            let flags = MsFlags::MS_BIND | MsFlags::MS_REC;
            let bound = mount(Some(&source), &path, none, flags, none);
            bound.map_err(|errno| EngineError::disk("mount", source)(errno.into()))
        })
        .await
    }

    /// Tells the plugin that the volume at `path` is no longer in use. Does nothing if `path` is
    /// not a plugin's volume.
    pub(crate) async fn release(&self, path: &Path) -> Result<()> {
        let note = path.with_file_name(MOUNT_ID_FILE);
        let name = path.parent().and_then(Path::file_name).and_then(|it| it.to_str());
        let Some((name, id)) = name.zip(std::fs::read_to_string(&note).ok()) else { return Ok(()) };
        let volume = self.volumes.send(GetVolume(name.to_owned())).await??;
        self.plugins.find(&volume.driver).await?.unmount(name, &id).await?;
        std::fs::remove_file(&note).map_err(EngineError::disk("remove", note))
    }
}

fn unrecorded(name: String, driver: String) -> VolumeInfo {
    VolumeInfo {
        name,
        driver,
        mountpoint: PathBuf::new(),
        created: Timestamp::default(),
        labels: Default::default(),
        options: Default::default(),
        anonymous: false,
        used_by: Vec::new(),
    }
}
