//! The error type of the flag value parsers.

/// The error for a malformed flag value. It contains a description of the expected form.
#[derive(Debug, thiserror::Error)]
#[error("expected {0}")]
pub(super) struct Expected(pub(super) &'static str);
