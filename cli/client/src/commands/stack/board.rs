//! A live display: lines at the bottom of a terminal that are redrawn in place.

use crate::escaping::for_terminal;
use crate::render::human;
use crate::terminal;
use std::io::IsTerminal;

/// Formats the permanent line that is printed when a deployment step has finished.
pub(super) fn step(what: &str, took: std::time::Duration) -> String {
    format!("{what} ({:.1}s)\n", took.as_secs_f64())
}

pub(super) struct Board {
    /// Whether the board is drawn at all: standard error is a terminal, and the command is not
    /// quiet.
    pub(super) is_live: bool,
    shown: String,
}

impl Board {
    pub(super) fn new(quiet: bool) -> Self {
        Self { is_live: !quiet && std::io::stderr().is_terminal(), shown: String::new() }
    }

    /// Shows the first lines that fit. None may wrap or scroll away, or it could not be erased.
    pub(super) fn draw(&mut self, text: &str) {
        if !self.is_live {
            return;
        }
        let (rows, columns) =
            terminal::size().filter(|size| size.0 > 1 && size.1 > 1).unwrap_or((24, 80));
        let text = for_terminal(&crate::masking::text(text));
        let lines = text.lines().take(usize::from(rows) - 1);
        let text: String =
            lines.map(|line| human::ellipsis(line, usize::from(columns) - 1) + "\n").collect();
        if text != self.shown {
            match self.shown.lines().count() {
                0 => eprint!("{text}"),
                up => std::eprint!("\r\x1b[{up}A\x1b[J{text}"),
            }
            self.shown = text;
        }
    }

    /// Erases the live display, so that permanent lines can be printed.
    pub(super) fn clear(&mut self) {
        self.draw("");
    }
}
