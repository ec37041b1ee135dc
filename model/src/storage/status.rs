//! The status of a volume: the state of its data, and the operation in progress.

use super::catalog::{Catalog, Inventory};
use super::checks::{CheckOutcome, Checks};
use super::found::{Doubt, LocalData};
use super::history::{BackupHistory, KnownBackup};
use super::policy::{Repository, RetentionTerms};
use super::restore_test::RestoreTests;
use crate::codec::{Added, Setting};
use crate::primitives::error::ReportedError;
use crate::{NodeId, OperationId, Timestamp, VolumeId};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The observed state of a volume. All times are by the leader's clock.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct VolumeStatus {
    /// The disk space that the data took when the primary node last measured it.
    pub size_bytes: Option<u64>,
    pub layout: Layout,
    /// The nodes that the leader has chosen for standby copies.
    pub copies: Vec<StandbyCopy>,
    /// Standby copies older than this time are ignored, because a restore or a reset has since
    /// replaced the volume's data.
    pub history_began_at: Timestamp,
    /// Why the volume does not match its policy or its current operation, with a suggested fix.
    pub problem: Option<String>,
    /// Whether the data for the current epoch is not in place yet, which blocks tasks from using
    /// the volume. This matters after a failed operation that had no earlier data to fall back to:
    /// the first restore of a new volume, or an operation that superseded another operation's
    /// unfinished switch.
    pub awaits_data: bool,
    /// Whether the primary node has acknowledged, in this epoch, that it fences every task of the
    /// volume. Only then may the leader fail over automatically. Users see
    /// [`Self::failover_outcome`] instead, which also checks all other preconditions of a failover.
    pub is_failover_armed: bool,
    pub backups: Backups,
    /// The operation that is currently replacing the volume's data. At most one runs at a time.
    pub operation: Option<Operation>,
    /// How the last operation ended.
    pub last_operation: Option<Outcome>,
    /// Data of earlier epochs that is still on a node.
    pub former: Vec<FormerData>,
    /// The other volumes in this volume's consistency group, sorted. Tasks write them together with
    /// this volume, so their data is useful only if it is from the same instant. The list is kept
    /// when the services are removed.
    #[serde(default, with = "Added::<9, 2>")]
    pub together: Vec<VolumeId>,
    /// Whether the leader would fail over if the primary node were lost now, or why not. This
    /// depends on the time and on other objects, so it is never stored. A manager computes it for
    /// each response, if the volume has failover enabled.
    #[serde(default, with = "Added::<9, 4>")]
    #[serde(rename = "failover_verdict")]
    pub failover_outcome: Option<Result<(), ReportedError>>,
    /// The last failover. It is cleared once a user acknowledges it.
    #[serde(default, with = "Added::<9, 5>")]
    pub unseen_failover: Option<PastFailover>,
    #[serde(default, with = "Added::<9, 46>")]
    pub history: BackupHistory,
    #[serde(default, with = "Added::<9, 47>")]
    #[serde(rename = "rehearsals")]
    pub restore_tests: RestoreTests,
    /// The nodes, primary or standby, whose btrfs image of the volume is short of free space.
    #[serde(default, with = "Added::<9, 81>")]
    pub shortages: Vec<(NodeId, Shortage)>,
    /// Set if this record may be older than the data on the nodes' disks.
    #[serde(default, with = "Setting::<9, 11>")]
    pub doubt: Option<Doubt>,
    /// Standby copies made before this epoch are ignored, because the volume's data has been
    /// replaced since. Unlike [`Self::history_began_at`], this does not depend on clocks. It is 0
    /// if the data was never replaced, or was last replaced under 0.1.0.
    #[serde(default, with = "Added::<9, 483>")]
    pub history_first_epoch: u64,
    /// Whether the volume is being removed with the preview that created it. Its current data is
    /// then also listed in [`Self::former`]. The volume's record is removed once that list has
    /// nothing left to discard.
    #[serde(default, with = "Setting::<9, 763>")]
    pub is_discarded: bool,
    /// Whether this volume of a preview has ever contained data that the preview may not have
    /// created. If so, it is never removed with the preview.
    #[serde(default, with = "Setting::<9, 820>")]
    pub has_foreign_data: bool,
    /// Whether a deployer may have set any of the commands in the volume's backup policy.
    #[serde(default, with = "Added::<9, 932>")]
    pub has_deployers_commands: bool,
    /// Whether the primary node reports that the volume's data is missing.
    #[serde(default, with = "Added::<9, 933>")]
    pub is_data_missing: bool,
    /// For a volume with automatic failover: the host paths that its tasks bind-mount, which a
    /// standby must therefore have too.
    #[serde(default, with = "Added::<9, 934>")]
    pub binds: Vec<String>,
    /// The standbys that lack one of the paths in `binds`, each with the first path that it lacks.
    #[serde(default, with = "Added::<9, 935>")]
    pub missing_binds: Vec<(NodeId, String)>,
    /// The standby nodes whose copy is partly unreadable.
    #[serde(default, with = "Added::<9, 937>")]
    pub damaged_copies: Vec<NodeId>,
    /// The retention settings under which earlier backups were made, and which still apply to those
    /// backups. Oldest first.
    #[serde(default, with = "Added::<10, 340>")]
    pub earlier_terms: Vec<RetentionTerms>,
    /// The retention settings that applied before a deployer weakened or disabled the backups. Kept
    /// until those settings are restored or an admin approves the change.
    #[serde(default, with = "Added::<10, 744>")]
    pub reduced_from: Option<Box<RetentionTerms>>,
    /// The full backup policy that corresponds to [`Self::reduced_from`]. `None` if only the
    /// retention settings are known.
    #[serde(default, with = "Added::<11, 169>")]
    pub reduced_policy: Option<Box<super::policy::BackupPolicy>>,
    /// For a volume with copies: the images of its tasks, which the standbys fetch in advance.
    #[serde(default, with = "Added::<10, 298>")]
    pub images: Vec<String>,
}

