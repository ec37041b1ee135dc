//! The volumes of the cluster: the location of their data, their backups and standby copies, and
//! the operations that replace their data.
//!
//! In a path, `{name}` is a volume's id, its name, or `NAME@NODE`.

use super::endpoint::{Endpoint, Method};
use super::restore::{BackupStanding, FailedRehearsal, PassedRehearsal};
use crate::define::with_schema::objects;
use crate::docker::volume_policy::VolumePolicy;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub const LIST: Endpoint<Vec<Volume>> =
    Endpoint::new(Method::Get, "/volumes", "Lists the named volumes of services on all nodes.");
pub const INSPECT: Endpoint<Volume> = Endpoint::new(
    Method::Get,
    "/volumes/{name}",
    "Shows a volume, by its id, its name or `NAME@NODE`.",
);
pub const REMOVE: Endpoint = Endpoint::new(
    Method::Delete,
    "/volumes/{name}",
    "Removes the managers' record of a volume that no task uses. Its data stays on its node.",
);
pub const RESTORE_NEW: Endpoint<(), (), NewVolume> =
    Endpoint::new(Method::Post, "/volumes", "Starts creating a new volume from a backup.");
pub const SET_POLICY: Endpoint<(), (), PolicyChange> = Endpoint::new(
    Method::Put,
    "/volumes/{name}/policy",
    "Replaces a volume's settings for backups and standby copies.",
);
pub const START: Endpoint<(), (), NewOperation> = Endpoint::new(
    Method::Post,
    "/volumes/{name}/operation",
    "Starts a move, a failover, a restore or a reset. The volume shows the progress.",
);
pub const CANCEL: Endpoint = Endpoint::new(
    Method::Delete,
    "/volumes/{name}/operation",
    "Cancels the operation on a volume, unless it has already switched to the new data. If there \
     is no operation, cancels the volume's backup and check.",
);
pub const ADOPT: Endpoint<(), (), Adoption> = Endpoint::new(
    Method::Post,
    "/volumes/{name}/adopt",
    "Starts adopting data on a node's disk as the data of a new or existing volume. The volume \
     shows the progress.",
);
pub const SET_ASIDE: Endpoint<Vec<SetAsideData>> = Endpoint::new(
    Method::Get,
    "/set-aside",
    "Lists the retained volumes: earlier data of volumes that is still on the nodes' disks, and \
     that no task uses.",
);
pub const DECLARE_OFF: Endpoint = Endpoint::new(
    Method::Post,
    "/nodes/{name}/declare-off",
    "Declares that an unreachable node is powered off. Its fenced tasks are then replaced at \
     once, and after a recovery no volume waits for that node's generation markers.",
);
pub const ACKNOWLEDGE: Endpoint = Endpoint::new(
    Method::Post,
    "/volumes/{name}/acknowledge",
    "Acknowledges the volume's last failover, which resolves its condition.",
);
pub const BACK_UP: Endpoint<(), BackUpQuery, NewBackup> = Endpoint::new(
    Method::Post,
    "/volumes/{name}/backups",
    "Starts a backup of a volume, and of the other volumes in its consistency group. The volumes \
     show the result.",
);
pub const CHECK: Endpoint<(), (), NewBackup> = Endpoint::new(
    Method::Post,
    "/volumes/{name}/checks",
    "Starts a check of the volume's repository. The volume shows the result.",
);
pub const ACCEPT: Endpoint = Endpoint::new(
    Method::Post,
    "/volumes/{name}/backups/accept",
    "Accepts the current content of the volume's repository: unknown backups become the cluster's \
     own, and missing ones are accepted as lost.",
);
pub const BACKUPS: Endpoint<Vec<ListedBackup>, BackupsQuery> = Endpoint::new(
    Method::Get,
    "/backups",
    "Lists the backups of volumes in a repository, oldest first.",
);

