//! The backup catalog: the backups that the cluster expects to find in a repository.
//!
//! Each backup and each check compares the repository with the [`Catalog`]. A missing snapshot was
//! deleted by somebody else. An unexpected snapshot was created either by this cluster before its
//! disks were reverted to an earlier state, or by a clone of the cluster. See
//! docs/reference/restores.md.

use crate::{NodeId, OperationId, Timestamp};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The maximum number of snapshots in each list of an [`Inventory`].
pub const NOTED_MAX: usize = 128;

/// The most backup attempts that a catalog remembers until it is next compared with the repository.
const ATTEMPTS_MAX: usize = 32;
/// How many backup attempts a catalog keeps after a comparison with the repository, because a
/// former primary node may finish its upload late.
const LATE_ATTEMPTS_MAX: usize = 4;

/// The backup catalog: the expected restic snapshots of one volume, or of the cluster's state.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename = "Ledger")]
pub struct Catalog {
    /// The ids of the most recent finished backup attempts. Each may have left a snapshot that was
    /// never reported.
    pub attempts: Vec<OperationId>,
    pub inventory: Inventory,
}

/// The result of the last comparison between a repository and its backup catalog.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Inventory {
    /// The leader increments the revision with each backup, and whenever the repository's snapshots
    /// are accepted. A node reports the revision that it started from, so that its report can't
    /// undo a later change.
    pub revision: u64,
    /// The cluster's own snapshots, the oldest first. If there are too many, these are the newest
    /// and a sample of the others.
    pub present: Vec<Noted>,
    /// Snapshots up to this time count as the cluster's own, even if they are not listed in the
    /// inventory.
    pub accepted_until: Timestamp,
    /// The snapshots that are gone although the retention policy should have kept them, oldest
    /// first.
    pub missing: Vec<Noted>,
    /// The snapshots in the repository that the cluster has no record of.
    pub unknown: Option<Sighting>,
    /// The snapshots created by other clusters that were restored from this cluster's state.
    pub of_drills: Option<Sighting>,
    /// The restore time that this cluster records in the [`Caveat::Restored`] of its own snapshots.
    pub restored_at: Option<Timestamp>,
    /// For a repository in a local directory: the node that made the last backup. On another node,
    /// the same path may be a different directory.
    #[serde(rename = "folder_of")]
    pub directory_of: Option<NodeId>,
    /// The last backup that the volume's primary node has recorded on its own disk.
    pub disk_note: Option<DiskNote>,
    /// The cluster's own snapshots that are newer than the primary node's disk, which was reverted
    /// to an earlier state. Cleared only when the repository's snapshots are accepted.
    pub forgotten: Option<Sighting>,
}

/// A record of when a volume's data was last backed up in a given epoch, by the primary node's
/// clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskNote {
    pub epoch: u64,
    pub at: Timestamp,
}

/// A snapshot in an [`Inventory`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Noted {
    pub snapshot: ShortId,
    pub at: Timestamp,
    /// Whether the retention policy kept this snapshot when it was last seen. If not, the snapshot
    /// may disappear without being reported as missing.
    pub is_owed: bool,
}

/// A summary of a set of snapshots of the same kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sighting {
    pub count: u32,
    pub newest: ShortId,
    pub newest_at: Timestamp,
}

/// The eight-digit short id of a restic snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ShortId(u32);

/// Why a snapshot might not contain production data. The cluster that creates the snapshot records
/// the caveat in the snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Caveat {
    /// The cluster had been restored at this time, and was not yet marked as production.
    Restored(Timestamp),
    /// The repository contained snapshots that the cluster had no record of, or [`Hold::Moved`]
    /// applied.
    Disputed,
}

/// Why the leader blocks the removal of all backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Hold {
    /// The cluster was restored at this time, and has not been marked as production.
    Restored(Timestamp),
    /// The node that has the data has been cloned, so two machines have its identity.
    Cloned,
    /// The node that has the data has recently changed its address on its own, as a clone would.
    Moved,
}

/// The creator of a snapshot that is tagged with the id of the catalog's volume or cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Maker {
    ThisCluster,
    /// Another cluster, which marked the snapshot as created after a restore of its state.
    Drill,
    Unknown,
}

/// A snapshot's metadata, as read from the repository.
#[derive(Debug, Clone, Copy)]
pub struct Seen {
    pub snapshot: ShortId,
    pub at: Timestamp,
    pub backup_id: Option<OperationId>,
    pub caveat: Option<Caveat>,
}

impl Catalog {
    /// Classifies a snapshot. Ids take precedence over timestamps, so that a wrong clock raises no
    /// alarm.
    pub fn maker_of(&self, seen: &Seen) -> Maker {
        let Inventory { present, missing, unknown, accepted_until, restored_at, .. } =
            &self.inventory;
        if present.iter().chain(missing).any(|noted| noted.snapshot == seen.snapshot) {
            return Maker::ThisCluster;
        }
        // Check the caveat before the backup id, because a restored cluster reruns the backup that
        // was pending in the restored state, with the same id.
        if matches!(seen.caveat, Some(Caveat::Restored(at)) if Some(at) != *restored_at) {
            return Maker::Drill;
        }
        let was_ordered = seen.backup_id.is_some_and(|id| self.attempts.contains(&id));
        let is_evidence = unknown.is_some_and(|unknown| unknown.newest == seen.snapshot);
        let is_accepted = seen.at <= *accepted_until && !is_evidence;
        if was_ordered || is_accepted { Maker::ThisCluster } else { Maker::Unknown }
    }

