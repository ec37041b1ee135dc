//! The author of a change: the user who requested it.

use crate::codec::Added;
use crate::{IdentityId, NodeId};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The user who caused a Raft entry. A logged-in user is shown by login name, and any other as
/// `USER@NODE`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    /// The name of the login, the user of the API's socket, or the common name of the client's
    /// certificate, as the node reports it. At most [`Self::USER_CHARS_MAX`] printable characters.
    pub user: String,
    /// The manager whose API received the request, as authenticated by the leader.
    pub node_id: NodeId,
    /// The name that the node had at the time. Empty for a login, whose name means the same on
    /// every node.
    pub node_name: String,
    /// The user's identity, if the user is not an admin. Whatever the leader later does on this
    /// user's behalf is limited by the user's permissions at that later time.
    #[serde(default, with = "Added::<9, 800>")]
    pub deployer: Option<IdentityId>,
}

impl Author {
    /// The maximum number of characters of `user`. It is the length of the longest common name that
    /// X.509 allows.
    pub const USER_CHARS_MAX: usize = 64;
}

impl fmt::Display for Author {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.node_name.is_empty() {
            return f.write_str(&self.user);
        }
        write!(f, "{}@{}", self.user, self.node_name)
    }
}
