//! The log on disk: a sequence of segments, read once at startup and then only appended to.
//!
//! The journal is a history of operations (entries, votes, truncations, purges). Nothing in it is
//! ever changed in place, and replaying it yields the current log. Each segment starts with a
//! summary of the state so far, so that earlier segments can be deleted as soon as all their
//! entries are in a snapshot.

use super::crypt::RaftKey;
use super::disk::Disk;
use super::error::LogError;
use super::progress::{self, Position, ProgressFile};
use super::segment::{self, SegmentContent, SegmentWriter};
use super::snapshot;
use super::types::{Entry, LogId, Vote};
use super::wire::{Record, WireEntry, log_id_from_wire, log_id_to_wire};
use shoal_model::codec;
use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{io, iter};

/// The log as it stands after playing back the journal. Entries stay in memory until they are
/// purged: followers and `apply` read them from there, never from the disk.
#[derive(Debug, Default)]
pub(crate) struct LogImage {
    pub(crate) entries: VecDeque<Entry>,
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    pub(crate) purged: Option<LogId>,
    /// Bytes of the commands in `entries`.
    pub(crate) command_bytes: usize,
}

impl LogImage {
    /// The id of the last entry, purged or not.
    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        self.entries.back().map(|entry| entry.log_id).or(self.purged)
    }

    /// The index that the next entry gets.
    pub(crate) fn next_index(&self) -> u64 {
        self.last_log_id().map_or(0, |id| id.index + 1)
    }

    /// Adds an entry.
    pub(crate) fn push(&mut self, entry: Entry) {
        self.command_bytes += command_bytes(&entry);
        self.entries.push_back(entry);
    }

    /// Drops the entries after `last`.
    pub(crate) fn truncate_after(&mut self, last: Option<&LogId>) {
        let keep_to = last.map_or(0, |id| id.index + 1);
        while self.entries.back().is_some_and(|entry| entry.log_id.index >= keep_to) {
            if let Some(entry) = self.entries.pop_back() {
                self.command_bytes -= command_bytes(&entry);
            }
        }
    }

    /// Drops entries up to `upto`.
    pub(crate) fn purge(&mut self, upto: LogId) {
        while self.entries.front().is_some_and(|entry| entry.log_id.index <= upto.index) {
            if let Some(entry) = self.entries.pop_front() {
                self.command_bytes -= command_bytes(&entry);
            }
        }
        if self.purged.is_none_or(|purged| purged.index < upto.index) {
            self.purged = Some(upto);
        }
    }

    /// Returns the total size of the commands in the entries after `index`.
    pub(crate) fn bytes_behind(&self, index: u64) -> usize {
        // The entries up to this index have mostly been purged, so it is cheaper to count those and
        // subtract them.
        let before: usize = self.range(0, index + 1).map(command_bytes).sum();
        self.command_bytes - before
    }

    /// Returns the index of the last entry that is followed by at least `bytes_kept` bytes of
    /// commands.
    pub(crate) fn surplus(&self, bytes_kept: usize) -> Option<u64> {
        let mut left = self.command_bytes;
        let surplus = self.entries.iter().take_while(|entry| {
            left -= command_bytes(entry);
            left >= bytes_kept
        });
        surplus.last().map(|entry| entry.log_id.index)
    }

    /// Returns the entries in `[start, end)` that the log has.
    pub(crate) fn range(&self, start: u64, end: u64) -> impl Iterator<Item = &Entry> {
        let first = self.entries.front().map_or(0, |entry| entry.log_id.index);
        let skip = usize::try_from(start.saturating_sub(first)).unwrap_or(usize::MAX);
        let end = usize::try_from(end.saturating_sub(first)).unwrap_or(usize::MAX);
        let end = end.min(self.entries.len());
        self.entries.range(skip.min(end)..end)
    }

    /// Rebuilds the log by replaying `segments`.
    ///
    /// The first segments may have been deleted, and a purge can end in the middle of a segment. So
    /// all entries up to the last purged one are ignored, and all later entries must be present.
    fn replay(segments: &[ReadSegment]) -> Result<Self, LogError> {
        let records = segments.iter().flat_map(|segment| &segment.content.records);
        let mut image = Self {
            purged: records.filter_map(purge_point).max_by_key(|id| id.index),
            ..Self::default()
        };
        for segment in segments {
            for record in &segment.content.records {
                image.play(&segment.path, record)?;
            }
        }
        Ok(image)
    }

    fn play(&mut self, path: &Path, record: &Record) -> Result<(), LogError> {
        match record {
            Record::State { vote, committed, .. } => {
                self.vote = vote.map(Into::into);
                self.committed = log_id_from_wire(*committed);
            }
            Record::Vote(vote) => self.vote = Some((*vote).into()),
            Record::Committed(id) => self.committed = log_id_from_wire(*id),
            Record::Entry(entry) => self.play_entry(path, entry)?,
            Record::TruncateAfter(last) => self.truncate_after(log_id_from_wire(*last).as_ref()),
            Record::Purge(_) => {}
        }
        Ok(())
    }

    fn play_entry(&mut self, path: &Path, entry: &WireEntry) -> Result<(), LogError> {
        let found = entry.log_id().index;
        if self.purged.is_some_and(|purged| found <= purged.index) {
            return Ok(());
        }
        if found != self.next_index() {
            return Err(LogError::Gap {
                path: path.to_owned(),
                last: self.next_index().saturating_sub(1),
                found,
            });
        }
        let entry = entry.clone().into_entry();
        self.push(entry.map_err(|err| LogError::Damaged {
            path: path.to_owned(),
            offset: 0,
            reason: err.to_string(),
        })?);
        Ok(())
    }
}

