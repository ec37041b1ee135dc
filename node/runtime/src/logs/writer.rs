//! The writer: cuts output into lines, encodes them, and starts new files. Lives in the shim.
//!
//! Logging never makes the container fail. If a write fails, the lines are dropped and counted, and
//! writing is tried again with the next output.

use super::files::{self, Packer};
use super::format::encode;
use super::{PARTIAL_LINE_BYTES, StreamKind};
use crate::LogConfig;
use shoal_model::Timestamp;
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// Encoded bytes that are collected before a write: 64 KiB.
const BATCH_BYTES: usize = 64 << 10;

/// Buffered output whose line is not complete yet.
#[derive(Debug, Default)]
struct Pending {
    bytes: Vec<u8>,
    /// While a long line is being written in parts, the timestamp of its first part.
    partial_since: Option<Timestamp>,
}

/// Writes one container's log.
#[derive(Debug)]
pub(crate) struct LogWriter {
    target: Option<Target>,
    stdout: Pending,
    stderr: Pending,
}

#[derive(Debug)]
struct Target {
    file: Option<File>,
    path: PathBuf,
    size: u64,
    max_size: u64,
    max_files: u32,
    compress: bool,
    packer: Option<Box<Packer>>,
    attrs: String,
    batch: String,
    /// Whether the file ends in the middle of a record, because a write has failed.
    torn: bool,
    lost_bytes: u64,
}

impl LogWriter {
    /// Opens the log for appending.
    pub(crate) fn open(config: &LogConfig) -> io::Result<Self> {
        let target = match config {
            LogConfig::None => None,
            LogConfig::JsonFile { path, max_size_bytes, max_files, attrs, compress } => {
                let attrs = if attrs.is_empty() {
                    String::new()
                } else {
                    format!(",\"attrs\":{}", serde_json::to_string(attrs)?)
                };
                let mut target = Target {
                    file: None,
                    path: path.clone(),
                    size: 0,
                    max_size: max_size_bytes.unwrap_or(u64::MAX),
                    max_files: (*max_files).max(1),
                    compress: *compress,
                    packer: None,
                    attrs,
                    batch: String::new(),
                    torn: false,
                    lost_bytes: 0,
                };
                target.reopen()?;
                Some(target)
            }
        };
        Ok(Self { target, stdout: Pending::default(), stderr: Pending::default() })
    }

    /// Logs `data`, which was read from the container at `now`.
    pub(crate) fn write(&mut self, stream: StreamKind, data: &[u8], now: Timestamp) {
        let Some(target) = &mut self.target else {
            return;
        };
        let pending = match stream {
            StreamKind::Stdout => &mut self.stdout,
            StreamKind::Stderr => &mut self.stderr,
        };
        let mut rest = data;
        while !rest.is_empty() {
            let space = PARTIAL_LINE_BYTES - pending.bytes.len();
            let window = &rest[..rest.len().min(space)];
            let (piece, ended) = match window.iter().position(|byte| *byte == b'\n') {
                Some(at) => (&window[..=at], true),
                None => (window, false),
            };
            rest = &rest[piece.len()..];
            let full = pending.bytes.len() + piece.len() == PARTIAL_LINE_BYTES;
            if !ended && !full {
                pending.bytes.extend_from_slice(piece);
                continue;
            }
            let time = pending.partial_since.unwrap_or(now);
            if ended && pending.bytes.is_empty() {
                target.record(stream, time, piece);
            } else {
                pending.bytes.extend_from_slice(piece);
                let whole = without_cut_character(&pending.bytes);
                target.record(stream, time, &pending.bytes[..whole]);
                pending.bytes.drain(..whole);
            }
            pending.partial_since = (!ended).then_some(time);
        }
        target.flush();
    }

    /// Writes the rest of an unterminated line, and frees its buffer.
    pub(crate) fn end(&mut self, stream: StreamKind, now: Timestamp) {
        let pending = match stream {
            StreamKind::Stdout => &mut self.stdout,
            StreamKind::Stderr => &mut self.stderr,
        };
        let last = std::mem::take(pending);
        if let Some(target) = &mut self.target
            && !last.bytes.is_empty()
        {
            target.record(stream, last.partial_since.unwrap_or(now), &last.bytes);
            target.flush();
        }
    }

