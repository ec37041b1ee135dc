//! The errors of requests to a shim.

use crate::proto::{RefusalKind, Response};
use crate::{Bundle, BundleError, Failure};
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// Why a request to a shim failed.
#[derive(Debug, thiserror::Error)]
pub enum ShimError {
    /// The shim's program can't be started.
    #[error("failed to start the shim `{exe}`")]
    Spawn {
        exe: PathBuf,
        #[source]
        source: io::Error,
    },
    /// A shim already runs this bundle.
    #[error("bundle `{bundle}` already has a running shim")]
    AlreadyRunning { bundle: PathBuf },
    /// The container, or an exec'ed process, could not be created. Everything that was set up for
    /// it has been removed.
    #[error(transparent)]
    Setup(#[from] Failure),
    /// The bundle can't be read or written.
    #[error(transparent)]
    Bundle(#[from] BundleError),
    /// The shim is gone, and left no exit record.
    #[error("the shim of bundle `{bundle}` is gone")]
    Lost { bundle: PathBuf },
    /// The shim is alive, but this version can't control it. The container is left running. SIGKILL
    /// and forced deletion still work.
    #[error(
        "the container is running, but can't be controlled by this version: {reason}; use the \
         version of Shoal that started it, or stop it with `shoal kill` or `shoal rm -f`"
    )]
    Uncontrollable { reason: String },
    /// The shim did not answer in time.
    #[error("the shim of bundle `{bundle}` did not {what} within {after:?}")]
    TimedOut {
        bundle: PathBuf,
        /// The requested operation.
        what: &'static str,
        after: Duration,
    },
    /// Reading or writing the connection failed.
    #[error("failed to {what} the shim of bundle `{bundle}`")]
    Io {
        bundle: PathBuf,
        /// The attempted operation.
        what: &'static str,
        #[source]
        source: io::Error,
    },
    /// The shim sent an unexpected message.
    #[error("the shim of bundle `{bundle}` sent an unexpected response")]
    Protocol { bundle: PathBuf },
    /// The container is in the wrong phase for this (not running, already paused…).
    #[error("{message}")]
    WrongState { message: String },
    /// The request is invalid.
    #[error("{message}")]
    Invalid { message: String },
    /// This host lacks a feature that the request needs.
    #[error("{message}")]
    Unsupported { message: String },
    /// The kernel refused the operation.
    #[error("{message}")]
    Kernel { message: String },
    /// A value can't be encoded as JSON.
    #[error("failed to encode {what}")]
    Encode {
        what: &'static str,
        #[source]
        source: serde_json::Error,
    },
}

/// Why a container did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The program was not executed; the container is gone.
    #[error(transparent)]
    Failed(#[from] Failure),
    /// The shim could not be reached.
    #[error(transparent)]
    Shim(ShimError),
}

impl StartError {
    /// The code that `docker run` ends with: 127 not found, 126 not executable, 128 otherwise.
    pub fn exit_code(&self) -> i32 {
        match self {
            Self::Failed(failure) => failure.exit_code(),
            Self::Shim(_) => crate::failure::EXIT_NOT_CREATED,
        }
    }
}

impl From<ShimError> for StartError {
    fn from(error: ShimError) -> Self {
        match error {
            ShimError::Setup(failure) => Self::Failed(failure),
            other => Self::Shim(other),
        }
    }
}

/// The error for an unexpected reply.
pub(super) fn unexpected(bundle: &Bundle, response: Response) -> ShimError {
    match response {
        Response::Failed(failure) => ShimError::Setup(failure),
        Response::Refused(refusal) => {
            let message = refusal.message;
            match refusal.kind {
                RefusalKind::WrongState => ShimError::WrongState { message },
                RefusalKind::Invalid => ShimError::Invalid { message },
                RefusalKind::Unsupported => ShimError::Unsupported { message },
                RefusalKind::Kernel => ShimError::Kernel { message },
            }
        }
        Response::Done
        | Response::Status(_)
        | Response::Exited(_)
        | Response::ExecStarted { .. }
        | Response::ExecExited { .. }
        | Response::Attached
        | Response::Stats(_) => bundle.protocol(),
    }
}

impl Bundle {
    pub(super) fn io(&self, what: &'static str, source: io::Error) -> ShimError {
        ShimError::Io { bundle: self.dir().to_owned(), what, source }
    }

    /// Converts a connection error. Failing to connect or losing the connection suggests that the
    /// shim is gone, which `diagnose` then verifies.
    pub(super) fn gone_or(&self, what: &'static str, source: io::Error) -> ShimError {
        match source.kind() {
            io::ErrorKind::NotFound
            | io::ErrorKind::ConnectionRefused
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::UnexpectedEof
            | io::ErrorKind::BrokenPipe => self.lost(),
            // Connecting fails with `WouldBlock` when the shim is frozen and its socket's listen
            // backlog is full.
            io::ErrorKind::WouldBlock => self.lost(),
            io::ErrorKind::InvalidData => self.protocol(),
            _ => self.io(what, source),
        }
    }

    pub(super) fn lost(&self) -> ShimError {
        ShimError::Lost { bundle: self.dir().to_owned() }
    }

    pub(super) fn protocol(&self) -> ShimError {
        ShimError::Protocol { bundle: self.dir().to_owned() }
    }
}