/// A named volume of the cluster. A watch leaves `UsedBy`, `NodeState` and each `Node` empty.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Volume {
    #[serde(rename = "ID")]
    pub id: String,
    /// Unique on its node.
    pub name: String,
    /// The primary node: the only node whose tasks may write the data.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// The primary node's name, or its id once it is removed.
    pub node: String,
    pub node_state: Option<HolderState>,
    /// Increases whenever the data or its primary node is replaced.
    pub epoch: u64,
    pub created_at: String,
    pub driver: String,
    pub labels: BTreeMap<String, String>,
    pub options: BTreeMap<String, String>,
    /// The slots whose tasks run only where this volume is.
    pub bound_slots: Vec<Slot>,
    /// The slots of existing services that mount the volume, such as `db.1`. A service that is not
    /// bound to the volume is listed without a slot.
    pub used_by: Vec<String>,
    /// The node has reported that the volume's directory exists.
    pub materialized: bool,
    /// The volume has no data yet, so no task may mount it. It stays in this state after a failed
    /// restore.
    pub awaits_data: bool,
    /// The volume has conflicting data. Either the cluster was recovered, and a disk may have newer
    /// data than the cluster has on record, or the primary node was reverted to a snapshot, and a
    /// standby has newer data. No task is started or stopped.
    #[serde(default)]
    pub in_doubt: bool,
    /// The data is on storage that all nodes reach, and this object represents one node's access to
    /// it.
    pub shared: bool,
    /// Why the volume does not match its policy or its operation, and how to fix that.
    pub problem: Option<String>,
    pub layout: Layout,
    /// The disk space that the data took when it was last measured.
    pub size_bytes: Option<u64>,
    pub policy: VolumePolicy,
    pub copies: Vec<StandbyCopy>,
    /// The leader would fail over automatically if the primary node were lost now.
    pub failover_armed: bool,
    /// Why the leader would not fail over automatically, although the policy requests it.
    #[serde(default)]
    pub failover_obstacle: Option<String>,
    /// The time of the last failover, until somebody has acknowledged it.
    #[serde(default)]
    pub unseen_failover_at: Option<String>,
    /// The id of the backup that is due or running.
    pub running_backup: Option<String>,
    /// The last successful backup.
    pub last_backup: Option<FinishedBackup>,
    /// The last backup, if it has failed.
    pub failed_backup: Option<FailedBackup>,
    /// The id of the restore test that is due or running.
    #[serde(default)]
    pub running_rehearsal: Option<String>,
    /// The last restore test that has passed.
    #[serde(default)]
    pub last_rehearsal: Option<PassedRehearsal>,
    /// The last restore test, if it has failed.
    #[serde(default)]
    pub failed_rehearsal: Option<FailedRehearsal>,
    /// The checks of its repository.
    #[serde(default)]
    pub checks: RepositoryChecks,
    pub operation: Option<VolumeOperation>,
    pub last_operation: Option<EndedOperation>,
    /// Data of earlier epochs that is still on a node.
    pub former: Vec<FormerData>,
    /// The ids of the other volumes that tasks write together with this one. They form a
    /// consistency group.
    #[serde(default)]
    pub together: Vec<String>,
    /// A sentence for each btrfs image of the volume that is nearly full, or can't grow to the
    /// configured size.
    #[serde(default)]
    pub shortages: Vec<String>,
    /// The stack that it belongs to.
    #[serde(default)]
    pub stack: Option<String>,
    /// The settings that its services declare, as with `x-backup`. They replace those in `Policy`
    /// only when they change.
    #[serde(default)]
    pub declared: VolumePolicy,
}

/// Whether a volume's primary node is reachable. `silent` means that it is unreachable, but does
/// not count as down yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum HolderState {
    Ready,
    Silent,
    Down,
    Removed,
}

/// How a node stores a volume. Only `btrfs` can have copies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Layout {
    #[default]
    Directory,
    Btrfs,
}

/// The kind of operation that replaces a volume's data. A `conversion` to another layout is started
/// automatically by the leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OperationKind {
    #[default]
    Move,
    Conversion,
    Failover,
    Restore,
    Reset,
    Adoption,
}

/// The steps of an operation. Tasks run only during `staging`, and only `activating` can't be
/// cancelled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OperationStep {
    #[default]
    Staging,
    Stopping,
    Finishing,
    Activating,
}