/// A completed failover. Whatever the old primary node wrote after the standby copy was taken is
/// missing from the volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastFailover {
    pub at: Timestamp,
    /// The volume's primary node before the failover.
    pub from: NodeId,
    /// The time of the standby copy that the volume failed over to. `None` if the volume is
    /// independent (`apart`), had no copy, and continued empty.
    pub as_of: Option<Timestamp>,
}

/// The kind of free space shortage in a node's btrfs image of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shortage {
    /// The btrfs image is too small for the volume's configured size, and the disk lacks the space
    /// to grow it.
    TooSmall { missing_bytes: u64 },
    /// The btrfs image has less free space than its reserve, and does not grow.
    NearlyFull,
}

impl Shortage {
    /// Returns a message that describes the shortage on `node`, with a suggested fix.
    pub fn describe(self, node: &str) -> String {
        match self {
            Self::TooSmall { missing_bytes } => format!(
                "its disk image on `{node}` must grow by {} MiB to fit `--size` under random \
                 writes, but the node lacks the free disk space; free some space on that node, or \
                 lower `--size`",
                missing_bytes.div_ceil(1 << 20)
            ),
            Self::NearlyFull => format!(
                "its disk image on `{node}` is nearly full; remove files, or raise `--size` and \
                 leave free disk space on that node"
            ),
        }
    }
}

/// How a node stores a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Layout {
    #[default]
    Directory,
    /// A btrfs subvolume, on the data root or in a btrfs image. It supports snapshots, and so
    /// standby copies.
    Btrfs,
}

/// A standby copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyCopy {
    pub node_id: NodeId,
    /// Everything that was written before this time is on the standby's disk. `None` if the standby
    /// has no complete copy yet.
    pub as_of: Option<Timestamp>,
    /// Why the copy is not being updated.
    pub problem: Option<String>,
    /// The ids of the btrfs snapshots on the standby, starting with the snapshot taken at
    /// [`Self::as_of`]. Snapshots of different volumes are from the same instant if, and only if,
    /// their ids are equal.
    #[serde(default, with = "Added::<9, 6>")]
    pub snapshots: Vec<u128>,
    /// The sequence number of the transfer that delivered the copy.
    #[serde(default, with = "Added::<10, 290>")]
    pub serial: Option<Serial>,
    /// The entries of [`VolumeStatus::images`] that the node has.
    #[serde(default, with = "Added::<10, 297>")]
    pub images: Vec<String>,
}

