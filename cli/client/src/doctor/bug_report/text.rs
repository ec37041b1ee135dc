//! The layout of the report: sections with one line for each object, and a bound on their size.

use shoal_model::primitives::error::printable;
use std::fmt::Display;

/// The report has at most 16 sections, so it stays below 1 MiB.
const SECTION_BYTES_MAX: usize = 60 << 10;
const VALUE_CHARS_MAX: usize = 500;

/// The reason why a section is empty. The text is written by the client, and never quotes a
/// response.
pub(super) struct Missing(pub(super) String);

/// The response that a section is built from, or the reason why it is missing.
pub(super) type Answer<T> = Result<T, Missing>;

/// A title, followed by fields in the form `key=value`.
pub(super) struct Line(String);

impl Line {
    pub(super) fn new(title: impl Display) -> Self {
        Self(printable(&title.to_string(), VALUE_CHARS_MAX))
    }

    /// Adds a field, unless its value is empty.
    pub(super) fn with(mut self, key: &str, value: impl Display) -> Self {
        let value = printable(&value.to_string(), VALUE_CHARS_MAX);
        if value.contains(' ') {
            self.0 += &format!("  {key}=\"{value}\"");
        } else if !value.is_empty() {
            self.0 += &format!("  {key}={value}");
        }
        self
    }

    /// Adds a field with comma-separated values. The values may also be given as an `Option`.
    pub(super) fn with_all(
        self,
        key: &str,
        values: impl IntoIterator<Item = impl Display>,
    ) -> Self {
        self.with(key, Vec::from_iter(values.into_iter().map(|value| value.to_string())).join(","))
    }

    /// Adds a word if `applies`.
    pub(super) fn flag(mut self, word: &str, applies: bool) -> Self {
        if applies {
            self.0 += &format!("  {word}");
        }
        self
    }
}

/// Formats a section: a heading, and the lines for a response. If there are too many lines, the
/// last ones are dropped, so put the most severe first.
pub(super) fn section<T>(
    title: &str,
    answer: &Answer<T>,
    lines: impl FnOnce(&T) -> Vec<Line>,
) -> String {
    let mut text = format!("\n## {title}\n\n");
    let lines = match answer {
        Ok(answer) => lines(answer),
        Err(Missing(reason)) => return text + &format!("Missing: {reason}.\n"),
    };
    if lines.is_empty() {
        return text + "None.\n";
    }
    for (shown, Line(line)) in lines.iter().enumerate() {
        if text.len() + line.len() > SECTION_BYTES_MAX {
            return text + &format!("{} more lines are left out.\n", lines.len() - shown);
        }
        text += line;
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_section_is_cut_and_says_so() {
        let lines = |count: &usize| Vec::from_iter((0..*count).map(Line::new));
        let text = section("Tasks", &Ok(100_000), lines);
        assert!(text.len() < SECTION_BYTES_MAX + 100, "{}", text.len());
        let shown = text.lines().filter(|line| line.parse::<usize>().is_ok()).count();
        assert!(text.ends_with(&format!("\n{} more lines are left out.\n", 100_000 - shown)));
    }

    #[test]
    fn a_value_can_neither_begin_a_line_nor_command_the_terminal() {
        let Line(line) = Line::new("web").with("image", "a\n## b\x1b[2J").with("empty", "");
        assert_eq!(line, "web  image=\"a ## b [2J\"");
    }
}
