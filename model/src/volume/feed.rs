//! The stream over which a node and the leader exchange volume instructions and reports
//! ([`crate::rpc::Method::VolumeFeed`]).
//!
//! Both sides send their whole state, at the start and after each change, so a lost message or a
//! new leader needs no special recovery. A node derives what to do from the [`Volume`]s alone.

pub use crate::storage::listed::ListedBackup;

use super::Volume;
use super::credentials::Credentials;
use crate::cluster::node::KeyDigest;
use crate::codec::Added;
use crate::primitives::error::ReportedError;
use crate::primitives::redacted::Redacted;
use crate::secret::TaskFiles;
use crate::storage::catalog::Hold;
use crate::storage::checks::CheckOutcome;
use crate::storage::found::FoundData;
use crate::storage::policy::Repository;
use crate::storage::restore_test::RestoreTestOutcome;
use crate::storage::status::{Layout, MadeBackup, Serial, Shortage};
use crate::{NodeId, OperationId, Task, Timestamp, Version, VolumeId};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::time::Duration;

/// The leader's instructions for all volumes that concern a node: those for which the node is the
/// primary, has a copy or former data, or is the target of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeOrders {
    /// The store version. A node ignores a message that is older than the instructions that it
    /// already has.
    pub version: Version,
    pub volumes: Vec<VolumeOrder>,
}

/// The instructions for one volume: its record, and whatever else the node needs for its role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeOrder {
    pub volume: Volume,
    /// The other nodes that the volume's record refers to.
    pub peers: Vec<Peer>,
    /// The credentials of the backup repository. Sent only to the primary node, while a backup or a
    /// check is pending.
    pub backup_credentials: Option<Credentials>,
    /// Whether this backup may create its repository. Only one of the pending backups for a
    /// location may do so, because two concurrent runs of `restic init` leave a repository with
    /// keys that don't open it.
    pub may_create_repository: bool,
    /// The credentials of the repository to restore from. Sent only to the target node of a
    /// restore, while it stages the backup.
    pub restore_credentials: Option<Credentials>,
    /// The instructions for the volume's restore test. Sent only to the node that runs the test.
    #[serde(default, with = "Added::<9, 44>")]
    #[serde(rename = "rehearsal")]
    pub restore_test: Option<Box<RestoreTestOrder>>,
    /// Whether every node supports moving a volume by sending snapshots instead of files.
    #[serde(default, with = "Added::<9, 83>")]
    pub may_move_snapshots: bool,
    /// The other volumes in the consistency group. Sent only to the primary node, while a backup is
    /// pending.
    #[serde(default, with = "Added::<9, 32>")]
    pub backup_group: Vec<GroupMember>,
    /// The registry credentials for the images that the node has yet to fetch. Sent only to a
    /// standby.
    #[serde(default, with = "Added::<10, 300>")]
    pub registry_auths: Vec<(String, Redacted<String>)>,
    /// Why no backup may be removed. Sent only to the primary node, while a backup or a check is
    /// pending.
    #[serde(default, with = "Added::<10, 314>")]
    pub backup_hold: Option<Hold>,
    /// The node's own [`crate::NodeDescription::moved_at`].
    #[serde(default, with = "Added::<10, 741>")]
    pub moved_at: Option<Timestamp>,
}

/// Another volume in the consistency group of the volume that is being backed up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMember {
    pub id: VolumeId,
    pub name: String,
    pub has_backups: bool,
    /// Whether the same backup is also pending for this volume, on the same node.
    pub takes_part: bool,
}

/// The instructions that a node needs to run a restore test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "RehearsalOrder")]
pub struct RestoreTestOrder {
    pub id: OperationId,
    /// The shell command that verifies the restored data.
    pub command: String,
    /// A task of the service, used as the template for the test's container.
    pub task: Task,
    pub registry_auth: Option<Redacted<String>>,
    pub files: TaskFiles,
    /// The volume under test, followed by the other volumes in its consistency group that the task
    /// mounts.
    pub parts: Vec<RestoreTestPart>,
    /// The disk space that the node needs for temporary copies when it backs up its own volumes.
    #[serde(rename = "backup_room_bytes")]
    pub backup_space_bytes: u64,
}

/// A volume that a restore test restores.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "RehearsalPart")]
pub struct RestoreTestPart {
    pub volume: String,
    pub repository: Repository,
    pub credentials: Credentials,
    /// Id prefixes of the volume's most recent backups, newest first.
    pub snapshots: Vec<String>,
    /// The size of the volume's newest backup.
    pub size_bytes: u64,
}

/// Another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    pub node_id: NodeId,
    /// The address of the peer's bulk transfer port.
    pub addr: SocketAddr,
    /// The digest of the key that the peer must present.
    pub key: Option<KeyDigest>,
}

/// One message of volume reports from a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct VolumeReports {
    pub reports: Vec<VolumeReport>,
    /// All data on the node's disk that has a generation marker or was retained. `None` means
    /// unchanged since the last frame that included this list.
    #[serde(default, with = "Added::<9, 15>")]
    pub found: Option<Vec<FoundData>>,
}

