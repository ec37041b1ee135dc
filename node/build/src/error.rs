//! Why a build failed.

use shoal_buildkit::grpc::{Status, code};
use shoal_dockerfile::{InstructionError, SyntaxError};
use shoal_engine::{EngineError, ErrorKind};
use shoal_tree::budget::BudgetError;
use std::io;

/// Why a build failed.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    #[error(transparent)]
    Syntax(#[from] SyntaxError),
    /// The Dockerfile, the context and the options are inconsistent with each other.
    #[error(transparent)]
    Invalid(#[from] InstructionError),
    /// Any other error, together with its location in the Dockerfile.
    #[error("{file}:{line}: {instruction}")]
    At {
        file: String,
        line: usize,
        instruction: String,
        #[source]
        err: Box<BuildError>,
    },
    /// `output` contains the last part of the command's output, with a line break before each line.
    #[error("The command '{command}' returned a non-zero code: {code}{output}")]
    Command { command: String, code: i32, output: String },
    #[error("failed to {action}")]
    Io {
        action: String,
        #[source]
        err: io::Error,
    },
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error("the build was cancelled")]
    Cancelled,
    /// Another build has replaced the kept context that a delta refers to, or it was pruned.
    #[error("the cached build context has changed or was pruned: send the whole context")]
    StaleContext,
    /// The build is confined to a stack, and requests something that such a build may not do.
    #[error("permission denied: {0}")]
    Forbidden(String),
}

pub(crate) type Result<T, E = BuildError> = std::result::Result<T, E>;

impl BuildError {
    /// The class of this error.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Syntax(_) | Self::Invalid(_) | Self::Command { .. } => ErrorKind::InvalidArgument,
            Self::Io { err, .. } if err.kind() == io::ErrorKind::InvalidData => {
                ErrorKind::InvalidArgument
            }
            Self::Io { .. } => ErrorKind::Internal,
            Self::At { err, .. } => err.kind(),
            Self::Engine(err) => err.kind(),
            Self::Cancelled => ErrorKind::Unavailable,
            Self::Forbidden(_) => ErrorKind::Forbidden,
            Self::StaleContext => ErrorKind::Conflict,
        }
    }

    /// The exit code, if a RUN failed.
    pub fn exit_code(&self) -> Option<i32> {
        match self {
            Self::At { err, .. } => err.exit_code(),
            Self::Command { code, .. } => Some(*code),
            _ => None,
        }
    }
}

impl From<BuildError> for Status {
    fn from(err: BuildError) -> Self {
        let code = match err.kind() {
            ErrorKind::InvalidArgument => code::INVALID_ARGUMENT,
            ErrorKind::NotFound => code::NOT_FOUND,
            ErrorKind::NotImplemented => code::UNIMPLEMENTED,
            _ => code::UNKNOWN,
        };
        Self::new(code, shoal_model::primitives::error::chain(&err))
    }
}

impl From<BudgetError> for BuildError {
    fn from(err: BudgetError) -> Self {
        match err {
            BudgetError::Cancelled => Self::Cancelled,
            BudgetError::Steps | BudgetError::Bytes => Self::Invalid(err.into()),
        }
    }
}

pub(crate) fn invalid(reason: impl ToString) -> BuildError {
    InstructionError(reason.to_string()).into()
}

/// Returns a function for `map_err` that wraps an I/O error with the `action` that failed.
pub(crate) fn failed(action: &str) -> impl Fn(io::Error) -> BuildError {
    move |err| BuildError::Io { action: action.to_owned(), err }
}

/// Runs file system work on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(
    action: &str,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T> {
    let work: Box<dyn FnOnce() -> io::Result<T> + Send> = Box::new(work);
    shoal_spawn::blocking(work).await.map_err(failed(action))
}
