//! What is known about a volume's data, and what is being done to it.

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
    /// A copy from before this time does not count, because a restore or a reset has replaced its
    /// data since.
    pub history_began_at: Timestamp,
    /// Why the volume is not as its policy or its operation asks, and what would help.
    pub problem: Option<String>,
    /// The data of this epoch is not in place yet. This keeps the volume closed when an operation
    /// fails that had no data to go back to: the first restore of a new volume, or one that
    /// replaced an unfinished switch.
    pub awaits_data: bool,
    /// The primary node has acknowledged, in this epoch, that it fences every task of the volume.
    /// Only then may the leader fail over automatically. Users see [`Self::failover_outcome`],
    /// which also asks for all else that a failover needs.
    pub is_failover_armed: bool,
    pub backups: Backups,
    /// The replacement of the data that is under way. There is one at a time.
    pub operation: Option<Operation>,
    /// How the last operation ended.
    pub last_operation: Option<Outcome>,
    /// Data of earlier epochs that is still on a node.
    pub former: Vec<FormerData>,
    /// The other volumes of its group, sorted: tasks write them together with this one, so their
    /// data is useful only if it is from the same instant. The list stays when the services are
    /// removed.
    #[serde(default, with = "Added::<9, 2>")]
    pub together: Vec<VolumeId>,
    /// Whether the leader would fail over if the primary node were lost now, or why not. It depends
    /// on the time and on other objects, so it is never stored: a manager fills it in when it
    /// answers, for a volume that asks for failover.
    #[serde(default, with = "Added::<9, 4>")]
    #[serde(rename = "failover_verdict")]
    pub failover_outcome: Option<Result<(), ReportedError>>,
    /// The last failover, until somebody has acknowledged it.
    #[serde(default, with = "Added::<9, 5>")]
    pub unseen_failover: Option<PastFailover>,
    #[serde(default, with = "Added::<9, 46>")]
    pub history: BackupHistory,
    #[serde(default, with = "Added::<9, 47>")]
    #[serde(rename = "rehearsals")]
    pub restore_tests: RestoreTests,
    /// The primary node and the standbys whose image of the volume lacks free space.
    #[serde(default, with = "Added::<9, 81>")]
    pub shortages: Vec<(NodeId, Shortage)>,
    /// The record may be older than what the disks have.
    #[serde(default, with = "Setting::<9, 11>")]
    pub doubt: Option<Doubt>,
    /// A standby copy that was made before this epoch does not count, because the volume's data has
    /// been replaced since. Unlike [`Self::history_began_at`], this holds whatever the clocks do.
    /// It is 0 if the data was last replaced under 0.1.0, or never.
    #[serde(default, with = "Added::<9, 483>")]
    pub history_first_epoch: u64,
    /// The volume is removed with the preview that has made it. Its present data is then listed in
    /// [`Self::former`] too, and the record is removed when that list has nothing more to discard.
    #[serde(default, with = "Setting::<9, 763>")]
    pub is_discarded: bool,
    /// The volume belongs to a preview, and has had data that the preview may not have made. It is
    /// then never removed with the preview.
    #[serde(default, with = "Setting::<9, 820>")]
    pub has_foreign_data: bool,
    /// A deployer may have set one of the commands of the volume's backups.
    #[serde(default, with = "Added::<9, 932>")]
    pub has_deployers_commands: bool,
    /// The primary node says that it does not have the data.
    #[serde(default, with = "Added::<9, 933>")]
    pub is_data_missing: bool,
    /// For a volume that fails over automatically: the paths that its tasks bind, and so need on a
    /// standby.
    #[serde(default, with = "Added::<9, 934>")]
    pub binds: Vec<String>,
    /// The standbys that lack one of the paths in `binds`, each with the first path that it lacks.
    #[serde(default, with = "Added::<9, 935>")]
    pub missing_binds: Vec<(NodeId, String)>,
    /// The standbys that can't read all of their copy.
    #[serde(default, with = "Added::<9, 937>")]
    pub damaged_copies: Vec<NodeId>,
    /// The settings under which earlier backups were made, and which still keep them. The oldest
    /// are first.
    #[serde(default, with = "Added::<10, 340>")]
    pub earlier_terms: Vec<RetentionTerms>,
    /// The terms that a deployer has replaced with weaker backups or none, until they are back or
    /// an admin agrees.
    #[serde(default, with = "Added::<10, 744>")]
    pub reduced_from: Option<Box<RetentionTerms>>,
    /// All settings that go with [`Self::reduced_from`]. `None` if only its terms are known.
    #[serde(default, with = "Added::<11, 169>")]
    pub reduced_policy: Option<Box<super::policy::BackupPolicy>>,
    /// For a volume with copies: the images of its tasks, which the standbys fetch in advance.
    #[serde(default, with = "Added::<10, 298>")]
    pub images: Vec<String>,
}

