//! A volume's backup history, as recorded by the cluster.
//!
//! A repository's own list can't be trusted: other clusters may share the repository, and any node
//! with its credentials can write arbitrary tags and timestamps. So a restore compares the
//! repository's list with this history.

use super::catalog::{Catalog, Maker};
use super::listed::ListedBackup;
use crate::codec::Added;
use crate::{Timestamp, VolumeId};
use serde::{Deserialize, Serialize};

/// The maximum number of backups in a [`BackupHistory`].
pub const KNOWN_BACKUPS_MAX: usize = 128;

/// How many digits of a snapshot's id are stored. Old versions of restic report only
/// [`SNAPSHOT_DIGITS_MIN`].
const SNAPSHOT_DIGITS_MAX: usize = 16;
const SNAPSHOT_DIGITS_MIN: usize = 8;

/// The most recent backups of a volume, across all repositories. The history is kept when the
/// volume's settings are changed or removed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BackupHistory {
    /// The backups, in the order in which they were made.
    pub known: Vec<KnownBackup>,
    /// Whether there may be backups older than the first entry of `known`.
    pub is_partial: bool,
    /// Set if this volume was restored from another volume's backup before it had any backup of its
    /// own. That backup counts as this volume's first.
    pub origin: Option<Origin>,
}

/// A backup that the leader has requested or restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownBackup {
    /// A prefix of the restic snapshot id.
    pub snapshot: String,
    /// The backup's data is no newer than this time, by the leader's clock.
    pub at: Timestamp,
    /// The size of the backup's files, as reported by the node that made it. Before restic 0.17, a
    /// repository does not list sizes.
    #[serde(default, with = "Added::<9, 870>")]
    pub size_bytes: Option<u64>,
}

/// The backup from which a volume was initialized.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The name of the volume that was backed up.
    pub volume: String,
    pub volume_id: Option<VolumeId>,
    pub backup: KnownBackup,
}

/// How a snapshot relates to a volume's backup history, from most to least trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SnapshotStatus {
    /// The snapshot is in the volume's backup history.
    Known,
    /// The snapshot has the volume's id, and is from before the start of a partial history.
    Older,
    /// The snapshot has the volume's id, but is missing from the history, so the cluster did not
    /// see it being created.
    Unrecorded,
    /// The snapshot belongs to another volume.
    Foreign,
}

/// A snapshot of a repository, compared with a volume's history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Evaluated<'a> {
    pub backup: &'a ListedBackup,
    pub standing: SnapshotStatus,
    /// The snapshot's index in [`BackupHistory::known`], if it is in the history.
    pub index: Option<usize>,
    /// The snapshot's own timestamp, unless the cluster knows that the snapshot is older than that.
    pub at: Timestamp,
}

impl KnownBackup {
    /// Creates an entry, storing only a prefix of the snapshot id.
    pub fn new(snapshot: &str, at: Timestamp) -> Self {
        Self {
            snapshot: snapshot.chars().take(SNAPSHOT_DIGITS_MAX).collect(),
            at,
            size_bytes: None,
        }
    }

    /// Whether this entry is for the snapshot with the given full id.
    pub fn is(&self, snapshot: &str) -> bool {
        self.snapshot.len() >= SNAPSHOT_DIGITS_MIN && snapshot.starts_with(&self.snapshot)
    }
}

impl BackupHistory {
    /// Appends a backup, unless it is there already.
    pub fn add(&mut self, backup: KnownBackup) {
        if self.known.iter().any(|known| known.snapshot == backup.snapshot && known.at == backup.at)
        {
            return;
        }
        self.known.push(backup);
        if self.known.len() > KNOWN_BACKUPS_MAX {
            self.known.remove(0);
            self.is_partial = true;
        }
    }

    /// Compares snapshots with the history of the volume `id`, and keeps their order.
    pub fn evaluate<'a>(&self, id: VolumeId, listed: &[&'a ListedBackup]) -> Vec<Evaluated<'a>> {
        let origin_id = self.origin.as_ref().and_then(|origin| origin.volume_id);
        let is_inherited =
            |backup: &ListedBackup| origin_id.is_some() && backup.volume_id == origin_id;
        let mut evaluated: Vec<_> =
            listed.iter().map(|backup| Evaluated::foreign(backup)).collect();
        for (index, known) in self.known.iter().enumerate() {
            let mut matches = evaluated.iter_mut().filter(|entry| known.is(&entry.backup.snapshot));
            // Somebody can forge a snapshot with the same short id, so if several snapshots match,
            // none is trusted.
            if let (Some(entry), None) = (matches.next(), matches.next()) {
                entry.standing = SnapshotStatus::Known;
                entry.index = Some(index);
                entry.at = entry.at.min(known.at);
            }
        }
        let first = evaluated.iter().find(|entry| entry.index == Some(0)).map(|entry| entry.at);
        let start = first.or(self.known.first().map(|known| known.at)).filter(|_| self.is_partial);
        let has_made_none = self.origin.as_ref().map(|origin| &origin.backup) == self.known.last();
        for entry in evaluated.iter_mut().filter(|entry| entry.index.is_none()) {
            let is_own = entry.backup.volume_id == Some(id);
            let is_older = start.is_some_and(|start| entry.at < start);
            if is_older && (is_own || is_inherited(entry.backup)) {
                entry.standing = SnapshotStatus::Older;
            } else if is_own || (has_made_none && is_inherited(entry.backup)) {
                entry.standing = SnapshotStatus::Unrecorded;
            }
        }
        evaluated
    }
}

impl<'a> Evaluated<'a> {
    /// Whether the backup history lacks this snapshot, but the volume's backup catalog counts it as
    /// the cluster's own.
    pub fn is_accepted_by(&self, catalog: &Catalog) -> bool {
        self.standing == SnapshotStatus::Unrecorded
            && self.backup.seen().is_some_and(|seen| catalog.maker_of(&seen) == Maker::ThisCluster)
    }

    /// Classifies a snapshot as foreign, without comparing it with a history.
    pub const fn foreign(backup: &'a ListedBackup) -> Self {
        Self { backup, standing: SnapshotStatus::Foreign, index: None, at: backup.at }
    }
}
