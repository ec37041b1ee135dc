//! Prints each change to the machine, and makes it unless this is a dry run.

use shoal_client::server::Result;
use std::fmt::Display;
use std::io::Write as _;

pub(super) struct Changes {
    dry_run: bool,
    count: usize,
}

impl Changes {
    pub(super) const fn new(dry_run: bool) -> Self {
        Self { dry_run, count: 0 }
    }

    pub(super) fn make(
        &mut self,
        what: impl Display,
        change: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        if self.announce(what) { change() } else { Ok(()) }
    }

    /// Prints a planned change. Returns whether the caller should make it, which is false in a dry
    /// run.
    pub(super) fn announce(&mut self, what: impl Display) -> bool {
        self.count += 1;
        say(what);
        !self.dry_run
    }

    /// Prints the closing summary: `done`, unless nothing was changed.
    pub(super) fn finish(self, done: &str) {
        say(match self {
            Self { count: 0, .. } => "Nothing to change.",
            Self { dry_run: true, .. } => "This was a dry run: nothing was changed.",
            Self { .. } => done,
        });
    }
}

// Prints a line, and ignores errors. A closed output, as when ssh has lost its connection, must not
// stop the work halfway.
fn say(line: impl Display) {
    drop(writeln!(std::io::stdout(), "{line}"));
}

pub(super) fn warn(line: impl Display) {
    drop(writeln!(std::io::stderr(), "WARNING: {line}"));
}