/// The sequence number of a transfer to one standby. The primary node persists the number before
/// the transfer. So a standby can have a greater number only if the primary node's disk was
/// reverted to a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Serial {
    pub epoch: u64,
    /// The transfer's number within its epoch, starting at 1.
    pub number: u64,
}

impl Serial {
    /// Returns the sequence number of the next transfer.
    #[must_use]
    pub const fn next(self) -> Self {
        Self { number: self.number.saturating_add(1), ..self }
    }
}

/// The backups of a volume, or of the cluster's state.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Backups {
    /// All scheduled backup times up to this time have been handled.
    pub handled_until: Timestamp,
    /// The backup that is due or running.
    pub wanted: Option<OperationId>,
    pub last_success: Option<BackupRecord>,
    /// The last attempt, if it failed.
    pub last_failure: Option<Failure>,
    /// The checks of the repository.
    #[serde(default, with = "Added::<9, 25>")]
    pub checks: Checks,
    /// Present while the last backup is too small to be trusted.
    #[serde(default, with = "Added::<9, 26>")]
    pub shrinkage: Option<Shrinkage>,
    /// When the leader began the first backup of a volume whose backups a service has declared.
    #[serde(default, with = "Added::<9, 27>")]
    pub first_tried_at: Option<Timestamp>,
    /// The backup that the user last cancelled, unless the preceding backup had failed. A backup
    /// recorded here is not retried.
    #[serde(default, with = "Added::<9, 28>")]
    pub cancelled: Option<OperationId>,
    /// Whether the first backup had to run before the volume's service had settled. If so, another
    /// backup follows.
    #[serde(default, with = "Added::<10, 360>")]
    pub is_provisional: bool,
    /// A backup with this volume's name that already existed when the volume was created empty. Set
    /// only if no user had chosen to start without that backup's data.
    #[serde(default, with = "Added::<10, 368>")]
    pub overlooked: Option<super::catalog::ShortId>,
    /// The backup catalog. `None` until a backup or a check has finished at feature level 10.
    #[serde(default, with = "Added::<10, 310>")]
    #[serde(rename = "ledger")]
    pub catalog: Option<Box<Catalog>>,
    /// The volume's last backup that was requested by an admin.
    #[serde(default, with = "Added::<10, 341>")]
    pub asked_by_admin: Option<AdminsBackup>,
    /// The [`crate::NodeDescription::moved_at`] value at the time when an admin last accepted the
    /// repository. That address change does not block the removal of old backups.
    #[serde(default, with = "Added::<10, 742>")]
    pub accepted_move: Option<Timestamp>,
}

/// A backup that an admin has requested. Unlike a deployer's backup, it may cause the retention
/// policy to remove an older backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdminsBackup {
    pub id: OperationId,
    /// Whether only the current retention policy decides which earlier backups are kept.
    pub applies_to_earlier: bool,
}

/// The last good state before backups became suspiciously small.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Shrinkage {
    /// The last backup that was large enough, if any. It is protected from removal while backups
    /// remain too small.
    pub good_snapshot: Option<String>,
    pub good_size_bytes: u64,
}

/// A backup counts as collapsed if the previous backup was more than this many times as large.
const COLLAPSE_FACTOR: u64 = 4;
/// Below this size in bytes, a shrinking backup does not count as collapsed, because a change of a
/// few lines could explain the difference.
const COLLAPSIBLE_BYTES_MIN: u64 = 4 << 10;

