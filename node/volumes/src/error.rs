//! Errors of volume jobs.

use shoal_engine::EngineError;
use shoal_transport::{StreamError, TransportError};
use std::io;
use std::path::PathBuf;

/// The result of work on a volume.
pub type Result<T, E = VolumeError> = std::result::Result<T, E>;

/// An error of work on a volume.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error("failed to {action} `{path}`")]
    Disk {
        action: &'static str,
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    #[error(transparent)]
    Connect(#[from] TransportError),
    #[error("the stream to the other node was interrupted")]
    Stream(#[from] StreamError),
    /// A possibly temporary failure, with a message for the user.
    #[error("{0}")]
    Unavailable(String),
    /// A failure that only the user can fix, with a message for the user.
    #[error("{0}")]
    Failed(String),
}

impl VolumeError {
    /// Whether this error aborts an operation. Otherwise the failed step is retried.
    pub fn is_lasting(&self) -> bool {
        match self {
            Self::Engine(EngineError::ShuttingDown | EngineError::WorkLost { .. })
            | Self::Connect(_)
            | Self::Stream(_)
            | Self::Unavailable(_) => false,
            Self::Engine(_) | Self::Disk { .. } | Self::Failed(_) => true,
        }
    }

    /// Returns the error for a volume whose data is missing on its primary node.
    pub(crate) fn missing(volume: &str) -> Self {
        Self::Failed(format!(
            "the data of volume `{volume}` is missing on its node; restore it with `shoal volume \
             restore {volume}`, or start with an empty volume with `shoal volume reset {volume}`"
        ))
    }

    /// Returns the error for work whose async task or thread has ended because the daemon is
    /// stopping.
    pub(crate) fn stopping() -> Self {
        Self::Unavailable("the daemon is stopping".to_owned())
    }

    /// Adapter for `map_err` on file operations.
    pub fn disk(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |err| Self::Disk { action, path, err }
    }
}

impl From<tokio::task::JoinError> for VolumeError {
    fn from(_: tokio::task::JoinError) -> Self {
        Self::stopping()
    }
}
