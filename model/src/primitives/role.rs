//! The role of a node, which both nodes and join tokens have.

use serde::{Deserialize, Serialize};

/// A node's role in the cluster. A manager also runs tasks unless it is drained.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub enum NodeRole {
    #[default]
    Worker,
    /// Takes part in Raft.
    Manager,
}

impl NodeRole {
    /// The role's name in Docker's API and in constraints.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Worker => "worker",
            Self::Manager => "manager",
        }
    }
}

impl std::fmt::Display for NodeRole {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.as_str())
    }
}
