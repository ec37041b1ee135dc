//! Getting data back from backups: restores, single files, and rehearsals.

use super::endpoint::{Binary, Endpoint, Method};
use super::error::Error;
use crate::define::with_schema::objects;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub const RESTORE: Endpoint<Restores, (), NewRestore> = Endpoint::new(
    Method::Post,
    "/restores",
    "Chooses backups and begins to restore them. The volumes that a task writes together are restored together, \
     as of one instant. Each volume shows how it goes on.",
);
pub const FILE: Endpoint<Binary, FileQuery> = Endpoint::new(
    Method::Get,
    "/backups/file",
    "Sends one file of a backup, or a directory as a tar archive. The header `Shoal-Backup` says which backup it is \
     from. If the file can't be read to its end, the response breaks off without its last chunk.",
);
pub const REHEARSE: Endpoint<(), (), NewRehearsal> = Endpoint::new(
    Method::Post,
    "/volumes/{name}/rehearsals",
    "Begins a rehearsal of the volume's newest backup. The volume shows how it ends.",
);

/// The header of [`FILE`] with a [`ChosenBackup`] as JSON, in base 64.
pub const BACKUP_HEADER: &str = "shoal-backup";

/// What a backup is to the cluster: `known`, it has seen it being made; `older`, it has a volume's
/// id and is from before the cluster's record; `unrecorded`, it has a volume's id, but the record
/// lacks it; `foreign`, it is of no volume of this cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupStanding {
    Known,
    Older,
    Unrecorded,
    #[default]
    Foreign,
}

/// What to take if the repository has newer backups than the cluster knows: the last `known` one,
/// or the `newest` with the volume's id that is not from the future.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Preference {
    Known,
    Newest,
}

objects! {
    /// The body of [`RESTORE`].
    pub struct NewRestore {
        /// 25 random digits of base 36, beginning with a digit. A repeated request with one id
        /// starts each restore once.
        #[serde(rename = "ID")]
        id: String,
    } omitempty {
        /// A volume's id, its name, or `NAME@NODE`. A name that the cluster does not know becomes a
        /// new volume.
        volume: Option<String>,
        /// In place of `Volume`: each volume of the repository that the cluster lacks, or whose
        /// data is lost.
        all: bool,
        /// Restores into the volume of this name, and leaves the original as it is.
        #[serde(rename = "As")]
        new_name: Option<String>,
        /// Leaves the other volumes of its tasks as they are. If there are any, that needs `Force`.
        only: bool,
        /// The repository. The default is the volume's.
        from: Option<String>,
        /// The name of the secret with its credentials. The default is the one that the cluster
        /// knows for it, or `backup`.
        secret: Option<String>,
        /// Later backups are left out.
        at: Option<String>,
        /// The id of restic's snapshot, or its start. Another volume's backup is taken only by
        /// this.
        snapshot: Option<String>,
        /// Without it or `Snapshot`, a doubt is answered with the code `choice_needed`.
        prefer: Option<Preference>,
        /// The name or id of the holder afterwards. Without it, the leader chooses.
        node: Option<String>,
        /// Confirms that the holder is switched off. This is required while it does not answer.
        node_is_off: bool,
        /// Accepts that the volumes of a task are not of one instant afterwards, which may corrupt
        /// a database.
        force: bool,
    }

    /// The answer of [`RESTORE`].
    pub struct Restores {
        begun: Vec<BegunRestore>,
        /// With `All`, the volumes that are not restored. Otherwise a refusal is the error of the
        /// request.
        refused: Vec<Error>,
        /// What else the user should know.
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
        /// Null if an earlier request has begun it.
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
        /// In the header of a file: what else the user should know.
        notes: Vec<String>,
    }

    /// The body of [`REHEARSE`].
    pub struct NewRehearsal {
        /// 25 random digits of base 36, beginning with a digit. A repeated request with one id
        /// makes one rehearsal.
        #[serde(rename = "ID")]
        id: String,
    }

    /// A proof that a backup comes back.
    pub struct PassedRehearsal {
        #[serde(rename = "ID")]
        id: String,
        at: String,
        /// The start of the id of restic's snapshot.
        snapshot: String,
        /// When that backup was made. Null if the cluster no longer remembers it.
        backup_at: Option<String>,
        #[serde(rename = "NodeID")]
        node_id: String,
        node: String,
        /// The time for the restore and the command together.
        took_ms: u64,
    }

    /// A rehearsal that has failed, or that no node could do.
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
    /// The name of the secret with its credentials. The default is the one that the cluster knows
    /// for it, or `backup`.
    pub secret: Option<String>,
    /// Later backups are left out.
    pub at: Option<String>,
    /// The id of restic's snapshot, or its start.
    pub snapshot: Option<String>,
    /// What to take if the repository has newer backups than the cluster knows.
    pub prefer: Option<Preference>,
    /// The node that reads the repository. Without it, the nodes that back up to it are tried, and
    /// then managers.
    pub node: Option<String>,
}
