//! The backups that a deployment finds under the names of its new volumes.
//!
//! As for a restore, the leader reads no repository. It names the lists that it needs, and the
//! caller has nodes read them and sends the version again.

use super::feed::{BackupQuery, ListedBackup};
use crate::NodeId;
use crate::rpc::RpcError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The answers to [`Lookup`]s, by the name of the volume. [`BackupQuery::opens_within`] says what
/// the codes of the errors mean.
pub type EarlierLists = BTreeMap<String, Result<Vec<ListedBackup>, RpcError>>;

/// Why the leader has not taken a version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Halt {
    Needs(Vec<Lookup>),
    /// The user has to choose. Each line is about a volume.
    Choice(Vec<String>),
}

/// A list that the leader needs. It has credentials, and so is only for a manager's daemon.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lookup {
    /// The node that the volume would be on.
    pub node_id: NodeId,
    pub query: BackupQuery,
}
