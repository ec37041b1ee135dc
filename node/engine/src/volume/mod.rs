//! Volumes: directories with a name, a record, and a list of users.

mod actor;
pub mod btrfs;
pub(crate) mod copy;
pub(crate) mod drivers;
mod fill;
pub(crate) mod gates;
pub(crate) mod marks;
pub(crate) mod mounts;
mod options;
pub(crate) mod plugins;
pub(crate) mod project_copy;
pub(crate) mod sources;
pub(crate) mod staging;

pub(crate) use actor::{
    EnsureVolume, GetVolume, ListVolumes, RemoveVolume, UnuseVolumes, UseVolumes, VolumeActor,
};

pub(crate) use fill::fill_mount;
pub(crate) use options::mount_device;

use crate::disk::{self, Durability};
use crate::error::{EngineError, Result, chain};
use crate::info::VolumeInfo;
use serde::{Deserialize, Serialize};
use shoal_model::volume::Layout;
use shoal_model::{Labels, Timestamp};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use tokio::sync::broadcast;

const RECORD_FILE: &str = "volume.json";

/// The directory of the staged volumes.
const STAGED: &str = ".staged";

/// The maximum number of volume creation or removal notifications that are queued for a listener. A
/// listener that falls further behind rechecks its volume.
const CHANGES_WAITING_MAX: usize = 64;

/// The record of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VolumeRecord {
    pub(crate) name: String,
    pub(crate) created: Timestamp,
    pub(crate) labels: Labels,
    pub(crate) options: BTreeMap<String, String>,
    pub(crate) anonymous: bool,
    /// The plugin that stores the volume's data, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) plugin: Option<String>,
}

impl VolumeRecord {
    fn driver(&self) -> &str {
        self.plugin.as_deref().unwrap_or("local")
    }
}

/// The directory that contains the volumes. The volume actor creates and removes them one at a
/// time.
#[derive(Debug, Clone)]
pub(crate) struct VolumeDir(
    PathBuf,
    /// Broadcasts the name of each volume that is created or removed.
    pub(crate) broadcast::Sender<String>,
    pub(crate) marks::Markers,
);

impl VolumeDir {
    /// Opens the directory, and cleans up partly created or partly removed volumes.
    pub(crate) fn open(root: PathBuf) -> Result<Self> {
        disk::create_dir_all(&root, 0o700)?;
        for entry in fs::read_dir(&root).map_err(EngineError::disk("read", &root))? {
            let entry = entry.map_err(EngineError::disk("read", &root))?;
            if is_leftover(&entry) && entry.file_name() != STAGED {
                discard(&entry.path());
            } else if let Err(err) =
                btrfs::recover(&entry.path()).and_then(|()| fill::finish(&entry.path()))
            {
                tracing::error!(
                    err = chain(&err),
                    "a volume can't be opened; will retry each time it is used"
                );
            }
        }
        for staged in fs::read_dir(root.join(STAGED)).into_iter().flatten().flatten() {
            if let Err(err) = btrfs::recover(&staged.path()) {
                tracing::error!(err = chain(&err), "a staged volume can't be opened");
            }
        }
        Ok(Self(root, broadcast::Sender::new(CHANGES_WAITING_MAX), marks::Markers::default()))
    }

    /// Where the data of a volume is.
    pub(crate) fn data(&self, name: &str) -> PathBuf {
        self.0.join(name).join("_data")
    }

    /// Loads every volume that has a readable record. The other volumes are logged and left
    /// untouched.
    pub(crate) fn load(&self) -> Result<BTreeMap<String, VolumeRecord>> {
        let mut found = BTreeMap::new();
        for entry in fs::read_dir(&self.0).map_err(EngineError::disk("read", &self.0))? {
            let entry = entry.map_err(EngineError::disk("read", &self.0))?;
            if is_leftover(&entry) {
                continue;
            }
            match read_or_rebuild(&entry.path()) {
                Ok(Some(record)) => {
                    // The name comes from the directory, because the record of a retained volume
                    // still has its old name.
                    let name = entry.file_name().to_string_lossy().into_owned();
                    found.insert(name.clone(), VolumeRecord { name, ..record });
                }
                Ok(None) => {
                    tracing::warn!(path = %entry.path().display(), "a volume directory has no record")
                }
                Err(err) => {
                    tracing::error!(%err, "a volume's record can't be read; its data is left as it is")
                }
            }
        }
        Ok(found)
    }

    /// Creates a volume, which becomes visible atomically through a single rename. This function
    /// blocks.
    pub(crate) fn create(&self, record: &VolumeRecord) -> Result<()> {
        self.announce(&record.name);
        self.create_at(&record.name, record, |home| {
            // These volumes need no subvolume. With a device or a plugin, the directory is only a
            // mount point, and an anonymous volume has no backups.
            if record.anonymous || record.plugin.is_some() || record.options.contains_key("device")
            {
                return disk::create_dir_all(&home.join("_data"), 0o755);
            }
            btrfs::create_data(home, Layout::Directory, None)
        })
    }