impl Shrinkage {
    /// Returns the text that completes "the backup …" for a backup of this size, including a
    /// suggested fix. `size_bytes_min` comes from the backup policy.
    pub fn describe(&self, size_bytes: u64, size_bytes_min: Option<u64>) -> String {
        let trouble = match size_bytes_min {
            _ if size_bytes == 0 => "is empty",
            Some(_) => "is smaller than `--min-size`",
            None => "has shrunk to less than a quarter of the last good backup",
        };
        let advice = match &self.good_snapshot {
            Some(snapshot) => format!("snapshot {snapshot:.8} is kept for now"),
            None => "check whether the task writes its data elsewhere".to_owned(),
        };
        format!("{trouble}; {advice}; if this size is expected, set `--min-size` to allow it")
    }
}

impl Backups {
    /// Returns the new value of [`Self::shrinkage`] after a backup of this size. `size_bytes_min`
    /// comes from the backup policy.
    pub fn shrinkage_after(
        &self,
        size_bytes: u64,
        size_bytes_min: Option<u64>,
    ) -> Option<Shrinkage> {
        let last = self.last_success.as_ref().map(|record| Shrinkage {
            good_snapshot: Some(record.made.snapshot.clone()),
            good_size_bytes: record.made.size_bytes,
        });
        let before = self.shrinkage.clone().or(last).unwrap_or_default();
        let has_collapsed = before.good_size_bytes >= COLLAPSIBLE_BYTES_MIN
            && size_bytes < before.good_size_bytes / COLLAPSE_FACTOR;
        // A volume that has always been empty, such as a new volume for uploads, has lost nothing.
        let was_emptied = size_bytes == 0 && before.good_size_bytes > 0;
        let is_too_small =
            size_bytes_min.map_or(was_emptied || has_collapsed, |min| size_bytes < min);
        is_too_small.then_some(before)
    }

    /// Returns the pending backup, if an admin requested it.
    pub fn wanted_by_admin(&self) -> Option<AdminsBackup> {
        self.asked_by_admin.filter(|asked| self.wanted == Some(asked.id))
    }

    /// Returns the last backup attempt if it failed, unless the user cancelled it.
    pub fn fault(&self) -> Option<&Failure> {
        self.last_failure.as_ref().filter(|failure| self.cancelled != Some(failure.id))
    }

    /// Records that the pending backup has succeeded.
    pub fn succeed(&mut self, mut record: BackupRecord) {
        let catalog = self.catalog_mut();
        catalog.note_attempt(record.id);
        catalog.after_backup(record.made.inventory.take().map(|found| *found));
        catalog.note(&record.made.snapshot, record.at);
        if self.last_success.is_none() {
            self.checks.began_at = record.at;
        }
        self.last_success = Some(record);
        self.last_failure = None;
        self.wanted = None;
    }

    /// Abandons the pending backup without a result, and returns its id.
    pub fn abandon(&mut self) -> Option<OperationId> {
        let id = self.wanted.take()?;
        self.catalog_mut().note_attempt(id);
        Some(id)
    }

    /// Records the end of a check.
    pub fn end_check(
        &mut self,
        id: OperationId,
        mut outcome: Result<CheckOutcome, ReportedError>,
        at: Timestamp,
    ) {
        if let Some(found) = outcome.as_mut().ok().and_then(|result| result.inventory.take()) {
            self.catalog_mut().after_check(*found);
        }
        self.checks.end(id, outcome, at);
    }

    /// Returns the backup catalog, creating it if necessary. A new catalog accepts all backups that
    /// predate support for catalogs.
    pub fn catalog_mut(&mut self) -> &mut Catalog {
        self.catalog.get_or_insert_with(|| {
            let mut catalog = Box::<Catalog>::default();
            let made = self.last_success.iter().map(|record| (record.id, record.at));
            let failed = self.last_failure.iter().map(|failure| (failure.id, failure.at));
            for (id, at) in made.chain(failed) {
                catalog.note_attempt(id);
                catalog.inventory.accepted_until = at.max(catalog.inventory.accepted_until);
            }
            if let Some(record) = &self.last_success {
                catalog.note(&record.made.snapshot, record.at);
            }
            catalog
        })
    }