/// A node's status report for one volume. A node sends one report for each volume that it has
/// instructions for.
///
/// The leader accepts each field only from the node with the matching role, and only for the
/// volume's current epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeReport {
    pub volume_id: VolumeId,
    /// The epoch of the instructions that this report responds to.
    pub epoch: u64,
    /// Reported by the primary node once the data of this epoch is in place. This report ends
    /// [`super::Step::Activating`].
    pub held: Option<Held>,
    /// From a node with a standby copy: the age of its newest complete copy, rounded up.
    pub copy_age: Option<Duration>,
    /// From a node with a standby copy: why the copy is not being updated.
    pub copy_problem: Option<String>,
    /// The operation's progress, reported by its target node. A primary node that sends the data
    /// may also report [`Progress::Failed`].
    pub operation: Option<(OperationId, Progress)>,
    /// The node's data from earlier epochs. Each entry has the epoch and the name of the local
    /// volume that retains the data, or `None` if the data is gone.
    pub former: Vec<(u64, Option<String>)>,
    /// From a node with a standby copy: the ids of its snapshots, the newest first. There are two
    /// at most.
    #[serde(default, with = "Added::<9, 8>")]
    pub copy_snapshots: Vec<u128>,
    /// The result of a restore test, reported by the node that ran it once the temporary volumes
    /// are removed.
    #[serde(default, with = "Added::<9, 45>")]
    #[serde(rename = "rehearsal")]
    pub restore_test: Option<(OperationId, RestoreTestOutcome)>,
    /// From the primary node or a node with a standby copy: the free space shortage in its btrfs
    /// image of the volume, if any.
    #[serde(default, with = "Added::<9, 82>")]
    pub shortage: Option<Shortage>,
    /// From a node with a standby copy: the epoch in which the copy was made. Version 0.1.0 does
    /// not record this.
    #[serde(default, with = "Added::<9, 484>")]
    pub copy_epoch: Option<u64>,
    /// From a node with a standby copy: the first of the paths in the volume's `status.binds` that
    /// it lacks.
    #[serde(default, with = "Added::<9, 936>")]
    pub missing_bind: Option<String>,
    /// From a node with a standby copy: whether part of the copy is unreadable.
    #[serde(default, with = "Added::<9, 938>")]
    pub is_copy_damaged: bool,
    /// From a node with a standby copy: the sequence number of the transfer that delivered the
    /// copy. From a primary node that was reverted to a snapshot: the sequence number of its last
    /// transfer to the standby that has the newer copy.
    #[serde(default, with = "Added::<10, 292>")]
    pub copy_serial: Option<Serial>,
    /// From the primary node: a standby whose copy is newer than the primary's data, because it
    /// received a transfer that the primary's disk has no record of.
    #[serde(default, with = "Added::<10, 293>")]
    pub newer_copy: Option<NodeId>,
    /// From a node with a standby copy: the entries of the volume's `status.images` that the node
    /// has.
    #[serde(default, with = "Added::<10, 299>")]
    pub images: Vec<String>,
    /// From a node with a standby copy: why it has failed to get one of the volume's
    /// `status.images`.
    #[serde(default, with = "Added::<10, 301>")]
    pub image_problem: Option<String>,
}

/// The primary node's part of a [`VolumeReport`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Held {
    pub layout: Layout,
    pub size_bytes: Option<u64>,
    /// Whether failover is enabled in the node's instructions, and every running container that
    /// mounts the volume has a fencing deadline.
    pub is_fenced: bool,
    /// The result of the pending backup, or why it failed.
    pub backup: Option<(OperationId, Result<MadeBackup, ReportedError>)>,
    /// The standby nodes to which the primary node can't send its data, each with the reason.
    pub copy_problems: Vec<(NodeId, String)>,
    /// Why the last snapshots for the standby copies of the volume's consistency group were not
    /// taken at the same instant.
    #[serde(default, with = "Added::<9, 9>")]
    pub freeze_problem: Option<String>,
    /// The result of the pending repository check, or why it produced no result.
    #[serde(default, with = "Added::<9, 30>")]
    pub check: Option<(OperationId, Result<CheckOutcome, ReportedError>)>,
    /// Whether this is a preview's volume, and the node found existing data with the volume's name
    /// but without the preview's label.
    #[serde(default, with = "Added::<9, 821>")]
    pub is_foreign: bool,
    #[serde(default, with = "Added::<10, 361>")]
    pub listening: Listening,
}

/// Whether the tasks that write a volume accept connections. Database images open their port only
/// after they have initialized their files. The primary node checks this while a first backup is
/// waiting for that initialization.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub enum Listening {
    /// Nothing indicates that any task that writes the volume is expected to accept connections.
    #[default]
    Unknown,
    /// No task that writes the volume accepts connections yet, although at least one exposes a
    /// port.
    NotYet,
    Yes,
}

/// The progress of an operation on its target node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// The data is staged and synced. If the source is the primary node, the final incremental
    /// transfer is still outstanding.
    Staged,
    /// The final incremental transfer has arrived, and is verified and synced.
    Finished,
    /// The operation has failed permanently: retrying would not help.
    Failed(String),
}

/// Asks a node for the backups in a repository ([`crate::rpc::Method::ListBackups`]). The answer is
/// a list of [`ListedBackup`], the oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupQuery {
    pub repository: Repository,
    pub credentials: Credentials,
    /// The name of a volume. `None`: all volumes.
    pub volume: Option<String>,
    /// If set, the node first tries to open the repository with this timeout. The error code is
    /// then `NotFound` if the repository does not exist, and `Unavailable` if it does not respond.
    #[serde(default, with = "Added::<10, 362>")]
    pub opens_within: Option<std::time::Duration>,
}