/// A failover that has been made. What the old primary node wrote after the copy is not in the
/// volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastFailover {
    pub at: Timestamp,
    /// The volume's primary node before the failover.
    pub from: NodeId,
    /// The time of the copy that the volume went on with. `None`: the volume is set to `apart`, had
    /// no copy, and went on empty.
    pub as_of: Option<Timestamp>,
}

/// How a node's btrfs image of a volume lacks free space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shortage {
    /// The btrfs image is smaller than the volume's size needs, and the disk can't spare the rest.
    TooSmall { missing_bytes: u64 },
    /// The btrfs image has less free space than its reserve, and does not grow.
    NearlyFull,
}

impl Shortage {
    /// What is wrong with the image on this node, and what to do.
    pub fn describe(self, node: &str) -> String {
        match self {
            Self::TooSmall { missing_bytes } => format!(
                "its image on `{node}` must grow by {} MiB to hold `--size` under random writes, and that disk lacks the free space; \
                 free some space there, or lower `--size`",
                missing_bytes.div_ceil(1 << 20)
            ),
            Self::NearlyFull => format!(
                "its image on `{node}` is nearly full; remove files, or raise `--size` and leave free space on that disk"
            ),
        }
    }
}

/// How a node stores a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Layout {
    #[default]
    Directory,
    /// A subvolume, on the data root or in an image. It has snapshots, so it can have copies.
    Btrfs,
}

/// A standby copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyCopy {
    pub node_id: NodeId,
    /// Everything that was written before this time is on that node's disk. `None`: the node has no
    /// whole copy yet.
    pub as_of: Option<Timestamp>,
    /// Why the copy does not advance.
    pub problem: Option<String>,
    /// The snapshots that the node has, the one of [`Self::as_of`] first. Snapshots of several
    /// volumes are from the same instant if, and only if, their ids are equal.
    #[serde(default, with = "Added::<9, 6>")]
    pub snapshots: Vec<u128>,
    /// The serial of the transfer that has brought the copy.
    #[serde(default, with = "Added::<10, 290>")]
    pub serial: Option<Serial>,
    /// Those of [`VolumeStatus::images`] that the node has.
    #[serde(default, with = "Added::<10, 297>")]
    pub images: Vec<String>,
}

/// The number of a transfer to one standby. The primary node notes it on its disk first, so a
/// standby can have a greater one only if that disk was reverted to a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Serial {
    pub epoch: u64,
    /// The first transfer of an epoch has 1.
    pub number: u64,
}

impl Serial {
    /// The serial of the transfer after this one.
    #[must_use]
    pub const fn next(self) -> Self {
        Self { number: self.number.saturating_add(1), ..self }
    }
}

