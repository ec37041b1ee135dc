//! A Dockerfile and source locations in it, in the JSON format of BuildKit's errors, lint reports
//! and provenance.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;

#[derive(Serialize)]
pub(crate) struct SourceInfo {
    /// Base64 of the text.
    data: String,
    filename: String,
    language: &'static str,
}

impl SourceInfo {
    pub(crate) fn dockerfile(name: &str, text: &str) -> Self {
        Self { data: STANDARD.encode(text), filename: name.to_owned(), language: "Dockerfile" }
    }
}

#[derive(Serialize)]
pub(crate) struct Range {
    start: Position,
    end: Position,
}

#[derive(Serialize)]
struct Position {
    line: usize,
}

impl Range {
    /// Returns the list of source ranges for an instruction that spans the lines `first` to `last`.
    pub(crate) fn of((first, last): (usize, usize)) -> [Self; 1] {
        [Self { start: Position { line: first }, end: Position { line: last } }]
    }
}
