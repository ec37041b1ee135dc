//! Model-based tests of the journal: after any sequence of writes, truncations, purges and
//! deletions, reopening it yields the same log.

use crate::journal::{Journal, LogImage};
use crate::segment::{self, SegmentWriter};
use crate::types::{Entry, LeaderId, LogId, Payload, Proposal, Vote};
use crate::wire::Record;
use crate::{Disk as _, LogError, RaftKey, RealDisk, progress};
use bytes::Bytes;
use proptest::prelude::*;
use shoal_model::RaftNodeId;
use std::collections::BTreeMap;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use tempfile::TempDir;

/// Space for a dozen small frames, so that segments follow each other quickly.
const SEGMENT_BYTES: u64 = 8 << 10;
const BLOCK: usize = 512;

#[derive(Debug, Clone)]
enum Step {
    /// Appends that many entries, with commands of that many bytes.
    Append(u64, usize),
    /// Drops that many entries from the end.
    Truncate(u64),
    /// Drops that many entries from the front.
    Purge(u64),
    /// Simulates installing a snapshot that ends this many entries beyond the end of the log.
    Install(u64),
    Vote,
    Reopen,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        6 => (1..20u64, 0..1_500usize).prop_map(|(count, bytes)| Step::Append(count, bytes)),
        2 => (1..15u64).prop_map(Step::Truncate),
        3 => (1..30u64).prop_map(Step::Purge),
        1 => (1..50u64).prop_map(Step::Install),
        1 => Just(Step::Vote),
        2 => Just(Step::Reopen),
    ];
    proptest::collection::vec(step, 1..40)
}

/// A journal, and the log that it should hold.
struct Log {
    dir: TempDir,
    journal: Journal,
    term: u64,
    entries: Vec<Entry>,
    purged: Option<LogId>,
    vote: Option<Vote>,
}

fn log_id(term: u64, index: u64) -> LogId {
    let node_id = RaftNodeId(1);
    let leader_id = LeaderId { term, node_id };
    LogId { leader_id, index }
}

fn open(dir: &TempDir) -> Result<(Journal, LogImage), LogError> {
    let key = RaftKey::from_bytes([5; 32]);
    // These tests purge entries without taking a snapshot, so pretend that a snapshot covers every
    // entry.
    let snapshot = Some(log_id(0, u64::MAX));
    Journal::open(Arc::new(RealDisk), dir.path(), &key, SEGMENT_BYTES, snapshot)
}

impl Log {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (journal, _) = open(&dir).unwrap();
        Self { dir, journal, term: 1, entries: Vec::new(), purged: None, vote: None }
    }

    fn id(&self, index: u64) -> LogId {
        log_id(self.term, index)
    }

    fn last(&self) -> Option<LogId> {
        self.entries.last().map(|entry| entry.log_id).or(self.purged)
    }

    fn write(&mut self, records: &[Record]) {
        self.journal.write(records).unwrap();
        self.journal.sync().unwrap();
    }

    fn append(&mut self, count: u64, bytes: usize) {
        let first = self.last().map_or(0, |last| last.index + 1);
        for index in first..first + count {
            let proposal = Proposal { level: 1, commands: Bytes::from(vec![7; bytes]).into() };
            let entry = Entry { log_id: self.id(index), payload: Payload::Normal(proposal) };
            self.write(&[Record::Entry((&entry).into())]);
            self.entries.push(entry);
        }
    }

    fn purge(&mut self, upto: LogId) {
        self.write(&[Record::Purge((&upto).into())]);
        self.journal.delete_purged().unwrap();
        self.entries.retain(|entry| entry.log_id.index > upto.index);
        self.purged = Some(upto);
    }

    fn reopen(&mut self) {
        let (journal, image) = open(&self.dir).unwrap();
        self.journal = journal;
        assert!(image.entries.iter().eq(&self.entries));
        assert_eq!(image.purged, self.purged);
        assert_eq!(image.vote, self.vote);
        assert_eq!(image.last_log_id(), self.last());
    }

    fn step(&mut self, step: &Step) {
        match *step {
            Step::Append(count, bytes) => self.append(count, bytes),
            Step::Truncate(count) => {
                let keep = self.entries.len().saturating_sub(count as usize);
                self.entries.truncate(keep);
                // Replacements for the dropped entries come from another leader.
                self.term += 1;
                let last = self.last().as_ref().map(Into::into);
                self.write(&[Record::TruncateAfter(last)]);
            }
            Step::Purge(count) => {
                let upto = self.entries.iter().take(count as usize).next_back();
                if let Some(upto) = upto.map(|entry| entry.log_id) {
                    self.purge(upto);
                }
            }
            Step::Install(distance) => {
                let last = self.last().map_or(0, |last| last.index);
                self.purge(self.id(last + distance));
            }
            Step::Vote => {
                self.term += 1;
                let vote = Vote { leader_id: self.id(0).leader_id, committed: true };
                self.write(&[Record::Vote((&vote).into())]);
                self.vote = Some(vote);
            }
            Step::Reopen => self.reopen(),
        }
    }
}