    /// The number of encoded bytes that could not be written since the log was opened.
    #[cfg(test)]
    pub(crate) fn lost_bytes(&self) -> u64 {
        self.target.as_ref().map_or(0, |target| target.lost_bytes)
    }
}

/// Returns the length of `bytes` without a trailing incomplete UTF-8 character, which a record
/// can't store.
fn without_cut_character(bytes: &[u8]) -> usize {
    let end = &bytes[bytes.len().saturating_sub(3)..];
    bytes.len() - end.utf8_chunks().last().map_or(0, |chunk| chunk.invalid().len())
}

impl Target {
    fn record(&mut self, stream: StreamKind, time: Timestamp, line: &[u8]) {
        if self.size + self.batch.len() as u64 >= self.max_size {
            self.flush();
            if self.size >= self.max_size {
                self.rotate();
            }
        }
        encode(&mut self.batch, stream, time, line, &self.attrs);
        if self.batch.len() >= BATCH_BYTES {
            self.flush();
        }
    }

    fn flush(&mut self) {
        if self.batch.is_empty() {
            return;
        }
        let total = self.batch.len() as u64;
        let written = self.append();
        self.size += written;
        self.lost_bytes += total - written;
        self.torn = written < total && (written > 0 || self.torn);
        self.batch.clear();
        self.batch.shrink_to(PARTIAL_LINE_BYTES);
        // Compress a little more of the rotated file than this batch contained, so that the
        // compression finishes before the next rotation.
        self.pack(total + BATCH_BYTES as u64);
    }

    /// Compresses up to `bytes` more of the rotated file. A file whose compression fails stays as
    /// it is.
    fn pack(&mut self, bytes: u64) {
        self.packer.take_if(|packer| !packer.step(&self.path, bytes).unwrap_or(false));
    }

    /// Appends as much of the batch as possible, and returns how many of its bytes were written.
    fn append(&mut self) -> u64 {
        if self.file.is_none() && self.reopen().is_err() {
            return 0;
        }
        let Some(file) = &mut self.file else { return 0 };
        if self.torn {
            // A newline terminates the partially written record, so that only that record is
            // unreadable.
            match file.write_all(b"\n") {
                Ok(()) => {
                    self.torn = false;
                    self.size += 1;
                }
                Err(_) => return 0,
            }
        }
        let mut rest = self.batch.as_bytes();
        while !rest.is_empty() {
            match file.write(rest) {
                Ok(0) => break,
                Ok(count) => rest = &rest[count..],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => break,
            }
        }
        (self.batch.len() - rest.len()) as u64
    }

    /// Renames `.1` to `.2` and so on, and starts an empty file. If a rename fails, writing
    /// continues in the old file.
    fn rotate(&mut self) {
        self.packer = None;
        if files::shift(&self.path, self.max_files).is_err() {
            return;
        }
        if self.compress {
            self.packer = Packer::start(&self.path).ok();
        }
        self.file = None;
        self.size = 0;
        self.torn = false;
        // If the new file can't be opened, the next batch tries again.
        if self.reopen().is_err() {
            self.file = None;
        }
    }

    fn reopen(&mut self) -> io::Result<()> {
        let mut options = OpenOptions::new();
        let file = options.append(true).create(true).mode(0o640).open(&self.path)?;
        self.size = file.metadata()?.len();
        // A line that an earlier shim left half-written also gets a newline.
        self.torn = self.size > 0 && !ends_with_newline(&self.path, self.size)?;
        self.file = Some(file);
        Ok(())
    }
}

fn ends_with_newline(path: &Path, size: u64) -> io::Result<bool> {
    use std::os::unix::fs::FileExt as _;
    let mut last = [0];
    File::open(path)?.read_exact_at(&mut last, size - 1)?;
    Ok(last == *b"\n")
}
