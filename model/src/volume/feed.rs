//! The stream about volumes between a node and the leader ([`crate::rpc::Method::VolumeFeed`]).
//!
//! Both sides send their whole state, at the start and after each change, so a lost message or a
//! new leader needs no repair. A node works out what to do from the [`Volume`]s alone.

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

/// All volumes that concern a node: it is their primary node, has a copy or former data, or is the
/// target of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeOrders {
    /// The version of the store. A node ignores orders that are older than those that it has.
    pub version: Version,
    pub volumes: Vec<VolumeOrder>,
}

/// A volume, with what the node needs for its part.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeOrder {
    pub volume: Volume,
    /// The other nodes that the volume names.
    pub peers: Vec<Peer>,
    /// Only for the primary node while a backup or a check is wanted.
    pub backup_credentials: Option<Credentials>,
    /// This backup may create its repository. Of those that are wanted for one location only one
    /// may, because two runs of `restic init` at once leave a repository with keys that don't open
    /// it.
    pub may_create_repository: bool,
    /// Only for the target while it stages a backup.
    pub restore_credentials: Option<Credentials>,
    /// Only for the node that runs the volume's restore test.
    #[serde(default, with = "Added::<9, 44>")]
    #[serde(rename = "rehearsal")]
    pub restore_test: Option<Box<RestoreTestOrder>>,
    /// Every node understands a move that sends snapshots instead of files.
    #[serde(default, with = "Added::<9, 83>")]
    pub may_move_snapshots: bool,
    /// Only for the primary node while a backup is wanted: the other volumes of the group.
    #[serde(default, with = "Added::<9, 32>")]
    pub backup_group: Vec<GroupMember>,
    /// Only for a standby: for images that it still lacks, the credentials of their registry.
    #[serde(default, with = "Added::<10, 300>")]
    pub registry_auths: Vec<(String, Redacted<String>)>,
    /// Why no backup may be removed. It is sent only to the primary node, while a backup or a check
    /// is wanted.
    #[serde(default, with = "Added::<10, 314>")]
    pub backup_hold: Option<Hold>,
    /// The node's own [`crate::NodeDescription::moved_at`].
    #[serde(default, with = "Added::<10, 741>")]
    pub moved_at: Option<Timestamp>,
}

/// Another volume of the group of one that is being backed up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMember {
    pub id: VolumeId,
    pub name: String,
    pub has_backups: bool,
    /// The same backup is wanted of this volume too, on the same node.
    pub takes_part: bool,
}

/// What a node needs for a restore test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "RehearsalOrder")]
pub struct RestoreTestOrder {
    pub id: OperationId,
    /// A shell command.
    pub command: String,
    /// A task of the service, which shows what the container is like.
    pub task: Task,
    pub registry_auth: Option<Redacted<String>>,
    pub files: TaskFiles,
    /// The volume itself, and then the others of its group that the task mounts.
    pub parts: Vec<RestoreTestPart>,
    /// The disk space that the backups of the node's own volumes need for their temporary copies.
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
    /// The starts of the ids of its last backups, the newest first.
    pub snapshots: Vec<String>,
    /// The size of the volume's newest backup.
    pub size_bytes: u64,
}

/// Another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    pub node_id: NodeId,
    /// The address of its bulk port.
    pub addr: SocketAddr,
    /// The key that it must show.
    pub key: Option<KeyDigest>,
}

/// One frame from a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct VolumeReports {
    pub reports: Vec<VolumeReport>,
    /// All data on its disk that has a generation marker or was retained. `None`: as in the last
    /// frame that had it.
    #[serde(default, with = "Added::<9, 15>")]
    pub found: Option<Vec<FoundData>>,
}