#[test]
fn log_without_its_first_segment_is_read() {
    let mut log = Log::new();
    log.append(20, 100);
    log.reopen();
    log.append(200, 100);
    // Purge up to the middle of a segment. That is the usual case, because some entries are kept
    // after a snapshot.
    log.purge(log.id(150));
    assert!(!log.dir.path().join(segment::file_name(0)).exists());
    log.reopen();
    log.append(1, 100);
    log.reopen();
}

#[test]
fn log_without_its_first_segment_is_read_when_entries_were_replaced() {
    let mut log = Log::new();
    log.append(60, 100);
    log.step(&Step::Truncate(50));
    log.append(200, 100);
    log.purge(log.id(100));
    assert!(!log.dir.path().join(segment::file_name(0)).exists());
    log.reopen();
}

#[test]
fn many_starts_leave_no_more_files_than_one() {
    let mut log = Log::new();
    for _ in 0..20 {
        log.append(1, 10);
        log.reopen();
    }
    assert_eq!(
        RealDisk.list(log.dir.path()).unwrap(),
        [&segment::file_name(0), progress::FILE_NAME]
    );
}

#[test]
fn missing_segment_is_named() {
    let mut log = Log::new();
    log.append(200, 100);
    let second = log.dir.path().join(segment::file_name(1));
    std::fs::remove_file(&second).unwrap();
    let error = open(&log.dir).err();
    assert!(matches!(error, Some(LogError::Missing { path }) if path == second));
}

/// The files of `log` by their names.
fn files(log: &Log) -> BTreeMap<String, Vec<u8>> {
    let names = RealDisk.list(log.dir.path()).unwrap().into_iter();
    names.map(|name| (name.clone(), std::fs::read(log.dir.path().join(name)).unwrap())).collect()
}

/// Gives the file `name` the content `content`, and checks that `log` is then rejected as damaged
/// and left untouched. Restores the file afterwards.
fn assert_damage(log: &Log, name: &str, content: Option<&[u8]>, what: &str) {
    let path = log.dir.path().join(name);
    let sound = std::fs::read(&path).unwrap();
    match content {
        Some(content) => std::fs::write(&path, content).unwrap(),
        None => std::fs::remove_file(&path).unwrap(),
    }
    let before = files(log);
    let error = open(&log.dir).err();
    assert!(error.as_ref().is_some_and(LogError::is_damage), "{name}, {what}: {error:?}");
    assert!(files(log) == before, "{name}, {what}: the damaged log was changed");
    std::fs::write(&path, sound).unwrap();
}

#[test]
fn no_segment_loses_anything_unnoticed() {
    let mut log = Log::new();
    log.append(36, 100);
    log.step(&Step::Vote);
    let mut segments = files(&log);
    segments.remove(progress::FILE_NAME);
    assert_eq!(segments.len(), 3);
    for (name, sound) in &segments {
        assert_damage(&log, name, None, "removed");
        let used = sound.iter().rposition(|byte| *byte != 0).unwrap();
        for at in (0..used).step_by(BLOCK) {
            assert_damage(&log, name, Some(&sound[..at]), &format!("cut at {at}"));
            let mut zeroed = sound.clone();
            zeroed[at..].fill(0);
            assert_damage(&log, name, Some(&zeroed), &format!("zeros from {at}"));
        }
        // Try every byte of the segment's header, and a sample of the bytes in the frames.
        for at in (0..84).chain((BLOCK..used).step_by(127)) {
            let mut flipped = sound.clone();
            flipped[at] ^= 1 << (at % 8);
            assert_damage(&log, name, Some(&flipped), &format!("a bit of byte {at}"));
        }
    }
    log.reopen();
}

