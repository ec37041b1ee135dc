//! Collects the errors and warnings of all files, so that one run names them all.

use crate::error::{CliError, Result};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

/// After this many errors, lists are not read further: an anchor can repeat one mistake a million times.
const ERRORS_MAX: usize = 200;
/// How alike a known word must be to be suggested, from 0 to 1.
const LIKENESS_MIN: f64 = 0.65;
/// Comparing takes time in proportion to both lengths.
const COMPARED_BYTES_MAX: usize = 64;

/// The file, the line and the whole text. They sort in the order of the files, and an anchor's mistake is named once.
type Message = (String, usize, String);

#[derive(Debug, Default)]
pub(super) struct Report {
    errors: RefCell<BTreeSet<Message>>,
    /// Also counts repeated ones.
    error_count: Cell<usize>,
    warnings: RefCell<BTreeSet<Message>>,
}

impl Report {
    /// The error of a value whose mistake is in the report already.
    pub(super) const KNOWN: CliError = CliError::Exit(1);

    pub(super) fn error(&self, file: &str, line: usize, error: &CliError) {
        let Some(text) = error.text().filter(|_| !self.is_full()) else { return };
        self.error_count.set(self.error_count.get() + 1);
        self.errors.borrow_mut().insert((file.to_owned(), line, text));
    }

    pub(super) fn warn(&self, file: &str, line: usize, text: String) {
        self.warnings.borrow_mut().insert((file.to_owned(), line, text));
    }

    pub(super) fn is_full(&self) -> bool {
        self.error_count.get() >= ERRORS_MAX
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        self.warnings.borrow().iter().map(|(.., text)| text.clone()).collect()
    }

    /// `result`, unless there are errors: then all of them, each on its line, and that of `result` last.
    pub(super) fn verdict<T>(&self, result: Result<T>) -> Result<T> {
        let mut lines: Vec<_> = self.errors.take().into_iter().map(|(.., text)| text).collect();
        if lines.is_empty() {
            return result;
        }
        lines.extend(result.err().and_then(|error| error.text()));
        lines.extend(self.is_full().then(|| "there may be more errors".to_owned()));
        Err(CliError::Refused(lines.join("\n")))
    }
}

/// The end of a message that names the known word closest to `given`; empty if none is close.
pub(super) fn suggestion<'a>(given: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    if given.len() > COMPARED_BYTES_MAX {
        return String::new();
    }
    let given = given.to_lowercase();
    let likeness =
        |word: &str| strsim::normalized_damerau_levenshtein(&given, &word.to_lowercase());
    let known = known.into_iter().filter(|word| word.len() <= COMPARED_BYTES_MAX);
    let close = known.map(|word| (likeness(word), word)).filter(|it| it.0 >= LIKENESS_MIN);
    let best = close.max_by(|a, b| a.0.total_cmp(&b.0));
    best.map(|(_, word)| format!("; did you mean `{word}`?")).unwrap_or_default()
}