fn purge_point(record: &Record) -> Option<LogId> {
    match record {
        Record::State { purged, .. } => log_id_from_wire(*purged),
        Record::Purge(upto) => Some((*upto).into()),
        Record::Vote(_) | Record::Committed(_) | Record::Entry(_) | Record::TruncateAfter(_) => {
            None
        }
    }
}

fn command_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        super::types::Payload::Normal(proposal) => proposal.commands.bytes_len(),
        super::types::Payload::Blank | super::types::Payload::Membership(_) => 0,
    }
}

/// The state that is written at the start of each new segment. It is kept alongside the writer.
#[derive(Debug, Clone, Copy, Default)]
struct SegmentPreamble {
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    /// The index of the next entry. It is stored only in the `progress` file.
    next_index: u64,
}

impl SegmentPreamble {
    fn of(image: &LogImage) -> Self {
        let LogImage { vote, committed, purged, .. } = *image;
        Self { vote, committed, purged, next_index: image.next_index() }
    }

    fn record(&self) -> Record {
        Record::State {
            vote: self.vote.as_ref().map(Into::into),
            committed: log_id_to_wire(self.committed.as_ref()),
            purged: log_id_to_wire(self.purged.as_ref()),
        }
    }

    fn note(&mut self, record: &Record) {
        match record {
            Record::Vote(vote) => self.vote = Some((*vote).into()),
            Record::Committed(id) => self.committed = log_id_from_wire(*id),
            Record::Purge(upto) => {
                let upto = LogId::from(*upto);
                self.purged = Some(upto);
                self.next_index = self.next_index.max(upto.index + 1);
            }
            Record::Entry(entry) => self.next_index = entry.log_id().index + 1,
            Record::TruncateAfter(last) => {
                let kept = log_id_from_wire(*last).map_or(0, |id| id.index + 1);
                self.next_index = self.next_index.min(kept);
            }
            Record::State { .. } => {}
        }
    }
}

/// The writing end of the log. Used by one thread or task.
pub(crate) struct Journal {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    key: RaftKey,
    writer: SegmentWriter,
    progress: ProgressFile,
    number: u64,
    /// Size of a segment, unless one frame needs more.
    segment_bytes: u64,
    carried: SegmentPreamble,
    /// The highest entry index in each existing segment, or `None` for a segment without entries.
    segments: BTreeMap<u64, Option<u64>>,
}