#[test]
fn entries_are_missed_although_the_last_segment_has_none() {
    let mut log = Log::new();
    log.append(10, 100);
    log.reopen();
    let name = segment::file_name(0);
    let mut zeroed = files(&log).remove(&name).unwrap();
    zeroed[5 * BLOCK..].fill(0);
    assert_damage(&log, &name, Some(&zeroed), "zeros");
    assert_damage(&log, &name, None, "removed");
}

#[test]
fn a_note_of_progress_that_is_old_damaged_or_gone_is_no_damage() {
    let mut log = Log::new();
    let path = log.dir.path().join(progress::FILE_NAME);
    let mut notes = vec![Vec::new(), vec![0x55; 100]];
    for step in [Step::Append(3, 100), Step::Truncate(2), Step::Reopen, Step::Append(30, 100)] {
        log.step(&step);
        notes.push(std::fs::read(&path).unwrap());
    }
    log.step(&Step::Truncate(10));
    for note in notes.iter().rev() {
        std::fs::write(&path, note).unwrap();
        log.reopen();
    }
    std::fs::remove_file(&path).unwrap();
    log.reopen();
    assert_damage(
        &log,
        files(&log).keys().rfind(|name| name.starts_with("log-")).unwrap(),
        None,
        "removed",
    );
}

#[test]
fn a_newer_format_is_no_damage() {
    let log = Log::new();
    let path = log.dir.path().join(segment::file_name(0));
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[8] = 2;
    let head = crate::with_crc(bytes[..80].to_vec());
    bytes[..84].copy_from_slice(&head);
    std::fs::write(&path, bytes).unwrap();
    let error = open(&log.dir).err().unwrap();
    assert!(matches!(error, LogError::UnknownFormat { format: 2, .. }) && !error.is_damage());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn start_finds_the_log_as_it_was(steps in steps()) {
        let mut log = Log::new();
        for step in &steps {
            log.step(step);
        }
        log.reopen();
        log.append(1, 10);
        log.reopen();
    }
}

#[test]
fn interrupted_write_is_told_from_damage_for_every_length() {
    let dir = tempfile::tempdir().unwrap();
    let key = RaftKey::from_bytes([5; 32]);
    let path = dir.path().join(segment::file_name(0));
    for length in 0..=BLOCK {
        let command = Bytes::from(vec![7; 2 * BLOCK + length]);
        let proposal = Proposal { level: 1, commands: command.into() };
        let entry = Entry { log_id: log_id(1, 0), payload: Payload::Normal(proposal) };
        let body = shoal_model::codec::encode(&[Record::Entry((&entry).into())][..]).unwrap();
        SegmentWriter::create(&RealDisk, dir.path(), 0, SEGMENT_BYTES, &key, &body).unwrap();
        let whole = std::fs::read(&path).unwrap();
        let end = whole.iter().rposition(|byte| *byte != 0).unwrap() + 1;
        let read = || segment::read(&RealDisk, &path, 0, true, &key);
        let file = std::fs::File::options().write(true).open(&path).unwrap();
        for block in (BLOCK..end).step_by(BLOCK) {
            file.write_all_at(&[0; BLOCK], block as u64).unwrap();
            let torn = read().unwrap_or_else(|err| panic!("{length}, {block}: {err}"));
            assert_eq!(torn.torn_at, Some(BLOCK as u64), "{length}, {block}");
            file.write_all_at(&whole, 0).unwrap();
            let flipped = [whole[block + 30] ^ 1];
            file.write_all_at(&flipped, block as u64 + 30).unwrap();
            let damaged = read().err();
            assert!(matches!(damaged, Some(LogError::Damaged { .. })), "{length}, {block}");
            file.write_all_at(&whole, 0).unwrap();
        }
    }
}
