//! How a manager reaches nodes that still try the managers' old addresses. See
//! docs/guides/addresses.md.

use crate::NodeId;
use crate::messages::session::ManagerPeer;
use serde::{Deserialize, Serialize};

/// The command that the operator runs on a manager to give the nodes' new addresses.
pub const REGROUP_COMMAND: &str = "shoal join --token none ADDRESS...";

/// The request of [`crate::rpc::Method::Relocate`]. A node accepts it only from a manager that it
/// already knows, and acts on it only while it has no leader. A node never learns of a new manager
/// this way.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relocation {
    /// Only queries the node's status, and changes nothing.
    Ask,
    /// Tells the node the managers' addresses as recorded in the store.
    Follow(Vec<ManagerPeer>),
    /// The managers' new addresses, as given by the operator. Each manager adopts its own new
    /// address, and contacts the other managers at their given addresses until the store has
    /// recorded them.
    Regroup(Vec<ManagerPeer>),
}

/// The answer to a [`Relocation`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Whereabouts {
    pub node_id: NodeId,
    pub has_leader: bool,
}
