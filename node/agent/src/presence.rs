//! Whether this node is in touch with the managers, and how it announces an absence.

use shoal_model::session::NodeMessage;
use shoal_transport::Expect;
use std::net::SocketAddr;
use std::time::Duration;

/// Whether managers are reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionState {
    /// There is no session, and the agent is looking for the leader.
    Searching,
    /// A session with the manager at `addr` is open.
    Open { addr: SocketAddr, manager: Expect },
    /// The managers report that this node was removed from the cluster.
    Removed,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Announcement {
    Hold(Duration),
    Goodbye,
    /// This node's tasks are about to stop. The answer comes when no node sends them new connections.
    AwaitDrained,
}

impl Announcement {
    pub(crate) fn message(self) -> NodeMessage {
        match self {
            Self::Hold(duration) => NodeMessage::Hold {
                duration_ms: u64::try_from(duration.as_millis()).unwrap_or(u64::MAX),
            },
            Self::Goodbye => NodeMessage::Goodbye,
            Self::AwaitDrained => NodeMessage::AwaitDrained,
        }
    }
}