    fn create_at(
        &self,
        place: &str,
        record: &VolumeRecord,
        make_data: impl FnOnce(&Path) -> Result<()>,
    ) -> Result<()> {
        let half = self.0.join(".new");
        btrfs::remove(&half)?;
        let made = (|| {
            disk::create_dir_all(&half, 0o755)?;
            let size = record
                .options
                .get("size")
                .filter(|_| record.plugin.is_none())
                .map(|size| crate::host::quota::parse_size(size));
            if let Some(bytes) = size.transpose()?.filter(|bytes| *bytes > 0) {
                crate::host::quota::limit(&[&half], bytes)?;
            }
            make_data(&half)?;
            disk::write_record_and_spare(&half.join(RECORD_FILE), record, Durability::Synced)?;
            let path = self.0.join(place);
            fs::rename(&half, &path).map_err(EngineError::disk("create", &path))?;
            disk::sync_dir(&self.0)
        })();
        if made.is_err() {
            btrfs::remove(&half)?;
        }
        made
    }

    /// Removes a volume: hides it atomically with a single rename, and then deletes its data. This
    /// function blocks.
    pub(crate) fn remove(&self, name: &str) -> Result<()> {
        self.announce(name);
        let path = self.0.join(name);
        // The files on a mounted device don't belong to the engine, and must not be deleted.
        if crate::host::mounts::is_mounted(&self.data(name))? {
            crate::host::mounts::unmount(&self.data(name))?;
        }
        btrfs::unmount(&path)?;
        if let Some(point) = crate::host::mounts::mounts_in(&path)?.last() {
            let point = point.display();
            return Err(EngineError::conflict(format!(
                "remove {name}: volume is in use - unmount `{point}` first"
            )));
        }
        let half = self.0.join(format!(".old-{}", crate::clock::hex_id()));
        let was_found = !matches!(self.found_in(name), Ok(None));
        match fs::rename(&path, &half) {
            Ok(()) => {
                self.2.changes.send_if_modified(|()| was_found);
                discard(&half);
                Ok(())
            }
            Err(err) if err.kind() == std::io::ErrorKind::NotFound => Ok(()),
            Err(err) => Err(EngineError::disk("remove", path)(err)),
        }
    }

    /// Notifies listeners that the volume is being created or removed. This may be called before
    /// the change, because the actor handles a listener's query only after the change is complete.
    fn announce(&self, name: &str) {
        // The result is ignored, because there may be no listener.
        drop(self.1.send(name.to_owned()));
    }

    pub(crate) fn info(&self, record: &VolumeRecord) -> VolumeInfo {
        VolumeInfo {
            name: record.name.clone(),
            driver: record.driver().to_owned(),
            mountpoint: self.data(&record.name),
            created: record.created,
            labels: record.labels.clone(),
            options: record.options.clone(),
            anonymous: record.anonymous,
            used_by: Vec::new(),
        }
    }
}

/// Reads the record of the volume in `home`. If the record is missing but the data exists, the
/// record is rebuilt without labels and options.
///
/// No record is rebuilt for an empty or mounted directory, because it may be the mount point of a
/// device or a plugin. Treating it as a plain volume would let a database start without its data.
fn read_or_rebuild(home: &Path) -> Result<Option<VolumeRecord>> {
    let path = home.join(RECORD_FILE);
    let found = disk::read_record_or_spare(&path)?;
    let data = home.join("_data");
    let has_files = || fs::read_dir(&data).is_ok_and(|mut entries| entries.next().is_some());
    if found.is_some() || crate::host::mounts::is_mounted(&data)? || !has_files() {
        return Ok(found);
    }
    let record = VolumeRecord {
        name: home.file_name().unwrap_or_default().to_string_lossy().into_owned(),
        created: crate::clock::now(),
        labels: Labels::new(),
        options: BTreeMap::new(),
        anonymous: false,
        plugin: None,
    };
    shoal_atomic_file::state::note_damage(&path);
    tracing::warn!(path = %path.display(), "a volume's record was lost, and is recreated");
    disk::write_record_and_spare(&path, &record, Durability::Synced)?;
    Ok(Some(record))
}

/// Returns whether the entry is a partly created or partly removed volume.
fn is_leftover(entry: &fs::DirEntry) -> bool {
    entry.file_name().as_encoded_bytes().starts_with(b".")
}

/// Deletes a half-made or half-removed volume, and returns no error. A file that can't be deleted,
/// such as an immutable one, must stop neither the daemon nor other removals.
fn discard(leftover: &Path) {
    if let Err(err) = btrfs::remove(leftover) {
        tracing::error!(
            err = chain(&err),
            "failed to delete the files of a removed volume; will retry when the daemon restarts"
        );
    }
}
