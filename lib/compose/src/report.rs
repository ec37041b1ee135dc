//! Collects the errors and warnings of all files, so that one run names them all.

use crate::error::{Error, Result};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

/// After this many errors, lists are not read further: an anchor can repeat one mistake a million
/// times.
const ERRORS_MAX: usize = 200;
/// How alike a known word must be to be suggested, from 0 to 1.
const LIKENESS_MIN: f64 = 0.65;
/// The longest word that is compared for a suggestion, because a comparison takes time in
/// proportion to the lengths of both words.
const COMPARED_BYTES_MAX: usize = 64;

/// A message's file, line and full text. Messages sort in file order, and an error in an anchor is
/// reported only once.
type Message = (String, usize, String);

#[derive(Debug, Default)]
pub(crate) struct Report {
    errors: RefCell<BTreeSet<Message>>,
    /// The number of errors, including repeated ones.
    error_count: Cell<usize>,
    warnings: RefCell<BTreeSet<Message>>,
    /// Whether a key that was probably meant to define routes was ignored.
    pub(crate) has_ignored_routes: Cell<bool>,
}

impl Report {
    pub(crate) fn error(&self, file: &str, line: usize, error: Error) {
        let Some(text) = error.into_text().filter(|_| !self.is_full()) else { return };
        self.error_count.set(self.error_count.get() + 1);
        self.errors.borrow_mut().insert((file.to_owned(), line, text));
    }

    pub(crate) fn warn(&self, file: &str, line: usize, text: String) {
        self.warnings.borrow_mut().insert((file.to_owned(), line, text));
    }

    pub(crate) fn is_full(&self) -> bool {
        self.error_count.get() >= ERRORS_MAX
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        self.warnings.borrow().iter().map(|(.., text)| text.clone()).collect()
    }

    /// Returns `result` if there are no errors. Otherwise returns all errors, one per line, with
    /// the error of `result` last.
    pub(crate) fn outcome<T>(&self, result: Result<T>) -> Result<T> {
        let mut lines: Vec<_> = self.errors.take().into_iter().map(|(.., text)| text).collect();
        if lines.is_empty() {
            return result;
        }
        lines.extend(result.err().and_then(Error::into_text));
        lines.extend(self.is_full().then(|| "there may be more errors".to_owned()));
        Err(Error::Invalid(lines.join("\n")))
    }
}

/// Returns a message suffix that suggests the known word closest to `given`; empty if none is
/// close.
pub(crate) fn suggestion<'a>(given: &str, known: impl IntoIterator<Item = &'a str>) -> String {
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
