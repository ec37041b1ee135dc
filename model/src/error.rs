//! Errors as text, and untrusted text made safe to show.

use serde::{Deserialize, Serialize};
use std::error::Error;

/// An error that has crossed the network or was stored. Only its message is left, and its bytes are those of a string.
///
/// A function that fails on this node has an error type of its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(transparent)]
#[error("{message}")]
pub struct ReportedError {
    /// If another node has sent it, it must be bounded before it is stored or shown.
    pub message: String,
}

impl ReportedError {
    /// An error with this message.
    pub fn new(message: impl Into<String>) -> Self {
        Self { message: message.into() }
    }

    /// The report of `err` with all its causes.
    pub fn of(err: &dyn Error) -> Self {
        Self::new(chain(err))
    }
}

/// An error with all its causes on one line.
pub fn chain(err: &dyn Error) -> String {
    let mut text = err.to_string();
    let mut source = err.source();
    while let Some(cause) = source {
        let said = cause.to_string();
        // Some wrappers repeat their source.
        if !text.ends_with(&said) {
            text.push_str(": ");
            text.push_str(&said);
        }
        source = cause.source();
    }
    text
}

/// Returns the beginning of an untrusted text, on one line and without control characters.
pub fn printable(text: &str, chars_max: usize) -> String {
    let harmless = |letter: char| if letter.is_control() { ' ' } else { letter };
    text.trim().chars().take(chars_max).map(harmless).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("failed to start")]
    struct Outer(#[source] std::io::Error);

    #[test]
    fn causes_follow_in_order() {
        let err = Outer(std::io::Error::other("no room"));
        assert_eq!(chain(&err), "failed to start: no room");
    }

    #[test]
    fn a_repeated_cause_is_shown_once() {
        assert_eq!(chain(&Outer(std::io::Error::other("failed to start"))), "failed to start");
    }
}
