//! A directory of numbered files with one record per line, in which the oldest file is deleted
//! first. All calls block.
//!
//! A record is a JSON object whose first field is `serial`. Nothing is synced unless the writer
//! requests it, so that containers' disk I/O is not delayed. A partially written or damaged line is
//! skipped.
//!
//! On disk, the last field of each record is the checksum of its line. Version 0.1.0 ignores that
//! field, and writes lines without it.

use shoal_atomic_file::state;
use shoal_model::Timestamp;
use std::fs::{self, DirBuilder, File};
use std::io::{self, BufRead as _, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// The size limit of each file of a file series.
pub(crate) const SEGMENT_BYTES_MAX: u64 = 512 << 10;
/// The start of the checksum field, which follows a record's own fields. Eight hexadecimal digits
/// and [`LINE_END`] come after it.
const CHECKSUM_FIELD: &str = r#","crc":""#;
const LINE_END: &str = "\"}\n";

/// The writer of a file series.
pub(crate) struct Lane {
    directory: PathBuf,
    segments_max: usize,
    /// The newest file and its size. `None` at first, and after a failure.
    open: Option<(File, u64)>,
    /// Whether each file is synced to disk once it is full.
    is_durable: bool,
    is_synced: bool,
}

impl Lane {
    pub(crate) fn new(directory: PathBuf, bytes_max: u64) -> Self {
        let segments_max = (bytes_max / SEGMENT_BYTES_MAX) as usize;
        Self { directory, segments_max, open: None, is_durable: false, is_synced: true }
    }

    /// Makes the guarantee of [`Self::sync`] apply to all files, and not only to the newest.
    pub(crate) fn durable(self) -> Self {
        Self { is_durable: true, ..self }
    }

    pub(crate) fn sync(&mut self) -> io::Result<()> {
        let was_synced = std::mem::replace(&mut self.is_synced, true);
        self.open.as_ref().filter(|_| !was_synced).map_or(Ok(()), |(file, _)| file.sync_data())
    }

    pub(crate) fn last_serial(&self) -> Option<Timestamp> {
        let (_, newest) = segments(&self.directory).ok()?.pop()?;
        read(&newest, |serial, _| Some(serial)).ok()?.pop()
    }

    /// Appends a record. `line` must include its trailing line feed.
    pub(crate) fn append(&mut self, line: &[u8]) -> io::Result<()> {
        let line = with_checksum(line);
        let needed = line.len() as u64;
        let (mut file, bytes) = match self.open.take() {
            Some((file, bytes)) if bytes + needed < SEGMENT_BYTES_MAX => (file, bytes),
            full => {
                full.filter(|_| self.is_durable).map_or(Ok(()), |(file, _)| file.sync_data())?;
                self.open_with_space(needed)?
            }
        };
        self.is_synced = false;
        file.write_all(&line)?;
        self.open = Some((file, bytes + needed));
        Ok(())
    }

    fn open_with_space(&self, needed: u64) -> io::Result<(File, u64)> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        let segments = segments(&self.directory)?;
        let (number, bytes) = match segments.last() {
            Some((number, path)) => match fs::metadata(path)?.len() {
                bytes if bytes + needed < SEGMENT_BYTES_MAX => (*number, bytes),
                _ => (number.saturating_add(1), 0),
            },
            None => (1, 0),
        };
        let older = segments.iter().rev().filter(|(other, _)| *other < number);
        older.skip(self.segments_max - 1).try_for_each(|(_, path)| fs::remove_file(path))?;
        let path = self.directory.join(format!("{number:08}.jsonl"));
        let mut file = File::options().append(true).create(true).mode(0o600).open(path)?;
        // This newline terminates a partial line left by a crash or a full disk.
        file.write_all(b"\n")?;
        Ok((file, bytes + 1))
    }
}

/// The files of a file series with their numbers, oldest first.
pub(crate) fn segments(directory: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let entries = match fs::read_dir(directory) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let numbered = |path: PathBuf| Some((path.file_stem()?.to_str()?.parse().ok()?, path));
    let mut segments: Vec<_> = entries.flatten().filter_map(|it| numbered(it.path())).collect();
    segments.sort();
    Ok(segments)
}

