//! Errors as text, and untrusted text made safe to show.

use serde::{Deserialize, Serialize};
use std::error::Error;

/// An error that was sent over the network or stored. Only its message remains, and it is encoded
/// as a plain string.
///
/// Errors that occur locally use their own error types instead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(transparent)]
#[error("{message}")]
pub struct ReportedError {
    /// A message from another node must be truncated before it is stored or shown.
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
        let message = cause.to_string();
        // Skip a message that is already present, because some wrapper errors repeat the message of
        // their source.
        if !text.ends_with(&message) {
            text.push_str(": ");
            text.push_str(&message);
        }
        source = cause.source();
    }
    text
}

/// Truncates an untrusted text and makes it a single line, free of anything that a terminal would
/// interpret as a control sequence.
pub fn printable(text: &str, chars_max: usize) -> String {
    let harmless = |letter: char| if is_command(letter) { ' ' } else { letter };
    text.trim().chars().take(chars_max).map(harmless).collect()
}

/// Like [`printable`], for a text that is stored: its bound is in bytes, and a control character
/// becomes U+FFFD. Tabs, line feeds and carriage returns become spaces.
pub fn printable_bytes(text: &str, bytes_max: usize) -> String {
    let harmless = |letter: char| match letter {
        '\n' | '\r' | '\t' => ' ',
        _ if is_command(letter) => char::REPLACEMENT_CHARACTER,
        _ => letter,
    };
    let mut line: String = text.chars().take(bytes_max).map(harmless).collect();
    line.truncate(line.floor_char_boundary(bytes_max));
    line
}

/// Whether [`printable_bytes`] leaves `text` as it is.
pub fn is_printable(text: &str, bytes_max: usize) -> bool {
    text.len() <= bytes_max && !text.contains(is_command)
}

/// Like [`printable`], for a value that the user must see whole: nothing is cut, and a control
/// character is written as a Rust escape sequence.
pub fn escaped(text: &str) -> String {
    let escape = |letter: char| {
        if is_command(letter) { letter.escape_debug().to_string() } else { letter.into() }
    };
    text.chars().map(escape).collect()
}

/// Control characters, and the Unicode characters that break a line or change its direction.
fn is_command(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("failed to start")]
    struct Outer(#[source] std::io::Error);

    #[test]
    fn causes_follow_in_order() {
        let err = Outer(std::io::Error::other("no space"));
        assert_eq!(chain(&err), "failed to start: no space");
    }

    #[test]
    fn no_form_of_a_text_keeps_a_command() {
        let hostile = "é\n\u{1b}\u{202e}z";
        assert_eq!(printable(hostile, 5), "é   z");
        assert_eq!(printable_bytes(hostile, 8), "é \u{fffd}");
        assert_eq!(escaped(hostile), "é\\n\\u{1b}\\u{202e}z");
    }

    #[test]
    fn a_repeated_cause_is_shown_once() {
        assert_eq!(chain(&Outer(std::io::Error::other("failed to start"))), "failed to start");
    }
}
