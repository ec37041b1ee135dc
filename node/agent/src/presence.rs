//! Whether this node is in touch with the managers, and how it announces an absence.

use shoal_model::messages::session::NodeMessage;
use shoal_transport::Expect;
use shoal_transport::feed::{Leader, Leaders};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::watch;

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

/// A stream of the current leader, which is the manager that a session is open with. The stream
/// ends with the session's loop.
pub(crate) fn leaders(mut session: watch::Receiver<SessionState>) -> Leaders {
    session.mark_changed();
    Box::pin(futures_util::stream::unfold(session, |mut session| async {
        session.changed().await.ok()?;
        let leader = match *session.borrow_and_update() {
            SessionState::Open { addr, manager } => Some(Leader { addr, expect: manager }),
            SessionState::Searching | SessionState::Removed => None,
        };
        Some((leader, session))
    }))
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Announcement {
    Hold(Duration),
    Goodbye,
    /// This node's tasks are about to stop. The answer comes when no node sends them new
    /// connections.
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
