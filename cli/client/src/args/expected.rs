//! The error of the parsers of flags.

/// A flag's value does not have this form.
#[derive(Debug, thiserror::Error)]
#[error("expected {0}")]
pub(super) struct Expected(pub(super) &'static str);