    /// Records a backup attempt that may leave a snapshot. If the list is full, its middle entry is
    /// dropped: in a long series of failures, the first and last attempts are the likeliest to have
    /// reached the repository.
    pub fn note_attempt(&mut self, id: OperationId) {
        if self.attempts.len() >= ATTEMPTS_MAX {
            self.attempts.remove(ATTEMPTS_MAX / 2);
        }
        self.attempts.push(id);
    }

    /// Accepts all snapshots up to `until` as the cluster's own. Snapshots that are gone by now no
    /// longer count as missing.
    pub fn accept(&mut self, until: Timestamp) {
        self.start_over(until);
        self.inventory.unknown.take_if(|unknown| unknown.newest_at <= until);
        if self.inventory.forgotten.is_none_or(|forgotten| forgotten.newest_at <= until) {
            self.inventory.forgotten = None;
            self.inventory.disk_note = None;
        }
    }

    /// Resets the catalog for a repository that may contain any of the backups up to `now`, or none
    /// of them. Unknown snapshots stay unknown if they are found again.
    pub fn start_over(&mut self, now: Timestamp) {
        let inventory = &mut self.inventory;
        inventory.revision += 1;
        inventory.accepted_until = inventory.accepted_until.max(now);
        inventory.missing.clear();
        inventory.present.iter_mut().for_each(|noted| noted.is_owed = false);
    }

    /// Updates the catalog with the inventory that a backup has `found`, if the backup could read
    /// the repository.
    pub(super) fn after_backup(&mut self, found: Option<Inventory>) {
        if let Some(found) = found.filter(|found| found.revision == self.inventory.revision) {
            self.inventory = found;
            self.attempts.drain(..self.attempts.len().saturating_sub(LATE_ATTEMPTS_MAX));
        }
        self.inventory.revision += 1;
    }

    /// Updates the catalog with the inventory that a check has `found`. If a backup finished during
    /// the check, only the check's list of missing snapshots is used.
    pub(super) fn after_check(&mut self, mut found: Inventory) {
        let own = &mut self.inventory;
        if found.revision == own.revision {
            *own = found;
        } else if own.missing.is_empty() {
            found.missing.retain(|noted| own.present.contains(noted));
            own.present.retain(|noted| !found.missing.contains(noted));
            own.missing = found.missing;
        }
    }

    /// Records a snapshot that a node has reported, unless a comparison with the repository has
    /// already recorded it.
    pub(super) fn note(&mut self, snapshot: &str, at: Timestamp) {
        let Inventory { present, accepted_until, .. } = &mut self.inventory;
        let is_new = |id: &ShortId| present.iter().all(|noted| noted.snapshot != *id);
        let Some(snapshot) = ShortId::of(snapshot).filter(is_new) else { return };
        if present.len() >= NOTED_MAX {
            *accepted_until = present.remove(0).at.max(*accepted_until);
        }
        present.push(Noted { snapshot, at, is_owed: true });
    }
}

impl Inventory {
    /// Returns the snapshots that may contain newer data than the volume or the cluster currently
    /// has: the `unknown` or the `forgotten` ones, whichever are newer.
    pub fn unremembered(&self) -> Option<Sighting> {
        self.unknown.into_iter().chain(self.forgotten).max_by_key(|found| found.newest_at)
    }

    /// The missing snapshots, if there are any.
    pub fn loss(&self) -> Option<Sighting> {
        Sighting::of(self.missing.iter().map(|noted| (noted.at, noted.snapshot)))
    }
}

impl Sighting {
    /// Summarizes the snapshots. Returns `None` if there are none.
    pub fn of(snapshots: impl Iterator<Item = (Timestamp, ShortId)>) -> Option<Self> {
        let all: Vec<_> = snapshots.collect();
        let (newest_at, newest) = *all.iter().max()?;
        Some(Self { count: all.len().try_into().unwrap_or(u32::MAX), newest, newest_at })
    }
}

impl fmt::Display for Sighting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let newest = self.newest;
        let time = self.newest_at.format("%F %T UTC");
        match self.count {
            1 => write!(f, "1 backup ({newest} of {time})"),
            count => write!(f, "{count} backups (the newest is {newest} of {time})"),
        }
    }
}

impl ShortId {
    /// Shortens a snapshot id. Returns `None` if `snapshot` is not a valid id.
    pub fn of(snapshot: &str) -> Option<Self> {
        u32::from_str_radix(snapshot.get(..8)?, 16).ok().map(Self)
    }
}

impl fmt::Display for ShortId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl Caveat {
    /// Returns the text that completes the phrase "the backup is …".
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Restored(_) => "from a restored cluster that may have been a restore test",
            Self::Disputed => "from a server that may have been reverted to a snapshot or cloned",
        }
    }
}
