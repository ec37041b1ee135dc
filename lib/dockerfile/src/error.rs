//! Errors in a Dockerfile. All are the author's mistakes, so callers only pass on the message.

/// An error in one instruction.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InstructionError(pub String);

/// A syntax error and its location.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("dockerfile parse error on line {line}: {reason}")]
pub struct SyntaxError {
    /// The line number, counted from one.
    pub line: usize,
    pub reason: InstructionError,
}

pub(crate) type Result<T, E = InstructionError> = std::result::Result<T, E>;

pub(crate) fn refuse<T>(reason: impl Into<String>) -> Result<T> {
    Err(InstructionError(reason.into()))
}

impl From<shoal_tree::budget::BudgetError> for InstructionError {
    fn from(err: shoal_tree::budget::BudgetError) -> Self {
        Self(err.to_string())
    }
}
