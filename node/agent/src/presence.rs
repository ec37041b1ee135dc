//! Tracks whether this node is connected to the managers, and defines how it announces that it will
//! be away.

use shoal_model::messages::session::NodeMessage;
use shoal_transport::Expect;
use shoal_transport::feed::{Leader, Leaders};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::watch;

/// The state of this node's session with the managers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionState {
    /// There is no session, and the agent is looking for the leader.
    Searching,
    /// A session with the manager at `addr` is open.
    Open { addr: SocketAddr, manager: Expect },
    /// The managers report that this node was removed from the cluster.
    Removed,
}

/// Returns a stream that yields each leader, that is, each manager with which a session is opened.
/// The stream ends when the session loop does.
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
    /// Announces that this node's tasks are about to stop. The response arrives once no node sends
    /// them new connections.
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
