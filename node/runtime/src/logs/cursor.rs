//! Reads the files of a log in order, through rotations. Blocks.

use super::files::{self, FileId};
use super::format::{LogEntry, decode};
use super::tail::{CHUNK_BYTES, RECORD_BYTES_MAX};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

/// How far file timestamps may lag behind record timestamps. The kernel takes file timestamps from
/// a coarse clock.
const FILE_CLOCK_LAG_NS: i64 = 50_000_000;

/// A position in a log that stays valid across rotations and reboots: a file, and an offset in it.
pub type Position = (FileId, u64);

/// A reader's position in the files of a log. Its methods block.
#[derive(Debug, Serialize, Deserialize)]
pub struct Cursor {
    path: PathBuf,
    tail: Option<u64>,
    /// The file that is being read, followed by the newer files.
    #[serde(with = "crate::fd_message::files")]
    files: VecDeque<File>,
    /// The id of the first file in `files`, once reading it has begun.
    current: Option<FileId>,
    /// Whether rotation has removed the file that was being read, and possibly newer files too.
    overtaken: bool,
    buffer: Vec<u8>,
    /// Whether the cursor is skipping the rest of a line that is too long.
    skipping: bool,
    /// For each stream, the number of upcoming records to skip because they precede the requested
    /// tail of the log.
    surplus: [u64; 2],
}

impl Cursor {
    pub(super) fn new(path: &Path, tail: Option<u64>) -> Self {
        Self {
            path: path.to_owned(),
            tail,
            files: VecDeque::new(),
            current: None,
            overtaken: false,
            buffer: Vec::new(),
            skipping: false,
            surplus: [0; 2],
        }
    }

    /// Continues at `position`, or else at the oldest record.
    pub fn resume(path: &Path, position: Option<Position>) -> io::Result<Self> {
        let (files, known) = files::after(path, position.map(|(id, _)| id))?;
        let overtaken = position.is_some() && known.is_none();
        let mut cursor = Self { files, overtaken, ..Self::new(path, None) };
        if let Some((mut file, (id, offset))) = known.zip(position) {
            files::unpack(&mut file, path)?;
            // A power cut may have shortened the file, so the offset is capped at its length.
            file.seek(SeekFrom::Start(offset.min(file.metadata()?.len())))?;
            cursor.files.push_front(file);
            cursor.current = Some(id);
        }
        Ok(cursor)
    }

    /// Returns the position after the last record that was returned.
    pub fn position(&mut self) -> Option<Position> {
        let offset = self.files.front_mut()?.stream_position().ok()?;
        Some((self.current?, offset.saturating_sub(self.buffer.len() as u64)))
    }

    /// Whether rotation may have removed unread records since the last call.
    pub fn was_overtaken(&mut self) -> bool {
        std::mem::take(&mut self.overtaken)
    }

    /// Returns the next records. The result is empty once everything currently in the files has
    /// been read.
    pub fn read(&mut self) -> io::Result<Vec<LogEntry>> {
        if self.files.is_empty() {
            (self.files, _) = files::after(&self.path, None)?;
        }
        if let Some(lines) = self.tail.take() {
            self.surplus = super::tail::seek(&self.path, &mut self.files, lines)?;
        }
        let mut entries = Vec::new();
        while entries.is_empty()
            && let Some(file) = self.files.front_mut()
        {
            if self.current.is_none() {
                self.current = Some(files::identity(file)?);
                files::unpack(file, &self.path)?;
            }
            let before = self.buffer.len();
            self.buffer.resize(before + CHUNK_BYTES, 0);
            let result = file.read(&mut self.buffer[before..]);
            self.buffer.truncate(before + *result.as_ref().unwrap_or(&0));
            if result? > 0 {
                self.take_lines(&mut entries);
            } else if !self.next_file()? {
                break;
            }
        }
        Ok(entries)
    }

    /// Called at the end of a file: switches to the next newer file, if there is one. Returns
    /// whether there may be more to read.
    fn next_file(&mut self) -> io::Result<bool> {
        if self.files.len() == 1 {
            let (newer, known) = files::after(&self.path, self.current)?;
            if newer.is_empty() {
                return self.rewind_if_truncated();
            }
            if known.is_none() && newer.len() == 1 {
                // Wait until the new file has a record, because only its first record shows whether
                // any records were missed.
                if newer[0].metadata()?.len() == 0 {
                    return Ok(self.files[0].metadata()?.len() > self.files[0].stream_position()?);
                }
                self.overtaken |= has_gap(&self.files[0], &newer[0])?;
            } else {
                self.overtaken |= known.is_none();
            }
            // The writer may have added to this file between our last read and its rename.
            let position = self.files[0].stream_position()?;
            self.files.extend(newer);
            if self.files[0].metadata()?.len() > position {
                return Ok(true);
            }
        }
        self.files.pop_front();
        self.current = None;
        self.buffer.clear();
        self.skipping = false;
        Ok(true)
    }

    /// Rewinds the current file if it was truncated, as people do with `truncate -s 0` to free disk
    /// space. The writer appends, so after a truncation it continues at the start of the file.
    fn rewind_if_truncated(&mut self) -> io::Result<bool> {
        let file = &mut self.files[0];
        let truncated = file.metadata()?.len() < file.stream_position()?;
        if truncated {
            file.rewind()?;
            self.buffer.clear();
            self.skipping = false;
        }
        Ok(truncated)
    }

    fn take_lines(&mut self, entries: &mut Vec<LogEntry>) {
        let mut start = 0;
        while let Some(length) = self.buffer[start..].iter().position(|byte| *byte == b'\n') {
            if !std::mem::take(&mut self.skipping)
                && let Some(entry) = decode(&self.buffer[start..start + length])
            {
                match &mut self.surplus[entry.stream as usize] {
                    0 => entries.push(entry),
                    surplus => *surplus -= 1,
                }
            }
            start += length + 1;
        }
        self.buffer.drain(..start);
        if self.buffer.len() > RECORD_BYTES_MAX {
            self.buffer.clear();
            self.skipping = true;
        }
    }
}

/// Whether files were missed between these two, in a log that keeps only one file. The record that
/// triggers a rotation is the first of the next file, and got its timestamp before the old file was
/// removed. So a later timestamp indicates a gap.
fn has_gap(removed: &File, next: &File) -> io::Result<bool> {
    let meta = removed.metadata()?;
    let removed_ns = meta.ctime().saturating_mul(1_000_000_000).saturating_add(meta.ctime_nsec());
    let mut start = vec![0; CHUNK_BYTES];
    let length = next.read_at(&mut start, 0)?;
    let first = start[..length].split(|byte| *byte == b'\n').next().and_then(decode);
    Ok(first.is_none_or(|entry| entry.time.0.saturating_sub(removed_ns) > FILE_CLOCK_LAG_NS))
}
