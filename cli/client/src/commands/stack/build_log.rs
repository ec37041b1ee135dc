//! The log of one build of a deployment. Only its tail is kept, with the build's secrets masked.

use crate::escaping::{plain_output, without_colours};
use shoal_model::stack::release::log_tail;
use std::cmp::Reverse;

/// How much of a log is buffered, to be printed if the build fails.
const BYTES_MAX: usize = 1 << 20;
/// Parts of a secret that are shorter than this are not masked.
const PART_BYTES_MIN: usize = 8;
const MASK: &str = "[secret]";

pub(super) struct BuildLog {
    /// The texts to mask, longest first, so that masking a short one does not leave the rest of a
    /// longer one visible.
    secrets: Vec<String>,
    text: String,
}

impl BuildLog {
    /// Creates a log that masks these secrets. If a secret is a whole file, each of its lines and
    /// values is masked too.
    pub(super) fn new<'a>(secrets: impl Iterator<Item = &'a [u8]>) -> Self {
        let mut hidden = Vec::new();
        for secret in secrets.map(String::from_utf8_lossy) {
            let words =
                secret.split(|letter: char| letter.is_whitespace() || "=:@\"',".contains(letter));
            let parts = secret.lines().map(str::trim).chain(words);
            hidden.extend(parts.filter(|part| part.len() >= PART_BYTES_MIN).map(str::to_owned));
            hidden.push(secret.trim().to_owned());
        }
        hidden.retain(|part| !part.is_empty());
        hidden.sort_by_key(|part| Reverse(part.len()));
        Self { secrets: hidden, text: String::new() }
    }

    /// Appends complete lines, and returns them masked for display.
    pub(super) fn add(&mut self, lines: &str) -> String {
        let lines = self.masked(lines);
        self.text.push_str(&lines);
        if self.text.len() > 2 * BYTES_MAX {
            self.text = self.whole();
        }
        lines
    }

    /// The text without secrets and without colours.
    pub(super) fn masked(&self, text: &str) -> String {
        let plain = without_colours(text);
        // Carriage returns are rewritten last, because a secret may contain one.
        plain_output(&self.secrets.iter().fold(plain, |text, secret| text.replace(secret, MASK)))
    }

    /// Returns all of the buffered log.
    pub(super) fn whole(&self) -> String {
        self.tail(BYTES_MAX)
    }

    pub(super) fn tail(&self, bytes_max: usize) -> String {
        log_tail(&self.text, bytes_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_with_a_carriage_return_is_masked() {
        let log = BuildLog { secrets: vec!["ann\r\n1234".to_owned()], text: String::new() };
        assert_eq!(log.masked("ann\r\n1234\r\n"), format!("{MASK}\n"));
    }

    #[test]
    fn a_log_has_neither_a_secret_nor_a_value_from_one() {
        let secrets: [&[u8]; 2] = [b"pin\n", b"user=ann\ntoken=0123456789\n"];
        let mut log = BuildLog::new(secrets.into_iter());
        log.add("#1 \x1b[1;31mpin\x1b[0m\n#1 token=0123456789\n#1 Bearer 0123456789 for ann\n");
        assert_eq!(log.whole(), "#1 [secret]\n#1 [secret]\n#1 Bearer [secret] for ann\n");
    }
}
