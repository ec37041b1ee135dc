//! A standby copy on the disk. Everything here blocks.
//!
//! `copies/VOLUME` contains a record, and the btrfs stores that the record refers to. Anything else
//! in that directory is left over from an interrupted stream, and is removed before the next
//! stream.

use super::moment::Moment;
use crate::error::{Result, VolumeError};
use serde::{Deserialize, Serialize};
use shoal_atomic_file::{Durability, state};
use shoal_engine::btrfs::{self, Store};
use shoal_model::codec::Added;
use shoal_model::volume::status::Serial;
use shoal_model::{VolumeId, codec};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

const COPIES: &str = "copies";
const RECORD: &str = "record";

/// The record that describes a complete standby copy.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Record {
    /// The directory of the btrfs store that holds the copy.
    pub(super) home: String,
    /// The names of the copy's snapshot and then of its parent. After a failover, the parent may be
    /// the only snapshot that two standbys have in common.
    pub(super) snapshots: Vec<String>,
    pub(super) as_of: Moment,
    /// Whether the next transfer must be a full one, because an incremental one did not fit or the
    /// copy is damaged.
    pub(super) needs_all: bool,
    /// The volume's epoch when the copy was made. Version 0.1.0 did not record it.
    #[serde(default, with = "Added::<9, 485>")]
    pub(super) epoch: Option<u64>,
    /// Whether a scrub could not read all of the store. This is recorded because the next scrub may
    /// take hours to reach the damage again.
    #[serde(default, with = "Added::<9, 939>")]
    pub(super) is_damaged: bool,
    /// The serial number of the transfer that delivered this copy.
    #[serde(default, with = "Added::<10, 296>")]
    pub(super) serial: Option<Serial>,
    /// The volume's name. It is needed to name the retained volume if the copy is retained while no
    /// `VolumeOrder` mentions the volume.
    #[serde(default, with = "Added::<10, 481>")]
    pub(super) volume_name: Option<String>,
}

/// The locked directory of one volume's copy. The lock is needed because the blocking work of a
/// cancelled stream may still be running.
pub(super) struct CopyStore {
    dir: PathBuf,
    _lock: File,
}

