//! A directory of numbered files with one record on each line, of which the oldest is dropped. All calls block.
//!
//! A record is a JSON object whose first field is `serial`. Nothing is synced unless the writer asks for it, so that no
//! container's disk waits. A line that is torn or damaged is skipped.

use shoal_model::Timestamp;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// No file is larger.
pub(crate) const SEGMENT_BYTES_MAX: u64 = 512 << 10;
/// The beginning of a file that has the serial of its first record.
const HEAD_BYTES: u64 = 64;

/// The writing end.
pub(crate) struct Lane {
    directory: PathBuf,
    segments_max: usize,
    /// The newest file and its size. `None` at first, and after a failure.
    open: Option<(File, u64)>,
    /// Whether a full file is synced.
    is_durable: bool,
    is_synced: bool,
}

impl Lane {
    pub(crate) fn new(directory: PathBuf, bytes_max: u64) -> Self {
        let segments_max = (bytes_max / SEGMENT_BYTES_MAX) as usize;
        Self { directory, segments_max, open: None, is_durable: false, is_synced: true }
    }

    /// Makes [`Self::sync`] hold for all files, and not only for the newest.
    pub(crate) fn durable(self) -> Self {
        Self { is_durable: true, ..self }
    }

    pub(crate) fn sync(&mut self) -> io::Result<()> {
        let was_synced = std::mem::replace(&mut self.is_synced, true);
        self.open.as_ref().filter(|_| !was_synced).map_or(Ok(()), |(file, _)| file.sync_data())
    }

    pub(crate) fn last_serial(&self) -> Option<Timestamp> {
        let (_, newest) = segments(&self.directory).ok()?.pop()?;
        last_serial_in(&fs::read(newest).ok()?)
    }

    /// `line` ends with its line feed.
    pub(crate) fn append(&mut self, line: &[u8]) -> io::Result<()> {
        let needed = line.len() as u64;
        let (mut file, bytes) = match self.open.take() {
            Some((file, bytes)) if bytes + needed < SEGMENT_BYTES_MAX => (file, bytes),
            full => {
                full.filter(|_| self.is_durable).map_or(Ok(()), |(file, _)| file.sync_data())?;
                self.open_with_room(needed)?
            }
        };
        self.is_synced = false;
        file.write_all(line)?;
        self.open = Some((file, bytes + needed));
        Ok(())
    }

    fn open_with_room(&self, needed: u64) -> io::Result<(File, u64)> {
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
        // This ends a line that a crash or a full disk has torn.
        file.write_all(b"\n")?;
        Ok((file, bytes + 1))
    }
}

/// The files of a lane with their numbers, oldest first.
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
pub(crate) fn serial_of(line: &[u8]) -> Option<Timestamp> {
    let rest = line.strip_prefix(br#"{"serial":"#)?;
    let digits = &rest[..rest.iter().position(|byte| *byte == b',')?];
    str::from_utf8(digits).ok()?.parse().ok().map(Timestamp)
}

/// The lowest serial in a file, unless its beginning is damaged.
pub(crate) fn first_serial(segment: &Path) -> Option<Timestamp> {
    let mut head = Vec::new();
    File::open(segment).ok()?.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
    serial_of(head.trim_ascii_start())
}

/// The highest serial in the text of a file.
pub(crate) fn last_serial_in(text: &[u8]) -> Option<Timestamp> {
    text.rsplit(|byte| *byte == b'\n').find_map(serial_of)
}

/// The text of a file. One that was dropped meanwhile has none.
pub(crate) fn read(segment: &Path) -> io::Result<Vec<u8>> {
    let file = match File::open(segment) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        file => file?,
    };
    let mut bytes = Vec::new();
    file.take(SEGMENT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}
