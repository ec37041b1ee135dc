//! Stages data next to the volumes, and swaps it in to replace a volume.
//!
//! A staged volume is a complete volume directory in `.staged`, so a single rename activates it.
//! Nothing here deletes a volume: a volume that is replaced is renamed instead.

use super::actor::{ANONYMOUS_LABEL, VolumeActor};
use super::marks::{GenerationMarker, Mark};
use super::{RECORD_FILE, STAGED, VolumeDir, VolumeRecord, btrfs};
use crate::actors::message;
use crate::disk::{self, blocking};
use crate::error::{EngineError, Result};
use actix::{ActorFutureExt as _, AtomicResponse, Handler, WrapFuture as _};
use shoal_model::volume::Layout;
use shoal_model::volume::found::FoundData;
use shoal_model::{Labels, OperationId};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The text that appears in the name of every retained volume.
const ASIDE: &str = ".aside-";

/// The maximum length of the original name within a retained volume's name. It leaves enough
/// characters for [`ASIDE`] and two numbers.
const ASIDE_STEM_CHARS_MAX: usize = 200;

/// The volume that an operation stages on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeStage {
    pub operation: OperationId,
    pub name: String,
    /// The generation marker of the staged data, with the epoch that begins when the volume
    /// switches to this data.
    pub marker: GenerationMarker,
    pub layout: Layout,
    /// The size of the btrfs image, for [`Layout::Btrfs`] on a data root that is not on btrfs.
    pub size_bytes: Option<u64>,
    pub labels: Labels,
    pub options: Labels,
    /// A standby copy and its snapshots. If set, the staged data starts out as the first snapshot
    /// instead of empty.
    pub copy: Option<(btrfs::Store, Vec<String>)>,
}

/// Data that is staged for an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StagedVolume {
    pub operation: OperationId,
    /// The generation marker, or `None` if a crash interrupted the staged volume's creation.
    pub marker: Option<GenerationMarker>,
    /// Whether the data is complete and on disk, and must not be written any more.
    pub is_sealed: bool,
    pub data: PathBuf,
    /// The directory with the staged volume's record, like [`LocalVolume::home`].
    pub home: PathBuf,
}

/// A volume on this node, with the details that the cluster needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalVolume {
    pub marker: Option<GenerationMarker>,
    pub layout: Layout,
    pub data: PathBuf,
    /// The directory that contains the volume's record. If the volume uses a btrfs image, its data
    /// is not directly in this directory.
    pub home: PathBuf,
    /// The data is in the data root, not on a device or with a plugin.
    pub is_on_disk: bool,
    /// Whether the data is readable. It is false if the data directory is gone, or the volume's
    /// btrfs image can't be mounted.
    pub is_readable: bool,
}

/// Returns the relative path of an operation's staged volume, which is used in place of a volume
/// name.
fn place(operation: OperationId) -> String {
    format!("{STAGED}/{operation}")
}

/// All of these methods block.
impl VolumeDir {
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Returns the real path of the volume's data directory. `_data` may be a symlink into a btrfs
    /// image.
    pub(crate) fn real_data(&self, name: &str) -> PathBuf {
        self.data(name).canonicalize().unwrap_or_else(|_| self.data(name))
    }

    /// Returns whether the volume may be deleted only by an explicit removal, and never by a prune.
    /// This includes data whose generation marker no leader has confirmed, because it may be newer
    /// than any data that the cluster knows of.
    pub(crate) fn is_precious(&self, name: &str) -> Result<bool> {
        let has = |mark: Mark| mark.is_on(&self.path(name));
        let is_unknown = GenerationMarker::read(&self.path(name))?
            .is_some_and(|marker| !self.2.confirmed.borrow().contains(&marker));
        Ok(is_unknown
            || has(Mark::Aside)?
            || has(Mark::Copied)?
            || has(Mark::Closed)?
            || has(Mark::DataDirectory)?)
    }

    /// All volumes that have a generation marker, or are retained.
    pub(crate) fn found(&self) -> Result<Vec<FoundData>> {
        let mut names = names(&self.0)?;
        names.retain(|name| !name.starts_with('.') && self.path(name).is_dir());
        names.sort();
        names.iter().filter_map(|name| self.found_in(name).transpose()).collect()
    }

    pub(super) fn found_in(&self, name: &str) -> Result<Option<FoundData>> {
        let volume = self.path(name);
        let marker =
            GenerationMarker::read(&volume)?.map(|marker| (marker.volume_id, marker.epoch));
        let is_retained = Mark::Aside.is_on(&volume)?;
        Ok((marker.is_some() || is_retained).then(|| FoundData {
            name: name.to_owned(),
            marker,
            is_retained,
        }))
    }

