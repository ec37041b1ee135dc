//! Container logs in docker's json-file format: the writer inside the shim, and the reader for the
//! engine.
//!
//! One line per record: `{"log":"text\n","stream":"stdout","time":"2026-01-02T03:04:05.678Z"}`. The
//! newest file is `<path>`, older ones are `<path>.1`, `<path>.2` and so on, with `.gz` if
//! compressed. Writer and reader share nothing but the files.

mod cursor;
mod files;
mod format;
mod reader;
mod tail;
mod writer;

pub use cursor::{Cursor, Position};
pub use format::{LogEntry, StreamKind};
pub use reader::{LogError, LogOptions, LogStream, read_logs};
pub(crate) use writer::LogWriter;

/// The length at which an unterminated line is written as a record of its own: 16 KiB, as in
/// Docker.
pub const PARTIAL_LINE_BYTES: usize = 16 << 10;

#[cfg(test)]
mod tests;
