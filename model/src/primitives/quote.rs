//! Text from outside Shoal that is passed on unchanged, and may therefore contain a password.

use serde::{Deserialize, Serialize};
use std::fmt;

/// Text from a user, a task, a node or another program, such as a command line or a probe's output.
///
/// It does not implement `Display`, so it can't accidentally end up in text shown to read-only
/// users.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Quote(String);

impl Quote {
    /// Marks a text as one that read-only users must not see.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the text. Show it only to users who may also read environment variables and logs.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Quote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[quote]")
    }
}

/// One line for people: Shoal's own words, followed by the revealed quote unless that is empty.
pub fn with_quote(words: &str, quote: &str) -> String {
    if quote.is_empty() { words.to_owned() } else { format!("{words}: {quote}") }
}
