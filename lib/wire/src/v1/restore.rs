//! Getting data back from backups: restores, single files, and restore tests.

use super::endpoint::{Binary, Endpoint, Method};
use super::error::Error;
use crate::define::with_schema::objects;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub const RESTORE: Endpoint<Restores, (), NewRestore> = Endpoint::new(
    Method::Post,
    "/restores",
    "Selects backups and starts restoring them. The volumes of a consistency group are restored \
     together, to the same point in time. Each volume shows the progress.",
);
pub const FILE: Endpoint<Binary, FileQuery> = Endpoint::new(
    Method::Get,
    "/backups/file",
    "Sends one file of a backup, or a directory as a tar archive. The header `Shoal-Backup` says \
     which backup it is from. If the file can't be read to its end, the response ends without its \
     last chunk.",
);
pub const TEST_RESTORE: Endpoint<(), (), NewRehearsal> = Endpoint::new(
    Method::Post,
    "/volumes/{name}/rehearsals",
    "Starts a restore test of the volume's newest backup. The volume shows the result.",
);

/// The header of [`FILE`] with a [`ChosenBackup`] as JSON, in base 64.
pub const BACKUP_HEADER: &str = "shoal-backup";

/// The status of a backup in the cluster's backup catalog. `known`: the catalog lists it. `older`:
/// it has a volume's id, and predates the catalog. `unrecorded`: it has a volume's id, but the
/// catalog does not list it. `foreign`: it is not from a volume of this cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupStanding {
    Known,
    Older,
    Unrecorded,
    #[default]
    Foreign,
}

/// Which backup to use if the repository has newer backups than the cluster knows: the last `known`
/// one, or the `newest` with the volume's id that is not from the future.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Preference {
    Known,
    Newest,
}

objects! {
    /// The body of [`RESTORE`].
    pub struct NewRestore {
        /// 25 random base-36 digits, beginning with a decimal digit. Repeating a request with the
        /// same id starts each restore only once.
        #[serde(rename = "ID")]
        id: String,
    } omitempty {
        /// A volume's id, its name, or `NAME@NODE`. A name that the cluster does not know becomes a
        /// new volume.
        volume: Option<String>,
        /// Instead of one `Volume`, restore every volume in the repository that the cluster lacks,
        /// or whose data is lost.
        all: bool,
        /// Restores into the volume of this name, and leaves the original as it is.
        #[serde(rename = "As")]
        new_name: Option<String>,
        /// Restore only this volume, and not the other volumes of its tasks. If there are such
        /// volumes, `Force` is required.
        only: bool,
        /// The repository. The default is the volume's.
        from: Option<String>,
        /// The name of the secret with the repository's credentials. The default is the secret that
        /// the cluster already uses for that repository, or else `backup`.
        secret: Option<String>,
        /// Ignore backups that were made after this time.
        at: Option<String>,
        /// The id of the restic snapshot, or a prefix of it. This is the only way to select another
        /// volume's backup.
        snapshot: Option<String>,
        /// Without it or `Snapshot`, an ambiguous request fails with the code `choice_needed`.
        prefer: Option<Preference>,
        /// The name or id of the new primary node. Without it, the leader chooses.
        node: Option<String>,
        /// Confirms that the primary node is switched off. This is required while it is
        /// unreachable.
        node_is_off: bool,
        /// Continue even if the volumes of a task will not be from the same point in time. A
        /// database that spans them may be corrupted.
        force: bool,
    }

    /// The answer of [`RESTORE`].
    pub struct Restores {
        begun: Vec<BegunRestore>,
        /// With `All`: the errors of the volumes that are not restored. Without `All`, such an
        /// error fails the whole request.
        refused: Vec<Error>,
        /// Additional notes for the user.
        notes: Vec<String>,
    }

    /// A restore that is under way.
    pub struct BegunRestore {
        /// The id of the operation.
        #[serde(rename = "ID")]
        id: String,
        volume: String,
        #[serde(rename = "VolumeID")]
        volume_id: String,
        /// The chosen backup. Null if an earlier request already started this restore.
        backup: Option<ChosenBackup>,
    }

    /// The backup that the leader has chosen.
    pub struct ChosenBackup {
        /// The id of restic's snapshot.
        snapshot: String,
        at: String,
        /// The name of the node that made it.
        host: String,
    } omitempty {
        /// Additional notes for the user. Set only in the response header of a file.
        notes: Vec<String>,
    }

    /// The body of [`TEST_RESTORE`].
    pub struct NewRehearsal {
        /// 25 random base-36 digits, beginning with a decimal digit. Repeating a request with the
        /// same id starts only one restore test.
        #[serde(rename = "ID")]
        id: String,
    }

    /// A restore test that has passed, and so has verified a backup.
    pub struct PassedRehearsal {
        #[serde(rename = "ID")]
        id: String,
        at: String,
        /// A prefix of the id of the restic snapshot.
        snapshot: String,
        /// When that backup was made. Null if the cluster no longer remembers it.
        backup_at: Option<String>,
        #[serde(rename = "NodeID")]
        node_id: String,
        node: String,
        /// The time for the restore and the command together.
        took_ms: u64,
    }

    /// A restore test that has failed, or that no node could run.
    pub struct FailedRehearsal {
        #[serde(rename = "ID")]
        id: String,
        at: String,
        reason: String,
    }
}

/// The parameters of [`FILE`]. The backup is chosen as for a restore.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct FileQuery {
    /// A volume's id, its name, or `NAME@NODE`.
    pub volume: String,
    /// The file's path inside the volume.
    pub path: String,
    /// The repository. The default is the volume's.
    pub from: Option<String>,
    /// The name of the secret with the repository's credentials. The default is the secret that the
    /// cluster already uses for that repository, or else `backup`.
    pub secret: Option<String>,
    /// Ignore backups that were made after this time.
    pub at: Option<String>,
    /// The id of the restic snapshot, or a prefix of it.
    pub snapshot: Option<String>,
    /// Which backup to use if the repository has newer backups than the cluster knows.
    pub prefer: Option<Preference>,
    /// The node that reads the repository. Without it, the nodes that back up to it are tried, and
    /// then managers.
    pub node: Option<String>,
}
