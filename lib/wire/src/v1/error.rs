//! Errors, with a code that programs can rely on.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Carries the [`ErrorCode`] of every failed request, also on Docker's routes, whose bodies stay as
/// Docker has them.
pub const ERROR_CODE_HEADER: &str = "shoal-error-code";

/// Docker's message for a route that does not exist. It must never change, because it is the only
/// way for a client to tell that an older daemon lacks the route, rather than the object.
pub const NO_SUCH_ROUTE: &str = "page not found";

/// The body of an error response. Its field names are lower case, so that clients that parse
/// Docker's errors find `message`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Error {
    pub code: ErrorCode,
    /// A text for people, whose wording may change in any version.
    pub message: String,
}

/// Why a request has failed. Later versions may add codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ErrorCode {
    /// The request is wrong, and would fail again.
    InvalidArgument,
    /// The object or the route does not exist.
    NotFound,
    /// This node does not have the image. A pull may help.
    NoSuchImage,
    /// The name is already in use.
    AlreadyExists,
    /// The object has changed since it was read. Read it again, and repeat the change.
    OutOfDate,
    /// The state of the object, or another object, forbids the request.
    Conflict,
    /// The state of the cluster forbids the request, for example because it would lose its quorum.
    FailedPrecondition,
    /// The caller may not do this.
    PermissionDenied,
    /// A registry has refused the credentials.
    Unauthenticated,
    /// The request exceeds a limit.
    ResourceExhausted,
    /// The container's program does not exist.
    CommandNotFound,
    /// The container's program can't be executed.
    CommandNotExecutable,
    /// Only a manager can handle the request, and this node is not running a manager.
    NotAManager,
    /// The daemon, the leader or another node can't answer now. Try again later.
    Unavailable,
    /// The change may or may not have taken effect. Check the current state before you retry.
    OutcomeUnknown,
    /// Docker has this feature, and Shoal does not.
    NotImplemented,
    /// An internal error of the daemon or its machine.
    Internal,
    /// It is ambiguous which backup is meant. The message lists the candidates: repeat the request
    /// with a choice.
    ChoiceNeeded,
    /// The change would stop tasks that have data, lose data, or expose something to the internet.
    /// The message names the risk, and the request field that accepts it.
    ForceNeeded,
    /// A code of a later version, or an answer without a code.
    #[serde(other)]
    Unknown,
}

impl ErrorCode {
    /// The code for a word from [`ERROR_CODE_HEADER`].
    pub fn from_word(word: &str) -> Self {
        serde_json::from_value(word.into()).unwrap_or(Self::Unknown)
    }

    /// The general code for an HTTP status, for errors that have no more specific one.
    pub const fn of_status(status: u16) -> Self {
        match status {
            400 => Self::InvalidArgument,
            401 => Self::Unauthenticated,
            403 => Self::PermissionDenied,
            404 => Self::NotFound,
            409 => Self::Conflict,
            413 => Self::ResourceExhausted,
            501 => Self::NotImplemented,
            503 => Self::Unavailable,
            _ => Self::Internal,
        }
    }
}