objects! {
    /// The number of a replica. A global service has the slot 0.
    pub struct Slot {
        #[serde(rename = "ServiceID")]
        service_id: String,
        slot: u64,
    }

    /// A copy of a volume on another node.
    pub struct StandbyCopy {
        #[serde(rename = "NodeID")]
        node_id: String,
        node: String,
        /// Everything that was written before this time is in the copy. Null until it is complete.
        as_of: Option<String>,
        /// The time elapsed since `AsOf`, by this manager's clock.
        age_ms: Option<u64>,
        /// Why the copy is not being updated.
        problem: Option<String>,
        /// The node does not have all images of the volume's tasks yet.
        #[serde(default)]
        lacks_images: bool,
    }

    /// A backup that is in its repository.
    pub struct FinishedBackup {
        #[serde(rename = "ID")]
        id: String,
        at: String,
        /// The id of restic's snapshot.
        snapshot: String,
        size_bytes: u64,
        /// How much the repository grew.
        added_bytes: u64,
        /// For how long containers were frozen.
        pause_ms: u64,
        /// A problem that did not affect the backup's validity.
        warning: Option<String>,
        /// Why this backup is not crash-consistent with the backups of the other volumes of the
        /// same tasks, although their settings allow that.
        split: Option<String>,
        /// The repository has refused to delete a file, so old backups stay in it.
        append_only: bool,
    }

    /// The checks of a repository.
    pub struct RepositoryChecks {
        /// The id of the check that is due or running.
        running: Option<String>,
        /// The last check that has produced a result.
        last: Option<FinishedCheck>,
        /// A later check that failed without a result.
        failed: Option<FailedBackup>,
        /// A description of the backups that are missing from the repository, although the cluster
        /// made them and did not remove them.
        missing: Option<String>,
        /// The backups that the backup catalog does not list, in words.
        unknown: Option<String>,
    }

    /// A finished check of a repository. A check verifies the repository's whole structure, and
    /// reads one part of its data.
    pub struct FinishedCheck {
        #[serde(rename = "ID")]
        id: String,
        at: String,
        /// The number of the part that it has read, from 1.
        part: u16,
        parts: u16,
        /// The damage that restic reports. Null if it found none.
        damage: Option<String>,
    }

    /// A backup, a check or a restore test that has failed.
    pub struct FailedBackup {
        #[serde(rename = "ID")]
        id: String,
        at: String,
        reason: String,
    }

    /// A replacement of a volume's data that is under way.
    pub struct VolumeOperation {
        #[serde(rename = "ID")]
        id: String,
        kind: OperationKind,
        step: OperationStep,
        /// The new primary node.
        #[serde(rename = "NodeID")]
        node_id: String,
        node: String,
        started_at: String,
        /// When the volume's tasks were told to stop.
        stopped_at: Option<String>,
    }

    /// How an operation has ended. An ended conversion has the kind `move`.
    pub struct EndedOperation {
        #[serde(rename = "ID")]
        id: String,
        kind: OperationKind,
        at: String,
        /// When the operation began. All operations started by one request have the same time.
        started_at: Option<String>,
        /// How long the volume was unavailable to tasks.
        stopped_ms: u64,
        /// Why it was aborted. The volume is then unchanged.
        error: Option<String>,
    }

    /// The data that a node held in an earlier epoch.
    pub struct FormerData {
        #[serde(rename = "NodeID")]
        node_id: String,
        node: String,
        epoch: u64,
        /// If true, the data is kept until the user removes it. Otherwise it is deleted once a task
        /// has run on the new data.
        kept: bool,
        /// The name of the retained volume on that node. Null until the node has created it.
        name: Option<String>,
    }

    /// A retained volume: a local volume with the earlier data of a cluster volume. It is never
    /// pruned, and can be adopted.
    pub struct SetAsideData {
        #[serde(rename = "NodeID")]
        node_id: String,
        node: String,
        /// The name of the local volume.
        name: String,
        /// The name of the cluster volume that its generation marker refers to, if the cluster
        /// knows that volume.
        volume: Option<String>,
        /// The epoch in its generation marker.
        epoch: Option<u64>,
        /// The epoch of this data is at least the current epoch of the cluster volume.
        is_newer: bool,
        /// When other data took its place, if the cluster knows that.
        replaced_at: Option<String>,
    }

    /// The body of [`ADOPT`].
    pub struct Adoption {
        /// The id of the operation, and of the volume if that is new: 25 random digits of base 36,
        /// beginning with a digit.
        #[serde(rename = "ID")]
        id: String,
        /// The name or id of the node that has the data. Without it, the node that has the retained
        /// volume, or else the primary node.
        node: Option<String>,
        /// The name of a local volume, which is renamed, or the absolute path of a directory, which
        /// is copied. Without it, the local volume that has the volume's name.
        from: Option<String>,
        /// Confirms that the primary node is switched off. This is required while it is
        /// unreachable.
        node_is_off: bool,
        /// Continue even if the volumes of a task will not be from the same point in time.
        force: bool,
    }

    /// The body of [`SET_POLICY`].
    pub struct PolicyChange {
        /// The policy as it was read. If it has changed since, the answer is `out_of_date`.
        before: VolumePolicy,
        policy: VolumePolicy,
    }

    /// The body of [`BACK_UP`] and [`CHECK`].
    pub struct NewBackup {
        /// 25 random base-36 digits, beginning with a decimal digit. Repeating a request with the
        /// same id creates only one backup.
        #[serde(rename = "ID")]
        id: String,
    }

    /// The body of [`RESTORE_NEW`].
    pub struct NewVolume {
        /// The id of the operation and of the volume: 25 random digits of base 36, beginning with a
        /// digit.
        #[serde(rename = "ID")]
        id: String,
        name: String,
        /// The name or id of the primary node. Without it, the leader chooses.
        node: Option<String>,
        backup: BackupSource,
    } omitempty {
        /// Restore the volume even without the other volumes of its consistency group.
        force: bool,
    }

    /// One backup of a repository.
    pub struct BackupSource {
        /// The repository.
        from: String,
        /// The name of the secret with the repository's credentials. The default is the secret that
        /// the cluster already uses for that repository, or else `backup`.
        secret: Option<String>,
        /// The name of the volume that was backed up.
        volume: String,
        /// The id of the restic snapshot, or a prefix of it.
        snapshot: String,
    }

    /// A backup of a volume, as its repository describes it.
    pub struct ListedBackup {
        /// The id of restic's snapshot.
        snapshot: String,
        at: String,
        volume: String,
        #[serde(rename = "VolumeID")]
        volume_id: Option<String>,
        /// The name of the node that made it.
        host: String,
        /// Its status in the cluster's backup catalog.
        standing: BackupStanding,
        /// The backup is `unrecorded`, but the cluster treats it as the volume's own, for example
        /// after the repository was accepted.
        accepted: bool,
        /// The names of the volumes that a task wrote together with this one.
        with: Vec<String>,
        /// All backups with the same value here were captured together, as a consistency group.
        instant: Option<String>,
        /// The size of the backup's files. Null unless this cluster recorded the backup when it was
        /// made.
        size_bytes: Option<u64>,
    }
}

