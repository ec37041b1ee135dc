//! The types used by [`crate::control::request::RestoreVolumes`], and the query that reads a single
//! file from a backup.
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
    /// The volume's id. `None` if the cluster has no volume with that name.
    pub id: Option<VolumeId>,
}

/// What is to be restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Goal {
    /// Restore the volume and the other volumes in its consistency group.
    Group(NamedVolume),
    /// Restore only this volume, without the rest of its consistency group.
    Only(NamedVolume),
    /// Restore a backup of the `source` volume into the `target` volume.
    Into { source: NamedVolume, target: NamedVolume },
    /// Restore nothing. The caller only wants to know which backup of the volume a restore would
    /// use.
    Choice(NamedVolume),
    /// Restore every volume in the repository that is missing from the cluster, or whose data is
    /// lost.
    All,
}

/// Selects which backup is restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pick {
    /// The last backup that the cluster has recorded, provided that the repository has no newer
    /// backup.
    Undisputed,
    /// The last backup that the cluster has recorded, even if the repository has newer backups.
    Known,
    /// The newest backup that has the volume's id and no timestamp in the future.
    Newest,
    /// The backup whose snapshot id has this prefix.
    Snapshot(String),
}

/// Identifies a list of backups: those in a repository, for one volume or for all volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListKey {
    pub repository: Repository,
    /// The name of a volume. `None`: all volumes.
    pub volume: Option<String>,
}

/// A list of backups that a node has read from a repository.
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
        /// Additional notes for the user, as complete sentences.
        notes: Vec<String>,
    },
}

/// The leader's decision for one volume of a restore request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// The volume's restore is in progress.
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
    /// The file's path, relative to the root of the volume.
    pub path: String,
}

/// A frame of the answer to a [`FileQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FilePart {
    Bytes(Vec<u8>),
    /// Marks that restic has read and verified the whole file. A stream that ends without this
    /// frame is incomplete.
    End,
}
