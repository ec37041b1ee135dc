//! Keeps what other people have written from giving commands to the user's terminal.
//!
//! A message may quote a deployer's label, a registry's answer or a task's log. So that no message is overlooked, the macros here
//! replace those of the standard library in this whole crate. Code that moves the cursor on purpose calls `std::eprint!`.

use shoal_model::error::escaped;
use std::io::IsTerminal as _;

/// Like [`std::eprint!`], but a terminal gets control characters in a visible form.
macro_rules! eprint {
    ($($part:tt)*) => { $crate::escaping::write_stderr(format_args!($($part)*), "") };
}

/// The same, with a line feed at the end.
macro_rules! eprintln {
    () => { std::eprintln!() };
    ($($part:tt)*) => { $crate::escaping::write_stderr(format_args!($($part)*), "\n") };
}

pub(crate) fn write_stderr(message: std::fmt::Arguments<'_>, end: &str) {
    let text = format!("{message}{end}");
    std::eprint!("{}", if std::io::stderr().is_terminal() { for_terminal(&text) } else { text });
}

/// Escapes all control characters but line feeds and tabs.
pub(crate) fn for_terminal(text: &str) -> String {
    let line = |line: &str| line.split('\t').map(escaped).collect::<Vec<_>>().join("\t");
    text.replace("\r\n", "\n").split('\n').map(line).collect::<Vec<_>>().join("\n")
}
