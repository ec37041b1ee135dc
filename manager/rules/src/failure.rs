//! Why a request has failed, and whether it may have had an effect.

use super::allocator::AllocationError;
use shoal_model::Node;
use shoal_model::cluster::level;
use shoal_model::monitoring::sentence::Sentence;
use shoal_model::primitives::error::chain;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::store::command::Rejection;
use shoal_store::State;
use shoal_store::consensus::ProposeError;
use std::error::Error;

/// A failed attempt, with its known effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    pub error: RpcError,
    pub effect: Effect,
    /// The message with its names marked, from which the redacted text for non-admin callers is
    /// built.
    pub sentence: Option<Sentence>,
}

/// The known effect of a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Nothing happened, and the same attempt would fail again.
    None,
    /// Nothing happened. The leader is changing, and another attempt may succeed.
    NoneYet,
    /// The request may or may not have taken effect.
    Unknown,
}

impl Failure {
    /// A failure that has had no effect.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        RpcError::new(code, message).into()
    }

    /// The request conflicts with another object, which the caller may not be allowed to see.
    pub fn blocked(sentence: Sentence) -> Self {
        let plain = Self::precondition(&sentence);
        Self { sentence: Some(sentence), ..plain }
    }

    /// The request itself is wrong.
    pub fn invalid(message: impl ToString) -> Self {
        Self::new(ErrorCode::InvalidArgument, message.to_string())
    }

    /// The state of the cluster does not allow the request.
    pub fn precondition(message: impl ToString) -> Self {
        Self::new(ErrorCode::FailedPrecondition, message.to_string())
    }

    /// The request names an object that does not exist.
    pub fn not_found(kind: &str, id: impl std::fmt::Display) -> Self {
        Self::new(ErrorCode::NotFound, format!("{kind} `{id}` does not exist"))
    }

    /// The object is newer than the one that the caller read.
    pub(crate) fn out_of_date(kind: &str, name: &str) -> Self {
        Self::new(
            ErrorCode::Conflict,
            format!(
                "update out of sequence: {kind} `{name}` has changed since it was read; read it again and retry"
            ),
        )
    }
}

impl From<RpcError> for Failure {
    fn from(error: RpcError) -> Self {
        Self { error, effect: Effect::None, sentence: None }
    }
}

impl From<AllocationError> for Failure {
    fn from(err: AllocationError) -> Self {
        rpc_error(err.code(), &err).into()
    }
}

impl From<ProposeError> for Failure {
    fn from(err: ProposeError) -> Self {
        let effect = match &err {
            // When one manager stops, the others continue, so the request can be retried.
            ProposeError::NotLeader { .. }
            | ProposeError::Shutdown { .. }
            | ProposeError::NoQuorum { is_lasting: false, .. } => Effect::NoneYet,
            ProposeError::Unknown { .. } => Effect::Unknown,
            ProposeError::Rejected(_)
            | ProposeError::NoQuorum { .. }
            | ProposeError::TooLarge { .. }
            | ProposeError::TooManyActions { .. }
            | ProposeError::FeatureLevel { .. }
            | ProposeError::Membership { .. } => Effect::None,
        };
        Self { error: rpc_error(propose_code(&err), &err), effect, sentence: None }
    }
}

const fn propose_code(err: &ProposeError) -> ErrorCode {
    match err {
        ProposeError::Rejected(rejection) => rejection_code(rejection),
        ProposeError::NotLeader { .. } => ErrorCode::NotLeader,
        ProposeError::NoQuorum { .. } | ProposeError::Shutdown { .. } => ErrorCode::Unavailable,
        ProposeError::Unknown { .. } => ErrorCode::OutcomeUnknown,
        ProposeError::TooLarge { .. } | ProposeError::TooManyActions { .. } => {
            ErrorCode::ResourceExhausted
        }
        ProposeError::FeatureLevel { .. } | ProposeError::Membership { .. } => {
            ErrorCode::FailedPrecondition
        }
    }
}

const fn rejection_code(rejection: &Rejection) -> ErrorCode {
    match rejection {
        Rejection::Stale { .. } | Rejection::DoesNotFit { .. } => ErrorCode::Conflict,
        Rejection::NotFound(_) => ErrorCode::NotFound,
        Rejection::Exists(_) | Rejection::NameTaken { .. } => ErrorCode::AlreadyExists,
        Rejection::TokenUsedUp => ErrorCode::PermissionDenied,
        Rejection::Invalid { .. } => ErrorCode::FailedPrecondition,
    }
}

/// Builds an RPC error that includes the whole chain of causes.
pub fn rpc_error(code: ErrorCode, err: &dyn Error) -> RpcError {
    RpcError::new(code, chain(err))
}

/// Returns an error saying that `what` needs a higher feature level, and which nodes prevent that.
pub fn level_refusal(state: &State, what: &str, level: u32) -> RpcError {
    let agreed = state.feature_level();
    let nodes: Vec<&Node> = state.nodes().map(|node| &**node).collect();
    let step = level::next_step(&nodes, level).unwrap_or_else(|| "try again".to_owned());
    let message =
        format!("{what} needs feature level {level}, but the cluster is at {agreed}: {step}");
    RpcError::new(ErrorCode::FailedPrecondition, message)
}

/// Returns the failure for a request that arrives before the cluster's first log entry.
pub fn no_cluster() -> Failure {
    Failure::new(
        ErrorCode::Unavailable,
        "the cluster has no settings yet: its first manager is still starting",
    )
}
