//! Labels, versions and the metadata of stored objects.

use crate::primitives::time::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Labels of an object: key to value, in key order.
pub type Labels = BTreeMap<String, String>;

/// The version of an object: the Raft log index of the entry that last changed it. Zero means "not
/// stored yet".
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Version(pub u64);

impl std::fmt::Display for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// Metadata of every stored object: its version and when it was made and last changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Meta {
    /// Set by `apply`. A write that specifies a different version is rejected as stale.
    pub version: Version,
    /// Proposer's wall clock when the object was made.
    pub created_at: Timestamp,
    /// Proposer's wall clock at the last change.
    pub updated_at: Timestamp,
}