/// The volumes that have a copy store.
pub(super) fn volumes(data_root: &Path) -> Vec<VolumeId> {
    let entries = fs::read_dir(data_root.join(COPIES)).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

pub(super) fn path(data_root: &Path, volume_id: VolumeId) -> PathBuf {
    data_root.join(COPIES).join(volume_id.to_string())
}

impl CopyStore {
    pub(super) fn lock(data_root: &Path, volume_id: VolumeId) -> Result<Self> {
        use std::os::unix::fs::DirBuilderExt as _;
        let dir = path(data_root, volume_id);
        let locked = || -> io::Result<File> {
            if !dir.exists() {
                fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
                shoal_atomic_file::sync_dir(&data_root.join(COPIES))?;
                shoal_atomic_file::sync_dir(data_root)?;
            }
            let lock = File::open(&dir)?;
            lock.lock()?;
            Ok(lock)
        };
        let lock = locked().map_err(VolumeError::disk("open", &dir))?;
        Ok(Self { dir, _lock: lock })
    }

    pub(super) fn record(&self) -> Result<Option<Record>> {
        let path = self.dir.join(RECORD);
        let read = match state::parse(&path, codec::decode::<Record>) {
            // A copy whose age and epoch are unknown is treated as missing, so the primary node
            // sends a new one.
            Err(err) if err.kind() == io::ErrorKind::NotFound || state::is_damage(&err) => {
                return Ok(None);
            }
            read => read.and_then(|decoded| decoded.map_err(io::Error::other)),
        };
        read.map(Some).map_err(VolumeError::disk("read", path))
    }

    /// Opens the standby copy. Returns `None` if there is no copy, or its snapshot can't be found.
    pub(super) fn open(&self) -> Result<Option<(Store, Record)>> {
        let Some(mut record) = self.record()? else { return Ok(None) };
        let store = Store::open(&self.dir.join(&record.home))?;
        let present = store.snapshots();
        let newest = record.snapshots.first().cloned();
        record.snapshots.retain(|name| present.contains(name));
        Ok(newest.is_some_and(|snapshot| present.contains(&snapshot)).then_some((store, record)))
    }

    /// Frees space for an incremental snapshot based on `parent`. Returns the store and its
    /// directory.
    pub(super) fn prepare_difference(&self, parent: &str) -> Result<(Store, String)> {
        let has_parent = |(_, record): &(Store, Record)| {
            record.snapshots.iter().any(|snapshot| snapshot == parent)
        };
        let Some((store, record)) = self.open()?.filter(has_parent) else {
            return Err(VolumeError::Unavailable(
                "the primary node sent an unknown parent snapshot".to_owned(),
            ));
        };
        self.tidy()?;
        store.keep_only(&[record.snapshots[0].clone(), parent.to_owned()])?;
        Ok((store, record.home))
    }

    /// Creates a new store for a full transfer, because a store's disk image is too small for two
    /// unrelated copies.
    pub(super) fn prepare_all(&self, size_bytes: Option<u64>) -> Result<(Store, String)> {
        self.remove_all_but(self.record()?.as_ref())?;
        let home = super::wire::name(rand::random());
        Ok((Store::create(&self.dir.join(&home), size_bytes)?, home))
    }

    /// Commits a received snapshot as the current copy.
    pub(super) fn commit(&self, store: &Store, record: &Record) -> Result<()> {
        store.confirm(&record.snapshots[0])?;
        let home = self.dir.join(&record.home);
        shoal_atomic_file::sync_dir(&home).map_err(VolumeError::disk("sync", home))?;
        self.write(record)
    }

    pub(super) fn ask_for_all(&self) -> Result<()> {
        self.record()?.map_or(Ok(()), |record| self.write(&Record { needs_all: true, ..record }))
    }

    pub(super) fn mark_damaged(&self, record: Record) -> Result<()> {
        self.write(&Record { needs_all: true, is_damaged: true, ..record })
    }

    /// Removes everything that is not part of the current copy.
    pub(super) fn tidy(&self) -> Result<()> {
        self.remove_all_but(self.record()?.as_ref())?;
        match self.open()? {
            Some((store, record)) if !store.is_shared() => {
                store.remove_branches()?;
                Ok(store.keep_only(&record.snapshots)?)
            }
            _ => Ok(()),
        }
    }

    /// Removes the copy. Its record is deleted first, so that a partly removed copy never counts as
    /// complete.
    pub(super) fn remove(self) -> Result<()> {
        let forgotten = shoal_tree::remove_tree(&self.dir.join(RECORD))
            .and_then(|()| shoal_atomic_file::sync_dir(&self.dir));
        forgotten.map_err(VolumeError::disk("remove", &self.dir))?;
        self.remove_all_but(None)?;
        fs::remove_dir(&self.dir).map_err(VolumeError::disk("remove", &self.dir))
    }

    fn write(&self, record: &Record) -> Result<()> {
        let path = self.dir.join(RECORD);
        let written = codec::encode(record)
            .map_err(io::Error::other)
            .and_then(|bytes| state::write(&path, &bytes, 0o600, Durability::Synced));
        written.map_err(VolumeError::disk("write", path))
    }

    fn remove_all_but(&self, record: Option<&Record>) -> Result<()> {
        for entry in fs::read_dir(&self.dir).map_err(VolumeError::disk("read", &self.dir))? {
            let name = entry.map_err(VolumeError::disk("read", &self.dir))?.file_name();
            if name != RECORD && record.is_none_or(|record| name != record.home.as_str()) {
                btrfs::remove(&self.dir.join(name))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_formats_are_kept() {
        use shoal_formats::{check, message};
        check("volume-copy", &[message::<Record>("Record")]);
    }
}