    /// Clears all state that applied only to the previous repository. If backups `were_made` in any
    /// repository, the new repository may contain some of them.
    pub fn change_repository(&mut self, were_made: bool, now: Timestamp) {
        if were_made || self.last_success.is_some() {
            self.catalog_mut().start_over(now);
        }
        let catalog = self.catalog.take();
        *self = Self { handled_until: now, wanted: self.wanted, catalog, ..Self::default() };
    }
}

/// A backup that is in its repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRecord {
    pub id: OperationId,
    /// When it was finished.
    pub at: Timestamp,
    pub made: MadeBackup,
}

/// A node's report on a backup that it has made.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MadeBackup {
    /// The id of restic's snapshot.
    pub snapshot: String,
    pub size_bytes: u64,
    /// How much the repository grew.
    pub added_bytes: u64,
    /// For how long containers were frozen.
    pub pause: Duration,
    /// A problem that did not invalidate the backup, such as a failure to remove old backups.
    pub warning: Option<String>,
    /// Why this backup was not captured at the same instant as the backups of the other volumes in
    /// its consistency group, although their settings allow that.
    #[serde(default, with = "Added::<9, 29>")]
    pub split: Option<String>,
    /// The repository of the earlier backups was not found, so this is the first backup in a new
    /// one.
    #[serde(default, with = "Added::<9, 931>")]
    pub lacks_earlier: bool,
    /// How the repository compares with the backup catalog. The leader moves this inventory into
    /// the catalog.
    #[serde(default, with = "Added::<10, 311>")]
    pub inventory: Option<Box<Inventory>>,
    /// The repository has refused to delete a file, so old backups stay in it.
    #[serde(default, with = "Added::<10, 342>")]
    pub is_append_only: bool,
    /// Only for a volume's first backup: the newest snapshot of another volume with the same name.
    #[serde(default, with = "Added::<10, 367>")]
    pub namesake: Option<super::catalog::ShortId>,
}

impl From<&BackupRecord> for KnownBackup {
    fn from(record: &BackupRecord) -> Self {
        let size_bytes = Some(record.made.size_bytes);
        Self { size_bytes, ..Self::new(&record.made.snapshot, record.at) }
    }
}

impl MadeBackup {
    /// Adds a warning about a problem that does not invalidate the backup.
    pub fn warn(&mut self, text: &str) {
        let earlier = self.warning.take();
        self.warning =
            Some(earlier.map_or(text.to_owned(), |earlier| format!("{earlier}; {text}")));
    }
}

/// An attempt that failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub id: OperationId,
    pub at: Timestamp,
    pub reason: String,
}

/// A replacement of a volume's data: a move, a conversion, a restore, a failover, a reset or an
/// adoption.
///
/// Every operation first *stages* the new data on the target node, next to any existing data. It
/// then *switches* to the new data with a single Raft entry, which sets the new primary node and
/// raises the epoch. Before the switch, an operation can be abandoned with no effect. After the
/// switch, it can only be finished, or be replaced by another operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    pub id: OperationId,
    pub source: DataSource,
    /// The primary node after the operation. It may be the current primary node.
    pub target: NodeId,
    pub step: Step,
    pub started_at: Timestamp,
    /// When the volume's tasks were told to stop.
    pub stopped_at: Option<Timestamp>,
    /// Whether the primary node is unreachable and its tasks were given up, either on the
    /// operator's confirmation or because their fencing deadline passed.
    pub is_holder_off: bool,
    /// For [`DataSource::Copy`]: the btrfs snapshot that all volumes of the consistency group have
    /// in common. `None` means the newest snapshot.
    #[serde(default, with = "Setting::<9, 7>")]
    pub snapshot: Option<u128>,
    /// The epoch after the switch. Set only if the switch must skip epochs that exist on a disk but
    /// are unknown to the volume's record.
    #[serde(default, with = "Setting::<9, 12>")]
    pub next_epoch: Option<u64>,
}

