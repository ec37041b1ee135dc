//! Marks: flags that the cluster sets on a volume's data.
//!
//! Each mark is an empty file next to the volume's record. It moves with the data through every
//! rename. It uses no disk block, so a volume can still be moved off a full disk.

use crate::disk;
use crate::error::{EngineError, Result};
use shoal_model::VolumeId;
use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use tokio::sync::watch;

/// Identifies data as belonging to one epoch of one cluster volume. No two volumes on a node have
/// the same marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct GenerationMarker {
    pub volume_id: VolumeId,
    pub epoch: u64,
}

/// This daemon's in-memory state about the generation markers on its disk. Clones share the state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Markers {
    /// Signalled whenever a generation marker changes, or a volume that has one is renamed.
    pub(crate) changes: watch::Sender<()>,
    /// The generation markers that a leader has confirmed as identifying the current data of its
    /// volumes.
    pub(crate) confirmed: watch::Sender<BTreeSet<GenerationMarker>>,
}

/// A flag on a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mark {
    /// The volume was staged, and all of its data is on disk.
    Sealed,
    /// The volume is retained: it was renamed so that other data could take its name.
    Aside,
    /// No container may start on the volume.
    Closed,
    /// Only fenced containers may write to the volume.
    Fenced,
    /// The volume has or had standby copies, so another node may have become its primary node while
    /// this machine was off.
    Copied,
    /// Only one container at a time may write to the volume.
    OneWriter,
    /// A container has mounted the volume as a project's data directory.
    DataDirectory,
}

impl Mark {
    fn file_name(self) -> &'static str {
        match self {
            Self::Sealed => "mark.sealed",
            Self::Aside => "mark.aside",
            Self::Closed => "mark.closed",
            Self::Fenced => "mark.fenced",
            Self::Copied => "mark.copied",
            Self::OneWriter => "mark.one-writer",
            Self::DataDirectory => "mark.data-folder",
        }
    }

    /// Whether the volume in the directory `volume` has this mark.
    pub(crate) fn is_on(self, volume: &Path) -> Result<bool> {
        let path = volume.join(self.file_name());
        path.try_exists().map_err(EngineError::disk("find", path))
    }

    /// Adds or removes the mark, durably.
    pub(crate) fn set(self, volume: &Path, is_on: bool) -> Result<()> {
        if self.is_on(volume)? == is_on {
            return Ok(());
        }
        let path = volume.join(self.file_name());
        let changed = if is_on { fs::write(&path, []) } else { fs::remove_file(&path) };
        changed.map_err(EngineError::disk("change", path))?;
        disk::sync_dir(volume)
    }
}

impl GenerationMarker {
    fn file_name(self) -> String {
        format!("stamp.{}.{}", self.volume_id, self.epoch)
    }

    fn parse(file_name: &str) -> Option<Self> {
        let (volume_id, epoch) = file_name.strip_prefix("stamp.")?.split_once('.')?;
        Some(Self { volume_id: volume_id.parse().ok()?, epoch: epoch.parse().ok()? })
    }

    /// The generation marker of the volume in the directory `volume`.
    pub(crate) fn read(volume: &Path) -> Result<Option<Self>> {
        let entries = match fs::read_dir(volume) {
            Err(err) if err.kind() == ErrorKind::NotFound => return Ok(None),
            entries => entries.map_err(EngineError::disk("read", volume))?,
        };
        for entry in entries {
            let name = entry.map_err(EngineError::disk("read", volume))?.file_name();
            if let Some(marker) = name.to_str().and_then(Self::parse) {
                return Ok(Some(marker));
            }
        }
        Ok(None)
    }

    /// Replaces the generation marker of the volume in the directory `volume`, durably and in one
    /// step.
    pub(crate) fn write(volume: &Path, marker: Option<Self>) -> Result<()> {
        let path = |marker: Self| volume.join(marker.file_name());
        let changed = match (Self::read(volume)?, marker) {
            (Some(old), Some(new)) if old != new => fs::rename(path(old), path(new)),
            (None, Some(new)) => fs::write(path(new), []),
            (Some(old), None) => fs::remove_file(path(old)),
            (None, None) | (Some(_), Some(_)) => return Ok(()),
        };
        changed.map_err(EngineError::disk("stamp", volume))?;
        disk::sync_dir(volume)
    }
}