impl Journal {
    /// Reads the log in `directory` and starts a new segment, because a file is only written by the
    /// process that created it. If the last segment is less than half full, the new segment
    /// replaces it, so that repeated restarts don't accumulate files.
    ///
    /// `snapshot` is the last entry covered by the log's snapshot. A damaged log is never written
    /// to.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        directory: &Path,
        key: &RaftKey,
        segment_bytes: u64,
        snapshot: Option<LogId>,
    ) -> Result<(Self, LogImage), LogError> {
        let read = read_segments(&*disk, directory, key)?;
        let image = LogImage::replay(&read)?;
        check_complete(&*disk, directory, (&read, &image), snapshot)?;
        let progress = ProgressFile::open(&*disk, directory);
        let carried = SegmentPreamble::of(&image);
        let (number, first) = match read.last() {
            None => (0, vec![carried.record()]),
            Some(last) if last.end() <= segment_bytes / 2 => {
                (last.number, last.rewritten(&carried))
            }
            Some(last) => {
                last.complete(&*disk).map_err(|err| LogError::io("write", &last.path, err))?;
                (last.number + 1, vec![carried.record()])
            }
        };
        let writer = encode(&first)
            .and_then(|body| {
                let size = segment_bytes.max(segment::size_for(&[body.len()]));
                SegmentWriter::create(&*disk, directory, number, size, key, &body)
            })
            .map_err(|err| LogError::io("create a segment in", directory, err))?;
        let mut segments: BTreeMap<u64, Option<u64>> = read
            .iter()
            .map(|segment| (segment.number, highest_entry(&segment.content.records)))
            .collect();
        segments.insert(number, highest_entry(&first));
        let mut journal = Self {
            disk,
            directory: directory.to_owned(),
            key: key.clone(),
            writer,
            progress,
            number,
            segment_bytes,
            carried,
            segments,
        };
        journal.note_new_segment();
        journal
            .delete_purged()
            .map_err(|err| LogError::io("delete a segment in", directory, err))?;
        Ok((journal, image))
    }

    /// Writes records as one frame; they are durable after [`Self::sync`].
    pub(crate) fn write(&mut self, records: &[Record]) -> io::Result<()> {
        let body = encode(records)?;
        if !self.writer.fits(body.len()) {
            self.rotate(body.len())?;
        }
        records.iter().for_each(|record| self.carried.note(record));
        let highest = self.segments.entry(self.number).or_default();
        *highest = (*highest).max(highest_entry(records));
        self.writer.write(&body)
    }

    /// Makes everything written durable.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        self.writer.sync()?;
        self.note_progress();
        Ok(())
    }

    /// Records the log's position in the file `progress`. Call it only when everything written is
    /// durable.
    fn note_progress(&mut self) {
        let extent = self.writer.extent();
        let next_index = self.carried.next_index;
        self.progress.note(&Position { segment: self.number, extent, next_index });
    }

    fn note_new_segment(&mut self) {
        self.note_progress();
        self.progress.sync();
    }

    /// Deletes segments whose entries were all purged. Call it after the purge is durable.
    pub(crate) fn delete_purged(&mut self) -> io::Result<()> {
        let Some(purged) = self.carried.purged else {
            return Ok(());
        };
        let mut deleted = false;
        while let Some((&number, &highest)) = self.segments.first_key_value() {
            if number == self.number || highest.is_some_and(|highest| highest > purged.index) {
                break;
            }
            self.disk.remove(&self.directory.join(segment::file_name(number)))?;
            self.segments.remove(&number);
            deleted = true;
        }
        if deleted { self.disk.sync_dir(&self.directory) } else { Ok(()) }
    }

    /// Starts the next segment. The previous one must be durable before the next one exists.
    fn rotate(&mut self, body_bytes: usize) -> io::Result<()> {
        self.writer.sync()?;
        let state = encode(&[self.carried.record()])?;
        let number = self.number + 1;
        let size = self.segment_bytes.max(segment::size_for(&[state.len(), body_bytes]));
        let disk = &*self.disk;
        let directory = &self.directory;
        let writer = SegmentWriter::create(disk, directory, number, size, &self.key, &state)?;
        self.writer = writer;
        self.number = number;
        self.segments.insert(number, None);
        self.note_new_segment();
        Ok(())
    }
}

/// Fails unless `directory` has a segment or a snapshot. Call it for a member that has run before,
/// because an empty directory would otherwise open as an empty log.
pub fn require_log(disk: &dyn Disk, directory: &Path) -> Result<(), LogError> {
    let names = match disk.list(directory) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => Vec::new(),
        listed => listed.map_err(|err| LogError::io("list", directory, err))?,
    };
    let is_of_log =
        |name: &String| name == snapshot::FILE_NAME || segment::parse_file_name(name).is_some();
    if names.iter().any(is_of_log) {
        return Ok(());
    }
    Err(LogError::Missing { path: directory.to_owned() })
}