/// Where the data of an [`Operation`] comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DataSource {
    /// The primary node's data. With the primary node as the target, this converts the volume to
    /// another [`Layout`].
    Holder,
    /// The target's standby copy.
    Copy,
    Backup {
        repository: Repository,
        choice: BackupChoice,
    },
    /// No data at all.
    Empty,
    /// Data that is on the target's disk already. This needs feature level 9.
    Local(LocalData),
}

/// Selects one backup in a repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupChoice {
    /// The name of the volume that was backed up.
    pub volume: String,
    /// That volume's id, if known. It distinguishes volumes that have the same name on different
    /// nodes.
    pub volume_id: Option<VolumeId>,
    /// The restic snapshot id, or a prefix of it.
    pub snapshot: Option<String>,
    /// Selects the newest backup made at or before this time. If neither this nor `snapshot` is
    /// set, the newest backup is selected.
    pub at: Option<Timestamp>,
}

/// The steps of an [`Operation`], in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Step {
    /// The target stages the data, while the tasks keep running.
    Staging,
    /// The tasks are being stopped. From this step on, no new task can use the volume.
    Stopping,
    /// No task runs. The primary node sends the final incremental transfer, which is verified. Only
    /// [`DataSource::Holder`] has this step.
    Finishing,
    /// The switch to the new data has been committed. The new primary node is moving the staged
    /// data into place.
    Activating,
}

/// The result of a finished [`Operation`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    pub id: OperationId,
    pub source: DataSource,
    pub at: Timestamp,
    /// How long the volume was unavailable to tasks.
    pub stopped_for: Duration,
    /// Why the operation was abandoned. In that case the volume is unchanged.
    pub error: Option<String>,
    /// When the operation began. All operations started by the same request have the same time.
    #[serde(default, with = "Added::<9, 10>")]
    pub started_at: Option<Timestamp>,
}

/// The data that a node held in an earlier epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerData {
    pub node_id: NodeId,
    pub epoch: u64,
    pub fate: Fate,
    /// The name of the local volume under which the node has retained the data. `None` if the node
    /// has not done so yet.
    #[serde(rename = "aside_as")]
    pub retained_as: Option<String>,
    /// The start time of the operation that replaced this data. If several volumes have the same
    /// time here, their former data is from the same instant.
    #[serde(default, with = "Added::<9, 13>")]
    pub replaced_at: Option<Timestamp>,
    /// Set if the former data is a snapshot of the node's standby copy that was newer than the
    /// primary node's data. The value is the snapshot's id.
    #[serde(default, with = "Added::<10, 291>")]
    pub copy_snapshot: Option<u128>,
}

/// Whether [`FormerData`] is kept or removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fate {
    /// The former data may hold writes that are nowhere else, so only the user removes it.
    Keep,
    /// The former data was copied and verified, and stays until a task has run on the new data.
    KeepUntilRun,
    /// A task has run on the new data, so the node removes the former data.
    Discard,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records backups of these `sizes` in turn. For each backup that is too small, `expected` has
    /// the size of the last good one.
    fn check(size_bytes_min: Option<u64>, sizes: &[u64], expected: &[Option<u64>]) {
        let mut backups = Backups::default();
        let mut found = Vec::new();
        for &size_bytes in sizes {
            backups.shrinkage = backups.shrinkage_after(size_bytes, size_bytes_min);
            let made = MadeBackup { size_bytes, ..MadeBackup::default() };
            backups.succeed(BackupRecord { id: OperationId::from_bits(1), at: Timestamp(0), made });
            found.push(backups.shrinkage.as_ref().map(|before| before.good_size_bytes));
        }
        assert_eq!(found, expected);
    }

    #[test]
    fn a_backup_is_too_small_until_it_has_grown_back_or_the_user_names_a_size() {
        check(None, &[0, 0, 5, 0], &[None, None, None, Some(5)]);
        check(None, &[80_000, 900, 900, 30_000], &[None, Some(80_000), Some(80_000), None]);
        check(None, &[900, 20], &[None, None]);
        check(Some(0), &[80_000, 0], &[None, None]);
        check(Some(500), &[80_000, 900, 499], &[None, None, Some(900)]);
    }
}
