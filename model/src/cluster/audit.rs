//! The settings of the audit log. The records themselves are in files on each manager, and never in
//! the store. See `docs/reference/audit.md`.

use crate::primitives::id::ReceiverId;
use crate::primitives::redacted::Redacted;
use crate::{NodeId, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The audit log settings in the cluster object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditSettings {
    /// Whether to record, as set by an admin. If unset, managers record while the cluster has a
    /// user, an open access port or a receiver.
    pub recording: Option<bool>,
    pub receivers: Vec<AuditReceiver>,
    /// The nodes that store audit records, each with its current problem, if any. A demoted manager
    /// stays in this map until it leaves the cluster.
    pub keepers: BTreeMap<NodeId, Option<AuditTrouble>>,
}

/// A server to which every manager sends its records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditReceiver {
    pub id: ReceiverId,
    pub name: String,
    pub destination: Destination,
}

/// Where records go, and in which protocol.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Destination {
    /// HTTP requests that are signed with `key`, in the same way as alert requests.
    Http { url: Redacted<String>, key: Redacted<Vec<u8>> },
    /// An address in the form of the log driver's option `syslog-address`.
    Syslog { address: String },
}

/// The problems that prevent a manager from recording or sending audit records. This type contains
/// no error text, so it is safe to show to all users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditTrouble {
    pub since: Timestamp,
    /// The manager can't write audit records to its disk.
    pub is_disk_failing: bool,
    /// The receivers to which this manager can't deliver audit records.
    pub receivers: Vec<ReceiverId>,
}

/// An admin's change of the [`AuditSettings`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuditChange {
    Record(bool),
    /// The caller chooses the receiver's id, so that a repeated request adds only one.
    AddReceiver(AuditReceiver),
    /// Removes the receiver with this name.
    RemoveReceiver(String),
}

/// The kind of object that a request is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Noun {
    Service,
    Task,
    Node,
    Network,
    Volume,
    Secret,
    Config,
    Stack,
    Container,
    Exec,
    Other,
}

/// An object as identified in an audit record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Named {
    pub name: String,
    pub stack: Option<String>,
}