/// What a node has done about one of its orders. A node sends a list of these, one for each order.
///
/// The leader believes each field only of the node whose part it is, and only for the volume's
/// present epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeReport {
    pub volume_id: VolumeId,
    /// The epoch of the order that this answers.
    pub epoch: u64,
    /// From the primary node, once the data of this epoch is in place. This ends
    /// [`super::Step::Activating`].
    pub held: Option<Held>,
    /// From a node with a standby copy: how long ago the moment of its newest whole copy was,
    /// rounded up.
    pub copy_age: Option<Duration>,
    /// From a node with a standby copy: why it does not advance.
    pub copy_problem: Option<String>,
    /// From the target of an operation. A primary node that sends the data may report
    /// [`Progress::Failed`] too.
    pub operation: Option<(OperationId, Progress)>,
    /// The node's former data, by its epoch: the name of the local volume, or `None` if there is no
    /// such data any more.
    pub former: Vec<(u64, Option<String>)>,
    /// From a node with a standby copy: the ids of its snapshots, the newest first. There are two
    /// at most.
    #[serde(default, with = "Added::<9, 8>")]
    pub copy_snapshots: Vec<u128>,
    /// From the node that runs a restore test, once it has removed the spare volumes again.
    #[serde(default, with = "Added::<9, 45>")]
    #[serde(rename = "rehearsal")]
    pub restore_test: Option<(OperationId, RestoreTestOutcome)>,
    /// From the primary node or a node with a standby copy: how its btrfs image of the volume lacks
    /// free space.
    #[serde(default, with = "Added::<9, 82>")]
    pub shortage: Option<Shortage>,
    /// From a node with a standby copy: the epoch in which it was made. 0.1.0 does not record that.
    #[serde(default, with = "Added::<9, 484>")]
    pub copy_epoch: Option<u64>,
    /// From a node with a standby copy: the first of the paths in the volume's `status.binds` that
    /// it lacks.
    #[serde(default, with = "Added::<9, 936>")]
    pub missing_bind: Option<String>,
    /// From a node with a standby copy: a part of it can't be read.
    #[serde(default, with = "Added::<9, 938>")]
    pub is_copy_damaged: bool,
    /// From a node with a standby copy: the serial of the transfer that has brought it. From a
    /// primary node that was reverted to a snapshot: that of its last transfer to the standby with
    /// the newer copy.
    #[serde(default, with = "Added::<10, 292>")]
    pub copy_serial: Option<Serial>,
    /// From the primary node: a standby that has had a transfer of which the primary node's disk
    /// knows nothing.
    #[serde(default, with = "Added::<10, 293>")]
    pub newer_copy: Option<NodeId>,
    /// From a node with a standby copy: those of the volume's `status.images` that it has.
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
    /// The order asks for failover, and every running container that mounts the volume has a
    /// fencing deadline.
    pub is_fenced: bool,
    /// The end of the backup that is wanted, or why it failed.
    pub backup: Option<(OperationId, Result<MadeBackup, ReportedError>)>,
    /// Why the primary node can't send to a copy's node.
    pub copy_problems: Vec<(NodeId, String)>,
    /// Why the last snapshots for the copies of the volume's group were not taken at one instant.
    #[serde(default, with = "Added::<9, 9>")]
    pub freeze_problem: Option<String>,
    /// The end of the check of the repository that is wanted, or why it has no result.
    #[serde(default, with = "Added::<9, 30>")]
    pub check: Option<(OperationId, Result<CheckOutcome, ReportedError>)>,
    /// It is a preview's volume, and the node has found the data under its name, without the
    /// preview's label.
    #[serde(default, with = "Added::<9, 821>")]
    pub is_foreign: bool,
    #[serde(default, with = "Added::<10, 361>")]
    pub listening: Listening,
}

/// Whether the tasks that write a volume take connections. The images of databases open their port
/// only after they have set their files up. A primary node looks while a first backup waits for
/// that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub enum Listening {
    /// Nothing says that any of the tasks that write the volume should take connections.
    #[default]
    Unknown,
    /// No task that writes the volume takes connections, although one exposes a port.
    NotYet,
    Yes,
}

/// How far the target of an operation is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// The data is staged and synced. From a primary node it still lacks the final incremental
    /// transfer.
    Staged,
    /// The last difference has arrived, is verified, and is synced.
    Finished,
    /// No retry helps.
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
    /// The node first gives the repository this long to open. The code of an error is then
    /// `NotFound` if there is no repository, and `Unavailable` if it does not answer.
    #[serde(default, with = "Added::<10, 362>")]
    pub opens_within: Option<std::time::Duration>,
}