/// The backups of a volume, or of the cluster's state.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Backups {
    /// Every scheduled time up to this one has been dealt with.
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
    /// The backup that the user has last cancelled, unless the one before it had failed. It is not
    /// tried again.
    #[serde(default, with = "Added::<9, 28>")]
    pub cancelled: Option<OperationId>,
    /// The first backup could not wait until the volume's service had settled, so another follows.
    #[serde(default, with = "Added::<10, 360>")]
    pub is_provisional: bool,
    /// A backup with the volume's name that existed when the volume began empty, although nobody
    /// had chosen to start without that data.
    #[serde(default, with = "Added::<10, 368>")]
    pub overlooked: Option<super::catalog::ShortId>,
    /// `None` until a backup or a check has ended at feature level 10.
    #[serde(default, with = "Added::<10, 310>")]
    #[serde(rename = "ledger")]
    pub catalog: Option<Box<Catalog>>,
    /// The last backup of a volume that an admin has asked for.
    #[serde(default, with = "Added::<10, 341>")]
    pub asked_by_admin: Option<AdminsBackup>,
    /// The [`crate::NodeDescription::moved_at`] after which an admin has accepted the repository.
    #[serde(default, with = "Added::<10, 742>")]
    pub accepted_move: Option<Timestamp>,
}

/// A backup that an admin has asked for. Unlike a deployer's, it may push an older one out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdminsBackup {
    pub id: OperationId,
    /// The present retention alone decides which of the earlier backups stay.
    pub applies_to_earlier: bool,
}

/// What came before the backups that are too small.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Shrinkage {
    /// The last backup that was large enough, which is not removed meanwhile. `None`: there was
    /// none.
    pub good_snapshot: Option<String>,
    pub good_size_bytes: u64,
}

/// A backup has collapsed if the one before was more than this many times as large.
const COLLAPSE_FACTOR: u64 = 4;
/// Below this size in bytes, shrinking does not count as a collapse of a backup, because a few
/// lines more or less could cause it.
const COLLAPSIBLE_BYTES_MIN: u64 = 4 << 10;

impl Shrinkage {
    /// Completes "the backup …" for one of this size, including what to do. `size_bytes_min` is
    /// that of the policy.
    pub fn describe(&self, size_bytes: u64, size_bytes_min: Option<u64>) -> String {
        let trouble = match size_bytes_min {
            _ if size_bytes == 0 => "is empty",
            Some(_) => "is smaller than `--min-size`",
            None => "has collapsed to less than a quarter of the last good one",
        };
        let advice = match &self.good_snapshot {
            Some(snapshot) => format!("snapshot {snapshot:.8} is kept meanwhile"),
            None => "see whether the task writes its data elsewhere".to_owned(),
        };
        format!("{trouble}; {advice}, and if this size is right, say so with `--min-size`")
    }
}

impl Backups {
    /// What [`Self::shrinkage`] is after a backup of this size. `size_bytes_min` is that of the
    /// policy.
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
        // A volume that has never had data, as one for uploads at first, has lost nothing.
        let was_emptied = size_bytes == 0 && before.good_size_bytes > 0;
        let is_too_small =
            size_bytes_min.map_or(was_emptied || has_collapsed, |min| size_bytes < min);
        is_too_small.then_some(before)
    }

    /// The backup that is wanted, if an admin has asked for it.
    pub fn wanted_by_admin(&self) -> Option<AdminsBackup> {
        self.asked_by_admin.filter(|asked| self.wanted == Some(asked.id))
    }

    /// The last attempt, if it has failed on its own, and was not cancelled by the user.
    pub fn fault(&self) -> Option<&Failure> {
        self.last_failure.as_ref().filter(|failure| self.cancelled != Some(failure.id))
    }

    /// Ends the backup that is wanted, which has worked.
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

    /// Ends the backup that is wanted without a result, and returns its id.
    pub fn abandon(&mut self) -> Option<OperationId> {
        let id = self.wanted.take()?;
        self.catalog_mut().note_attempt(id);
        Some(id)
    }

    /// Notes the end of a check.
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

    /// The backup catalog. A new one accepts all that was made before there were catalogs.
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

    /// Forgets all that was true only of the former repository. If backups `were_made` anywhere,
    /// the new one may have some of them.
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

