//! Finds the last lines of a log. A long line spans several records, possibly in several files and
//! with records of the other stream in between.

use super::format::decode;
use shoal_model::Timestamp;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;

/// Bytes read at once: 64 KiB.
pub(super) const CHUNK_BYTES: usize = 64 << 10;

/// Maximum size of one record: 1 MiB. A longer line counts as damaged, and is skipped. A full-size
/// partial line takes up to 96 KiB when escaped, and the rest is for attributes.
pub(super) const RECORD_BYTES_MAX: usize = 1 << 20;

/// How many bytes of the other stream's records are scanned when looking for an earlier part of a
/// line: 1 MiB.
const GAP_BYTES_MAX: usize = 1 << 20;

/// Keeps only the files that contain the last `lines` lines, and seeks to the right offset in the
/// first of them. Returns how many records of each stream must be skipped from there.
pub(super) fn seek(
    log: &std::path::Path,
    files: &mut VecDeque<File>,
    mut lines: u64,
) -> io::Result<[u64; 2]> {
    let Some(newest) = files.back() else {
        return Ok([0; 2]);
    };
    let mut start = if lines == 0 { (files.len() - 1, newest.metadata()?.len()) } else { (0, 0) };
    // For each stream, the timestamp of the earliest line found so far, as long as that line may
    // have earlier parts.
    let mut open: [Option<Timestamp>; 2] = [None; 2];
    let mut passed = [0; 2];
    let mut surplus = [0; 2];
    let mut gap = 0;
    'search: for (index, file) in files.iter_mut().enumerate().rev() {
        super::files::unpack(file, log)?;
        let mut records = Backwards { file, offset: file.metadata()?.len(), buffer: Vec::new() };
        while let Some((position, record)) = records.previous()? {
            if lines == 0 && (open == [None; 2] || gap > GAP_BYTES_MAX) {
                break 'search;
            }
            let Some(entry) = decode(&record) else { continue };
            let stream = entry.stream as usize;
            let same_line = open[stream].take() == Some(entry.time) && entry.is_cut();
            if same_line || lines > 0 {
                lines -= u64::from(!same_line);
                open[stream] = Some(entry.time);
                (start, surplus, gap) = ((index, position), passed, 0);
            } else {
                passed[stream] += 1;
                gap += record.len();
            }
        }
    }
    files.drain(..start.0);
    files[0].seek(SeekFrom::Start(start.1))?;
    Ok(surplus)
}

/// The records of a file, last first.
struct Backwards<'a> {
    file: &'a File,
    /// Position of `buffer` in the file.
    offset: u64,
    buffer: Vec<u8>,
}

impl Backwards<'_> {
    /// Returns the previous record and its offset in the file.
    fn previous(&mut self) -> io::Result<Option<(u64, Vec<u8>)>> {
        loop {
            if let Some(at) = self.buffer.iter().rposition(|byte| *byte == b'\n') {
                let record = self.buffer.split_off(at + 1);
                self.buffer.pop();
                return Ok(Some((self.offset + at as u64 + 1, record)));
            }
            if self.offset == 0 {
                let record = std::mem::take(&mut self.buffer);
                return Ok((!record.is_empty()).then_some((0, record)));
            }
            let mut chunk = vec![0; self.offset.min(CHUNK_BYTES as u64) as usize];
            self.offset -= chunk.len() as u64;
            self.file.read_exact_at(&mut chunk, self.offset)?;
            if self.buffer.len() <= RECORD_BYTES_MAX {
                chunk.append(&mut self.buffer);
            }
            self.buffer = chunk;
        }
    }
}