    /// Creates the staged volume. This must run in the volume actor, because all volume creations
    /// use the same temporary directory.
    pub(crate) fn stage(&self, stage: &VolumeStage) -> Result<StagedVolume> {
        super::mounts::check_volume_name(&stage.name)?;
        let place = place(stage.operation);
        let volume = self.path(&place);
        if !volume.exists() {
            disk::create_dir_all(&self.path(STAGED), 0o700)?;
            let record = VolumeRecord {
                name: stage.name.clone(),
                created: crate::clock::now(),
                labels: stage.labels.clone(),
                options: stage.options.clone(),
                anonymous: false,
                plugin: None,
            };
            self.create_at(&place, &record, |home| match &stage.copy {
                Some((store, snapshots)) => store.branch(snapshots, home),
                None => btrfs::create_data(home, stage.layout, stage.size_bytes),
            })?;
        }
        btrfs::mount(&volume)?;
        GenerationMarker::write(&volume, Some(stage.marker))?;
        self.find_staged(stage.operation)
    }

    fn find_staged(&self, operation: OperationId) -> Result<StagedVolume> {
        let place = place(operation);
        let volume = self.path(&place);
        let marker = GenerationMarker::read(&volume)?;
        let is_sealed = Mark::Sealed.is_on(&volume)?;
        Ok(StagedVolume {
            operation,
            marker,
            is_sealed,
            data: self.real_data(&place),
            home: volume,
        })
    }

    pub(crate) fn staged(&self) -> Result<Vec<StagedVolume>> {
        let operations = names(&self.path(STAGED))?.into_iter().filter_map(|it| it.parse().ok());
        operations.map(|operation| self.find_staged(operation)).collect()
    }

    pub(crate) fn seal(&self, operation: OperationId) -> Result<()> {
        let place = place(operation);
        // Both paths are synced, because the data may be in a btrfs image, whose file lies on the
        // data root's file system.
        for path in [self.data(&place), self.path(&place)] {
            let synced = fs::File::open(&path).and_then(|dir| Ok(nix::unistd::syncfs(&dir)?));
            synced.map_err(EngineError::disk("sync", path))?;
        }
        Mark::Sealed.set(&self.path(&place), true)
    }

    pub(crate) fn unstage(&self, operation: OperationId) -> Result<()> {
        self.remove(&place(operation))
    }

