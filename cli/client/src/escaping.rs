//! Escapes control sequences in untrusted text, so that it can't control the user's terminal.
//!
//! A message may quote a deployer's label, a registry's answer or a task's log. So that no message
//! is overlooked, the macros here replace those of the standard library in this whole crate. Code
//! that moves the cursor on purpose calls `std::eprint!`.

use shoal_model::primitives::error::escaped;
use std::io::IsTerminal as _;

/// Like [`std::eprint!`], but a terminal gets control characters in a visible form.
macro_rules! eprint {
    ($($part:tt)*) => { $crate::escaping::write_stderr(format_args!($($part)*), "") };
}

/// Like `std::eprintln!`, but a terminal gets control characters in a visible form.
macro_rules! eprintln {
    () => { std::eprintln!() };
    ($($part:tt)*) => { $crate::escaping::write_stderr(format_args!($($part)*), "\n") };
}

pub(crate) fn write_stderr(message: std::fmt::Arguments<'_>, end: &str) {
    let text = crate::masking::text(&format!("{message}{end}"));
    std::eprint!("{}", if std::io::stderr().is_terminal() { for_terminal(&text) } else { text });
}

/// Escapes all control characters but line feeds and tabs.
pub(crate) fn for_terminal(text: &str) -> String {
    let line = |line: &str| line.split('\t').map(escaped).collect::<Vec<_>>().join("\t");
    text.replace("\r\n", "\n").split('\n').map(line).collect::<Vec<_>>().join("\n")
}

/// Cleans up a program's output for quoting: removes colours, and keeps only the first and last
/// versions of a line that was redrawn.
pub(crate) fn plain_output(text: &str) -> String {
    let shortened = |line: &str| {
        let shown = line.trim_end_matches('\r');
        match shown.split_once('\r').zip(shown.rsplit_once('\r')) {
            // Keep the first version of the line, because it starts with the prefix that marks the
            // quotation.
            Some(((first, _), (_, last))) => format!("{first} … {last}"),
            None => shown.to_owned(),
        }
    };
    without_colours(text).split('\n').map(shortened).collect::<Vec<_>>().join("\n")
}

pub(crate) fn without_colours(text: &str) -> String {
    let mut pieces = text.split("\x1b[");
    let first = pieces.next().unwrap_or_default().to_owned();
    pieces.fold(first, |plain, piece| {
        let rest = piece
            .trim_start_matches(|letter: char| letter.is_ascii_digit() || ";?".contains(letter));
        plain + rest.strip_prefix(|letter: char| letter.is_ascii_alphabetic()).unwrap_or(rest)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_output_has_no_colours_and_no_redrawn_lines() {
        let output = "| \x1b[31mred\x1b[0m\r\n| 10%\r50%\r100%\n";
        assert_eq!(plain_output(output), "| red\n| 10% … 100%\n");
    }
}
