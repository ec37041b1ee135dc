//! An entry of a repository's list of backups.

use super::catalog::{Caveat, Seen, ShortId};
use crate::codec::Added;
use crate::{OperationId, Timestamp, VolumeId};
use serde::{Deserialize, Serialize};

/// A backup of a volume, as its repository describes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedBackup {
    /// The id of restic's snapshot.
    pub snapshot: String,
    pub at: Timestamp,
    pub volume: String,
    pub volume_id: Option<VolumeId>,
    /// The host name of the node that made it.
    pub host: String,
    /// The id of the leader's request for this backup.
    #[serde(default, with = "Added::<9, 41>")]
    pub backup_id: Option<OperationId>,
    /// The names of the other volumes in the volume's consistency group at the time of the backup.
    #[serde(default, with = "Added::<9, 42>")]
    pub with: Vec<String>,
    /// All snapshots that have this same id were captured at the same instant.
    #[serde(default, with = "Added::<9, 43>")]
    pub instant: Option<OperationId>,
    #[serde(default, with = "Added::<10, 313>")]
    pub caveat: Option<Caveat>,
}

impl ListedBackup {
    /// Returns the metadata that a backup catalog needs to classify this backup.
    pub fn seen(&self) -> Option<Seen> {
        let Self { at, backup_id, caveat, .. } = *self;
        Some(Seen { snapshot: ShortId::of(&self.snapshot)?, at, backup_id, caveat })
    }
}
