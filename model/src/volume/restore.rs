//! The parts of [`crate::control::request::RestoreVolumes`], and the reading of one file of a
//! backup.
//!
//! The leader never reads a repository itself. It replies with the backup lists that it needs. The
//! caller fetches those lists from a node, and then repeats the request.

use super::credentials::Credentials;
use crate::rpc::RpcError;
use crate::storage::listed::ListedBackup;
use crate::storage::policy::Repository;
use crate::{OperationId, Timestamp, VolumeId};
use serde::{Deserialize, Serialize};

/// The maximum number of backups in all lists of one request.
pub const LISTED_BACKUPS_MAX: usize = 60_000;

/// A volume as the user has named it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedVolume {
    pub name: String,
    /// `None`: the cluster has no volume of that name.
    pub id: Option<VolumeId>,
}

/// What is to be restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Goal {
    /// The volume, with the others of its group.
    Group(NamedVolume),
    /// The volume, without the others of its group.
    Only(NamedVolume),
    /// A backup of one volume, into another.
    Into { source: NamedVolume, target: NamedVolume },
    /// Restore nothing. The caller only wants to know which backup of the volume a restore would
    /// use.
    Choice(NamedVolume),
    /// Each volume of the repository that the cluster lacks, or whose data is lost.
    All,
}

/// Which backup is taken.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pick {
    /// The last backup that the cluster knows, unless the repository has newer ones.
    Undisputed,
    /// The last backup that the cluster knows, even if the repository has newer ones.
    Known,
    /// The newest backup that has the volume's id and no timestamp in the future.
    Newest,
    /// The backup whose snapshot id has this prefix.
    Snapshot(String),
}

/// A part of a repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListKey {
    pub repository: Repository,
    /// The name of a volume. `None`: all volumes.
    pub volume: Option<String>,
}

/// The backups in a part of a repository, as a node has read them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupList {
    pub key: ListKey,
    pub backups: Vec<ListedBackup>,
}

/// The leader's answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreAnswer {
    /// No restore was started. The caller must repeat the request with these backup lists added.
    Needs {
        lists: Vec<ListKey>,
        /// The leader's time.
        now: Timestamp,
    },
    Decided {
        decisions: Vec<Decision>,
        /// What else the user should know, in whole sentences.
        notes: Vec<String>,
    },
}

/// What becomes of one volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// Its restore is under way.
    Begun {
        volume: String,
        volume_id: VolumeId,
        id: OperationId,
        /// The backup that is being restored. `None`: an earlier request has begun the restore.
        backup: Option<ListedBackup>,
    },
    /// The answer to [`Goal::Choice`].
    Chosen(ListedBackup),
    /// Only the user can choose the backup. The reason lists the candidates.
    InDoubt {
        volume: String,
        reason: String,
    },
    Refused {
        volume: String,
        error: RpcError,
    },
}

/// Asks a node for one file of a backup ([`crate::rpc::Method::ReadBackup`]). The response is a
/// stream of `Result<FilePart, RpcError>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileQuery {
    pub repository: Repository,
    pub credentials: Credentials,
    /// The whole id of restic's snapshot.
    pub snapshot: String,
    /// Relative to the volume.
    pub path: String,
}

/// A frame of the answer to a [`FileQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FilePart {
    Bytes(Vec<u8>),
    /// restic has read and checked the whole file. A stream that ends without this is broken.
    End,
}
