//! Text that Shoal only passes on, and that may therefore hold a password.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The words of a user, a task, a node or another program, such as a command line or the output of
/// a probe.
///
/// It has no `Display`, so it can't slip into a text that readers get.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Quote(String);

impl Quote {
    /// Marks a text as one that readers must not get.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The text, for somebody who may also see environments and logs.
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