/// The body of [`START`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct NewOperation {
    /// 25 random base-36 digits, beginning with a decimal digit. Repeating a request with the same
    /// id starts only one operation.
    #[serde(rename = "ID")]
    pub id: String,
    pub kind: OperationKind,
    /// The name or id of the new primary node. Without it, the leader chooses.
    #[serde(default)]
    pub node: Option<String>,
    /// Confirms that the primary node is switched off. This is required while it is unreachable.
    #[serde(default)]
    pub node_is_off: bool,
    /// Continue even if the volumes of a task will not be from the same point in time. A database
    /// that spans them may be corrupted.
    #[serde(default)]
    pub force: bool,
    /// Required for a restore, and refused otherwise.
    #[serde(default)]
    pub backup: Option<BackupSource>,
}

/// The parameters of [`BACKUPS`].
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BackupsQuery {
    /// The repository. The default is that of `volume`.
    pub from: Option<String>,
    /// The name of the secret with the repository's credentials. The default is the secret that the
    /// cluster already uses for that repository, or else `backup`.
    pub secret: Option<String>,
    /// Only the backups under this volume's name, without those of the cluster's other volumes with
    /// that name.
    pub volume: Option<String>,
    /// The node that reads the repository. Without it, the nodes that back up to it are tried, and
    /// then managers.
    pub node: Option<String>,
}

/// The query of [`BACK_UP`].
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BackUpQuery {
    /// Apply the current retention policy to earlier backups too, regardless of the policy under
    /// which they were made. Only for admins.
    pub apply_to_earlier: Option<bool>,
}