/// Detects data loss that leaves every remaining file readable.
fn check_complete(
    disk: &dyn Disk,
    directory: &Path,
    (segments, image): (&[ReadSegment], &LogImage),
    snapshot: Option<LogId>,
) -> Result<(), LogError> {
    let end = segments.last().map(|last| Position {
        segment: last.number,
        extent: last.content.extent,
        next_index: image.next_index(),
    });
    progress::check(disk, directory, end)?;
    let index = |id: Option<LogId>| id.map(|id| id.index);
    let covered = index(snapshot);
    let reached = covered.max(index(image.last_log_id()));
    let lacking = [
        index(image.purged).filter(|purged| Some(*purged) > covered),
        index(image.committed).filter(|committed| Some(*committed) > reached),
        // A snapshot without any segment is valid only as the initial snapshot of a recovered
        // cluster, which has term 0.
        index(snapshot.filter(|id| segments.is_empty() && id.leader_id.term > 0)),
    ];
    match lacking.into_iter().flatten().max() {
        Some(index) => Err(LogError::Incomplete { path: directory.to_owned(), index }),
        None => Ok(()),
    }
}

/// A segment as it is found on the disk at startup.
struct ReadSegment {
    number: u64,
    path: PathBuf,
    content: SegmentContent,
}

impl ReadSegment {
    /// Returns the offset at which the segment's last complete record ends.
    fn end(&self) -> u64 {
        let frame = self.content.last_frame.as_ref();
        frame.map_or(0, |frame| frame.end)
    }

    /// Returns this segment's records, without those made obsolete by `carried` or by later
    /// records.
    fn rewritten(&self, carried: &SegmentPreamble) -> Vec<Record> {
        let purged = carried.purged.map(|purged| purged.index);
        let is_needed = |record: &&Record| match record {
            Record::Entry(entry) => Some(entry.log_id().index) > purged,
            Record::TruncateAfter(_) => true,
            Record::State { .. } | Record::Vote(_) | Record::Committed(_) | Record::Purge(_) => {
                false
            }
        };
        let records = self.content.records.iter().filter(is_needed);
        iter::once(carried.record()).chain(records.cloned()).collect()
    }

    /// Truncates an incomplete last record, or else makes the last record durable. No other record
    /// can be incomplete, because a frame is written only after the previous one was synced.
    fn complete(&self, disk: &dyn Disk) -> io::Result<()> {
        match (self.content.torn_at, &self.content.last_frame) {
            (Some(at), _) => segment::cut(disk, &self.path, at),
            (None, Some(frame)) => segment::make_durable(disk, &self.path, frame.clone()),
            (None, None) => Ok(()),
        }
    }
}

fn read_segments(
    disk: &dyn Disk,
    directory: &Path,
    key: &RaftKey,
) -> Result<Vec<ReadSegment>, LogError> {
    let names = disk.list(directory).map_err(|err| LogError::io("list", directory, err))?;
    let numbers: Vec<u64> =
        names.iter().filter_map(|name| segment::parse_file_name(name)).collect();
    let mut segments = Vec::with_capacity(numbers.len());
    for (place, &number) in numbers.iter().enumerate() {
        if place > 0 && number != numbers[place - 1] + 1 {
            let missing = directory.join(segment::file_name(numbers[place - 1] + 1));
            return Err(LogError::Missing { path: missing });
        }
        let path = directory.join(segment::file_name(number));
        let is_last = place + 1 == numbers.len();
        let content = segment::read(disk, &path, number, is_last, key)?;
        if let Some(at) = content.torn_at {
            tracing::warn!(path = %path.display(), offset = at, "the log ends in an incomplete record, which is dropped");
        }
        segments.push(ReadSegment { number, path, content });
    }
    Ok(segments)
}

fn highest_entry(records: &[Record]) -> Option<u64> {
    let indexes = records.iter().filter_map(|record| match record {
        Record::Entry(entry) => Some(entry.log_id().index),
        Record::State { .. }
        | Record::Vote(_)
        | Record::Committed(_)
        | Record::TruncateAfter(_)
        | Record::Purge(_) => None,
    });
    indexes.max()
}

fn encode(records: &[Record]) -> io::Result<Vec<u8>> {
    codec::encode(records).map_err(io::Error::other)
}
