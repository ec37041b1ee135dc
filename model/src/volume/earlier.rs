//! Lookup of existing backups that have the same names as a deployment's new volumes.
//!
//! As with a restore, the leader never reads a repository itself. It replies with the backup lists
//! that it needs. The caller fetches those lists from nodes, and then resubmits the version.

use super::feed::{BackupQuery, ListedBackup};
use crate::NodeId;
use crate::rpc::RpcError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The results of [`Lookup`]s, keyed by volume name. See [`BackupQuery::opens_within`] for the
/// meaning of the error codes.
pub type EarlierLists = BTreeMap<String, Result<Vec<ListedBackup>, RpcError>>;

/// Why the leader has not accepted a stack version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Halt {
    Needs(Vec<Lookup>),
    /// The user must make a choice first. Each message concerns one volume.
    Choice(Vec<String>),
}

/// A request for a backup list that the leader needs. It contains credentials, so it is sent only
/// to a manager's daemon.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lookup {
    /// The node on which the volume would be created.
    pub node_id: NodeId,
    pub query: BackupQuery,
}
