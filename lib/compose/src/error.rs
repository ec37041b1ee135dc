//! The errors that make Compose files unusable.

use std::io;
use std::path::Path;

/// The errors that make Compose files unusable.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// One problem per line. A line begins with `FILE:LINE` if the problem has a location.
    #[error("{0}")]
    Invalid(String),
    /// A value is invalid, and its error is already in the report. Public functions return that
    /// report instead.
    #[error("the files have errors")]
    Reported,
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

impl Error {
    pub(crate) fn file(verb: &str, path: &Path, err: &io::Error) -> Self {
        Self::Invalid(format!("failed to {verb} `{}`: {err}", path.display()))
    }

    /// The text to add to a report.
    pub(crate) fn into_text(self) -> Option<String> {
        match self {
            Self::Invalid(text) => Some(text),
            Self::Reported => None,
        }
    }
}