/// What a node says about a backup that it has made.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MadeBackup {
    /// The id of restic's snapshot.
    pub snapshot: String,
    pub size_bytes: u64,
    /// How much the repository grew.
    pub added_bytes: u64,
    /// For how long containers were frozen.
    pub pause: Duration,
    /// Trouble that left the backup good, such as a failure to remove old ones.
    pub warning: Option<String>,
    /// Why this backup was not captured together with the backups of the other volumes of its
    /// group, although their settings allow that.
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
    /// With a first backup: the newest snapshot of another volume of the same name.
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
    /// Adds trouble that leaves the backup good.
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
/// All of them *stage* the new data on the target beside whatever is there, and then *switch* to it
/// by one entry of the log, which names the new primary node and raises the epoch. Before the
/// switch an operation can end without a trace. After it, the operation can only be finished, or be
/// replaced by another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    pub id: OperationId,
    pub source: DataSource,
    /// The primary node afterwards. It may be the present one.
    pub target: NodeId,
    pub step: Step,
    pub started_at: Timestamp,
    /// When the volume's tasks were told to stop.
    pub stopped_at: Option<Timestamp>,
    /// The primary node does not answer and its tasks were given up, on the operator's confirmation
    /// or after their fence.
    pub is_holder_off: bool,
    /// For [`DataSource::Copy`]: the snapshot that the volumes of a group have in common. `None`:
    /// the newest.
    #[serde(default, with = "Setting::<9, 7>")]
    pub snapshot: Option<u128>,
    /// The epoch after the switch, if that must skip some that a disk has and the record does not
    /// know.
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

/// Which backup of a repository is meant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupChoice {
    /// The name of the volume that was backed up.
    pub volume: String,
    /// That volume's id, if it is known. It tells apart the volumes of one name on several nodes.
    pub volume_id: Option<VolumeId>,
    /// The id of restic's snapshot, or the start of it.
    pub snapshot: Option<String>,
    /// Chooses the newest backup that is not after this time. With neither this nor `snapshot`, the
    /// newest of all is chosen.
    pub at: Option<Timestamp>,
}

/// The steps of an [`Operation`], in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Step {
    /// The target stages the data, while the tasks go on.
    Staging,
    /// The tasks stop. From here on no task gets the volume.
    Stopping,
    /// No task runs. The primary node sends the final incremental transfer, which is verified. Only
    /// [`DataSource::Holder`] has this step.
    Finishing,
    /// The switch is made. The new primary node puts the staged data in place.
    Activating,
}

/// The end of an [`Operation`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    pub id: OperationId,
    pub source: DataSource,
    pub at: Timestamp,
    /// For how long no task could have the volume.
    pub stopped_for: Duration,
    /// Why the operation was given up. The volume is then as it was.
    pub error: Option<String>,
    /// When the operation began. All operations that one request begins have the same time.
    #[serde(default, with = "Added::<9, 10>")]
    pub started_at: Option<Timestamp>,
}

/// The data that a node held in an earlier epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerData {
    pub node_id: NodeId,
    pub epoch: u64,
    pub fate: Fate,
    /// The local volume as which the node has set it aside. `None`: the node has not done so yet.
    #[serde(rename = "aside_as")]
    pub retained_as: Option<String>,
    /// The start of the operation that replaced it. The data of several volumes with the same time
    /// is from the same instant.
    #[serde(default, with = "Added::<9, 13>")]
    pub replaced_at: Option<Timestamp>,
    /// The data is this snapshot of the node's standby copy, which was newer than the primary
    /// node's.
    #[serde(default, with = "Added::<10, 291>")]
    pub copy_snapshot: Option<u128>,
}

/// What becomes of [`FormerData`].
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
