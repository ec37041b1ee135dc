//! How a manager finds nodes that look for the managers at addresses which those no longer have.
//! See docs/guides/addresses.md.

use crate::NodeId;
use crate::messages::session::ManagerPeer;
use serde::{Deserialize, Serialize};

/// The command by which the operator names the nodes' new addresses, on a manager.
pub const REGROUP_COMMAND: &str = "shoal join --token none ADDRESS...";

/// The request of [`crate::rpc::Method::Relocate`]. A node takes it only from a manager that it
/// knows, and acts on it only while it has no leader. It never learns of a new manager this way.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relocation {
    /// Changes nothing.
    Ask,
    /// The store has the managers at these addresses.
    Follow(Vec<ManagerPeer>),
    /// The operator has named these addresses. Each manager takes its own, and calls the others at
    /// theirs until the store has them.
    Regroup(Vec<ManagerPeer>),
}

/// The answer to a [`Relocation`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Whereabouts {
    pub node_id: NodeId,
    pub has_leader: bool,
}
