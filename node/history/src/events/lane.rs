//! A directory of numbered files with one record on each line, of which the oldest is dropped. All calls block.
//!
//! Nothing is synced, so that no container's disk waits for it. A line that is torn or damaged is skipped.

use super::query::Query;
use super::record::Record;
use shoal_model::Timestamp;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// No file is larger.
pub(super) const SEGMENT_BYTES_MAX: u64 = 512 << 10;
/// How far the time of an event, by the leader's clock, may be ahead of the time at which it was written.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(600);

/// The writing end.
pub(super) struct Lane {
    directory: PathBuf,
    segments_max: usize,
    /// The newest file and its size. `None` at first, and after a failure.
    open: Option<(File, u64)>,
}

impl Lane {
    pub(super) fn new(directory: PathBuf, bytes_max: u64) -> Self {
        Self { directory, segments_max: (bytes_max / SEGMENT_BYTES_MAX) as usize, open: None }
    }

    pub(super) fn last_serial(&self) -> Option<Timestamp> {
        let (_, newest) = segments(&self.directory).ok()?.pop()?;
        last_serial_in(&fs::read(newest).ok()?)
    }

    /// `line` ends with its line feed.
    pub(super) fn append(&mut self, line: &[u8]) -> io::Result<()> {
        let needed = line.len() as u64;
        let (mut file, bytes) = match self.open.take() {
            Some((file, bytes)) if bytes + needed < SEGMENT_BYTES_MAX => (file, bytes),
            _ => self.open_with_room(needed)?,
        };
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
pub(super) fn segments(directory: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let entries = match fs::read_dir(directory) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let numbered = |path: PathBuf| Some((path.file_stem()?.to_str()?.parse().ok()?, path));
    let mut segments: Vec<_> = entries.flatten().filter_map(|it| numbered(it.path())).collect();
    segments.sort();
    Ok(segments)
}

/// The highest serial in the text of a file.
fn last_serial_in(text: &[u8]) -> Option<Timestamp> {
    let mut lines = text.rsplit(|byte| *byte == b'\n');
    lines.find_map(|line| serde_json::from_slice(line).ok()).map(|record: Record| record.serial)
}

/// The records of one file that `query` asks for. A file that was dropped meanwhile has none.
pub(super) fn read(segment: &Path, query: &Query) -> io::Result<Vec<Record>> {
    let file = match File::open(segment) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        file => file?,
    };
    let written = Timestamp::from(file.metadata()?.modified()?);
    if Some(written.plus(CLOCK_SKEW_MAX)) < query.since {
        return Ok(Vec::new());
    }
    let mut bytes = Vec::new();
    file.take(SEGMENT_BYTES_MAX).read_to_end(&mut bytes)?;
    // The file's time says nothing about its serials, which are ahead of a clock that was set back.
    if query.after.is_some() && last_serial_in(&bytes) <= query.after {
        return Ok(Vec::new());
    }
    let text = String::from_utf8_lossy(&bytes);
    // Searching is much cheaper than parsing. JSON escapes nothing in the name of a service or a stack.
    let name = query.service.as_deref().or(query.stack.as_deref()).unwrap_or_default();
    let lines = text.lines().filter(|line| line.contains(name));
    let records = lines.filter_map(|line| serde_json::from_str(line).ok());
    Ok(records.filter(|record| query.matches(record)).collect())
}