/// The serial of the record on a line.
fn serial_of(line: &[u8]) -> Option<Timestamp> {
    let rest = line.strip_prefix(br#"{"serial":"#)?;
    let digits = &rest[..rest.iter().position(|byte| *byte == b',')?];
    str::from_utf8(digits).ok()?.parse().ok().map(Timestamp)
}

/// The lowest serial in a file, unless its beginning is damaged.
pub(crate) fn first_serial(segment: &Path) -> Option<Timestamp> {
    let file = io::BufReader::new(File::open(segment).ok()?.take(SEGMENT_BYTES_MAX));
    let mut line = file.split(b'\n').map_while(Result::ok).find(|line| !line.is_empty())?;
    line.push(b'\n');
    serial_of(&checked(&line)?)
}

/// Maps the lines of a file through `choose`, which receives each line's serial and its text
/// without the checksum. Damaged lines are skipped. A file that was deleted in the meantime counts
/// as empty.
///
/// Only one line is in memory at a time. If whole files were read, the allocator would retain a
/// file-sized buffer in every thread that has read one.
pub(crate) fn read<T>(
    segment: &Path,
    mut choose: impl FnMut(Timestamp, &str) -> Option<T>,
) -> io::Result<Vec<T>> {
    let mut file = match File::open(segment) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        file => io::BufReader::new(file?.take(SEGMENT_BYTES_MAX)),
    };
    let (mut line, mut chosen) = (Vec::new(), Vec::new());
    while file.read_until(b'\n', &mut line)? > 0 {
        match checked(&line) {
            Some(line) => {
                let text = String::from_utf8_lossy(&line);
                chosen.extend(serial_of(&line).and_then(|serial| choose(serial, &text)));
            }
            // A line with zeros is not reported as damage, because a power cut leaves zeros in
            // blocks that were never written.
            None if line.contains(&0) => {}
            None => state::note_damage(segment),
        }
        line.clear();
    }
    Ok(chosen)
}

pub(crate) fn with_checksum(line: &[u8]) -> Vec<u8> {
    let Some(fields) = line.strip_suffix(b"}\n") else { return line.to_vec() };
    let end = format!("{CHECKSUM_FIELD}{:08x}{LINE_END}", state::checksum(fields));
    [fields, end.as_bytes()].concat()
}

/// Verifies and strips the checksum that [`with_checksum`] added to a line. Returns `None` if the
/// line does not match its checksum.
pub(crate) fn checked(line: &[u8]) -> Option<Vec<u8>> {
    let parts = line.strip_suffix(LINE_END.as_bytes()).and_then(|rest| {
        let (rest, digits) = rest.split_last_chunk::<8>()?;
        Some((rest.strip_suffix(CHECKSUM_FIELD.as_bytes())?, digits))
    });
    let Some((fields, digits)) = parts else { return Some(line.to_vec()) };
    let expected = u32::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?;
    (state::checksum(fields) == expected).then(|| [fields, b"}\n"].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_flipped_bit_changes_a_record() {
        let dir = tempfile::tempdir().unwrap();
        let mut lane = Lane::new(dir.path().to_owned(), 2 * SEGMENT_BYTES_MAX);
        lane.append(b"{\"serial\":17,\"user\":\"anna\"}\n").unwrap();
        let (_, path) = segments(dir.path()).unwrap().remove(0);
        let records = || read(&path, |_, line| line.parse::<serde_json::Value>().ok()).unwrap();
        assert_eq!(records(), [serde_json::json!({ "serial": 17, "user": "anna" })]);
        let whole = fs::read(&path).unwrap();
        for bit in 0..whole.len() * 8 {
            let mut bytes = whole.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            fs::write(&path, bytes).unwrap();
            for serial in [lane.last_serial(), first_serial(&path)] {
                assert!(serial.is_none_or(|serial| serial == Timestamp(17)), "bit {bit}");
            }
            for record in records() {
                assert_eq!(record["user"], "anna", "bit {bit}");
            }
        }
    }
}