    /// The name of the retained volume with this generation marker.
    pub(crate) fn find_aside(&self, marker: GenerationMarker) -> Result<Option<String>> {
        for name in names(&self.0)?.into_iter().filter(|name| name.contains(ASIDE)) {
            let volume = self.path(&name);
            if Mark::Aside.is_on(&volume)? && GenerationMarker::read(&volume)? == Some(marker) {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    pub(crate) fn marker(&self, name: &str, marker: GenerationMarker) -> Result<()> {
        let volume = self.path(name);
        Mark::Aside.set(&volume, false)?;
        if GenerationMarker::read(&volume)? != Some(marker) {
            self.free_marker(marker)?;
            GenerationMarker::write(&volume, Some(marker))?;
            self.2.changes.send_replace(());
        }
        Ok(())
    }

    /// Turns a cluster volume into an ordinary local volume, provided that it has this generation
    /// marker.
    pub(crate) fn unstamp(&self, name: &str, marker: GenerationMarker) -> Result<()> {
        if GenerationMarker::read(&self.path(name))? == Some(marker) {
            GenerationMarker::write(&self.path(name), None)?;
            self.2.changes.send_replace(());
        }
        Ok(())
    }

    /// Gives the volume `from` a generation marker, and renames it to `name`. The volumes with both
    /// names must be closed, and no container may be running on them.
    pub(crate) fn adopt(
        &self,
        records: &mut Records,
        from: &str,
        name: &str,
        marker: GenerationMarker,
    ) -> Result<()> {
        let missing = || EngineError::NoSuch { object: "volume", name: from.to_owned() };
        let record = records.get(from).ok_or_else(missing)?;
        let mut record = VolumeRecord { name: name.to_owned(), anonymous: false, ..record.clone() };
        record.labels.remove(ANONYMOUS_LABEL);
        let old = self.path(from);
        let new = self.path(name);
        if new.exists() {
            self.set_aside(
                records,
                name,
                GenerationMarker::read(&new)?.map_or(0, |present| present.epoch),
            )?;
        }
        disk::write_record_and_spare(&old.join(RECORD_FILE), &record, disk::Durability::Synced)?;
        self.marker(from, marker)?;
        fs::rename(&old, &new).map_err(EngineError::disk("rename", old))?;
        records.remove(from);
        records.insert(name.to_owned(), record);
        self.2.changes.send_replace(());
        disk::sync_dir(&self.0)
    }

    /// Removes `marker` from all retained volumes. A cluster that was restored from a backup reuses
    /// some epoch numbers. Old data with the same marker must then never be mistaken for the new
    /// data and discarded in its place.
    fn free_marker(&self, marker: GenerationMarker) -> Result<()> {
        while let Some(other) = self.find_aside(marker)? {
            GenerationMarker::write(&self.path(&other), None)?;
        }
        Ok(())
    }

    /// Renames a volume that is closed and has no running containers. Its record keeps the old
    /// name, which [`Self::load`] ignores.
    pub(crate) fn set_aside(
        &self,
        records: &mut Records,
        name: &str,
        epoch: u64,
    ) -> Result<String> {
        let aside = self.aside_name(name, epoch);
        let from = self.path(name);
        let to = self.path(&aside);
        Mark::Aside.set(&from, true)?;
        fs::rename(&from, &to).map_err(EngineError::disk("rename", from))?;
        if let Some(record) = records.remove(name) {
            let record = VolumeRecord { name: aside.clone(), anonymous: false, ..record };
            records.insert(aside.clone(), record);
        }
        self.2.changes.send_replace(());
        disk::sync_dir(&self.0)?;
        for mark in [Mark::Copied, Mark::Fenced, Mark::Closed] {
            mark.set(&to, false)?;
        }
        Ok(aside)
    }

    /// Turns a sealed staged volume into a retained volume. The active volume with the same name is
    /// not affected.
    pub(crate) fn set_staged_aside(
        &self,
        records: &mut Records,
        operation: OperationId,
    ) -> Result<String> {
        let (record, marker) = self.sealed(operation)?;
        let aside = self.aside_name(&record.name, marker.epoch);
        let from = self.path(&place(operation));
        Mark::Aside.set(&from, true)?;
        fs::rename(&from, self.path(&aside)).map_err(EngineError::disk("rename", from))?;
        records.insert(aside.clone(), VolumeRecord { name: aside.clone(), ..record });
        self.2.changes.send_replace(());
        disk::sync_dir(&self.path(STAGED))?;
        disk::sync_dir(&self.0)?;
        Ok(aside)
    }

    fn aside_name(&self, name: &str, epoch: u64) -> String {
        let stem: String = name.chars().take(ASIDE_STEM_CHARS_MAX).collect();
        let mut aside = format!("{stem}{ASIDE}{epoch}");
        let mut number = 1;
        while self.path(&aside).exists() {
            number += 1;
            aside = format!("{stem}{ASIDE}{epoch}-{number}");
        }
        aside
    }

    /// The record of a sealed staged volume, and its generation marker.
    pub(crate) fn sealed(
        &self,
        operation: OperationId,
    ) -> Result<(VolumeRecord, GenerationMarker)> {
        let record = disk::read_record_or_spare(&self.path(&place(operation)).join(RECORD_FILE))?;
        match (record, self.find_staged(operation)?) {
            (Some(record), StagedVolume { marker: Some(marker), is_sealed: true, .. }) => {
                Ok((record, marker))
            }
            _ => Err(EngineError::NoSuch { object: "staged volume", name: operation.to_string() }),
        }
    }

    /// Activates the operation's sealed staged volume. An existing volume with that name becomes a
    /// retained volume. It must be closed, and have no running containers.
    pub(crate) fn activate(&self, records: &mut Records, operation: OperationId) -> Result<()> {
        let (record, marker) = self.sealed(operation)?;
        let from = self.path(&place(operation));
        let to = self.path(&record.name);
        if to.exists() {
            let epoch = GenerationMarker::read(&to)?.map_or(0, |old| old.epoch);
            self.set_aside(records, &record.name, epoch)?;
        }
        self.free_marker(marker)?;
        fs::rename(&from, &to).map_err(EngineError::disk("rename", from))?;
        records.insert(record.name.clone(), record);
        self.2.changes.send_replace(());
        disk::sync_dir(&self.path(STAGED))?;
        disk::sync_dir(&self.0)
    }
}

/// The entries of a directory that may be missing.
fn names(dir: &Path) -> Result<Vec<String>> {
    let read = || -> std::io::Result<Vec<String>> {
        fs::read_dir(dir)?.map(|it| Ok(it?.file_name().to_string_lossy().into_owned())).collect()
    };
    if dir.exists() { read().map_err(EngineError::disk("read", dir)) } else { Ok(Vec::new()) }
}

/// The records of all volumes, by name.
pub(crate) type Records = BTreeMap<String, VolumeRecord>;

/// Runs blocking work that changes volumes and their records, with exclusive access to them.
pub(crate) struct Rearrange(pub(crate) Work);
message!(Rearrange => Result<()>);

type Work = Box<dyn FnOnce(&VolumeDir, &mut Records) + Send>;

impl Handler<Rearrange> for VolumeActor {
    type Result = AtomicResponse<Self, Result<()>>;

    fn handle(&mut self, message: Rearrange, _: &mut Self::Context) -> Self::Result {
        let dir = self.dir.clone();
        let mut records = self.volumes.clone();
        let work = blocking("volume change", move || {
            message.0(&dir, &mut records);
            Ok(records)
        });
        AtomicResponse::new(Box::pin(work.into_actor(self).map(
            |records: Result<Records>, actor, _| {
                actor.volumes = records?;
                Ok(())
            },
        )))
    }
}
