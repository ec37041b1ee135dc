//! Why a session ends or fails to open.

use shoal_transport::{StreamError, TransportError};

/// Why a session ended or did not begin.
#[derive(Debug, thiserror::Error)]
pub(super) enum SessionError {
    #[error(transparent)]
    Transport(#[from] TransportError),
    #[error("the session stream failed")]
    Stream(#[from] StreamError),
    #[error("the manager did not accept the session in time")]
    NoWelcome,
    #[error("the manager does not respond to heartbeats")]
    Unanswered,
    #[error("the manager ended the session: {0}")]
    Closed(String),
    #[error("the manager ended the stream")]
    Ended,
    #[error("this node was removed from the cluster")]
    Removed,
    #[error("another machine has this node's identity")]
    Cloned,
}
