//! One log record as a line of JSON.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use shoal_model::Timestamp;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// Where output came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StreamKind {
    /// Standard output. With a terminal, this is all output.
    Stdout,
    Stderr,
}

impl StreamKind {
    /// Returns the stream's name in the log file.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
        }
    }
}

/// One record: a line of output, or a piece of a very long one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEntry {
    /// The stream that the container wrote this line to.
    pub stream: StreamKind,
    /// When the shim read the line from the container.
    pub time: Timestamp,
    /// The text with its line end; a piece of a longer line has none.
    pub line: Bytes,
    /// Whether this record continues the line that the previous record of the same stream left
    /// unfinished.
    pub continued: bool,
    /// Attributes selected by the `labels` and `env` log options.
    pub attrs: BTreeMap<String, String>,
}

impl LogEntry {
    /// Whether the writer cut a long line here. The rest follows in records of the same stream and
    /// time.
    pub fn is_cut(&self) -> bool {
        // A cut record may be up to three bytes short of the limit, because the writer does not
        // split a UTF-8 character.
        self.line.len() + 3 >= super::PARTIAL_LINE_BYTES && !self.line.ends_with(b"\n")
    }
}

#[derive(Deserialize)]
struct Record<'a> {
    #[serde(borrow)]
    log: Cow<'a, str>,
    stream: StreamKind,
    #[serde(borrow)]
    time: Cow<'a, str>,
    #[serde(default)]
    attrs: BTreeMap<String, String>,
}

/// Reads one line of a log file; `None` when it is torn or not a record.
pub(super) fn decode(line: &[u8]) -> Option<LogEntry> {
    let record: Record<'_> = serde_json::from_slice(line).ok()?;
    Some(LogEntry {
        stream: record.stream,
        time: Timestamp::from_rfc3339(&record.time)?,
        line: Bytes::from(record.log.into_owned()),
        attrs: record.attrs,
        continued: false,
    })
}

/// Appends one record. `attrs` is `,"attrs":{…}` or empty. Bytes that are not UTF-8 become U+FFFD,
/// as in docker.
pub(super) fn encode(
    out: &mut String,
    stream: StreamKind,
    time: Timestamp,
    line: &[u8],
    attrs: &str,
) {
    out.push_str("{\"log\":\"");
    for chunk in line.utf8_chunks() {
        push_escaped(out, chunk.valid());
        if !chunk.invalid().is_empty() {
            out.push_str("\\ufffd");
        }
    }
    out.push_str("\",\"stream\":\"");
    out.push_str(stream.name());
    out.push('"');
    out.push_str(attrs);
    out.push_str(",\"time\":\"");
    // Writing to a string can't fail.
    assert!(write!(out, "{}", time.rfc3339_trimmed()).is_ok());
    out.push_str("\"}\n");
}

/// Escapes the characters that JSON requires, plus those that Go's encoder escapes.
fn push_escaped(out: &mut String, text: &str) {
    const HEX: &[u8; 16] = b"0123456789abcdef";
    let mut plain = 0;
    for (at, c) in text.char_indices() {
        let replacement = match c {
            '"' => "\\\"",
            '\\' => "\\\\",
            '\n' => "\\n",
            '\r' => "\\r",
            '\u{2028}' => "\\u2028",
            '\u{2029}' => "\\u2029",
            '<' | '>' | '&' | '\0'..='\x1f' => "",
            _ => continue,
        };
        out.push_str(&text[plain..at]);
        plain = at + c.len_utf8();
        if replacement.is_empty() {
            out.push_str("\\u00");
            out.push(char::from(HEX[c as usize >> 4 & 15]));
            out.push(char::from(HEX[c as usize & 15]));
        } else {
            out.push_str(replacement);
        }
    }
    out.push_str(&text[plain..]);
}
