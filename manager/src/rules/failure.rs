//! Why a request has failed, and whether it may have had an effect.

use super::allocator::AllocationError;
use crate::store::State;
use shoal_model::error::chain;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::{Node, level};
use std::error::Error;

/// A failed attempt, with its known effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) error: RpcError,
    pub(crate) effect: Effect,
}

/// The known effect of a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Nothing happened, and the same attempt would fail again.
    None,
    /// Nothing happened; the leader changes, and another attempt may succeed.
    NoneYet,
    /// The request may or may not have taken effect.
    Unknown,
}

impl Failure {
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        RpcError::new(code, message).into()
    }

    pub(crate) fn invalid(message: impl ToString) -> Self {
        Self::new(ErrorCode::InvalidArgument, message.to_string())
    }

    pub(crate) fn precondition(message: impl ToString) -> Self {
        Self::new(ErrorCode::FailedPrecondition, message.to_string())
    }

    pub(crate) fn not_found(kind: &str, id: impl std::fmt::Display) -> Self {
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
        Self { error, effect: Effect::None }
    }
}

impl From<AllocationError> for Failure {
    fn from(err: AllocationError) -> Self {
        rpc_error(err.code(), &err).into()
    }
}

/// An answer that holds the whole chain of causes.
pub(crate) fn rpc_error(code: ErrorCode, err: &dyn Error) -> RpcError {
    RpcError::new(code, chain(err))
}

/// Says that `what` needs a higher feature level, and which nodes are in the way.
pub(crate) fn level_refusal(state: &State, what: &str, level: u32) -> RpcError {
    let agreed = state.feature_level();
    let nodes: Vec<&Node> = state.nodes().map(|node| &**node).collect();
    let step = level::next_step(&nodes, level).unwrap_or_else(|| "try again".to_owned());
    let message =
        format!("{what} needs feature level {level}, but the cluster is at {agreed}: {step}");
    RpcError::new(ErrorCode::FailedPrecondition, message)
}

pub(crate) fn no_cluster() -> Failure {
    Failure::new(
        ErrorCode::Unavailable,
        "the cluster has no settings yet: its first manager is still starting",
    )
}
