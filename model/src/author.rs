//! Who has asked for a change.

use crate::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The user behind a Raft entry. It is shown as `USER@NODE`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    /// The user of the API's socket, or the common name of the client's certificate, as the node reports it. At most
    /// [`Self::USER_CHARS_MAX`] printable characters.
    pub user: String,
    /// The manager whose API took the request, as the leader has authenticated it.
    pub node_id: NodeId,
    /// The name that the node had at the time.
    pub node_name: String,
}

impl Author {
    /// The longest common name that X.509 allows.
    pub const USER_CHARS_MAX: usize = 64;
}

impl fmt::Display for Author {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.user, self.node_name)
    }
}
