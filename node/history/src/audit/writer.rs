//! The thread that writes the journals.

use super::budget::Budget;
use super::open::OpenRequests;
use super::record::{JOURNALS, Record, line};
use crate::lane::Lane;
use parking_lot::Mutex;
use shoal_model::Timestamp;
use shoal_wire::v1::audit::{AuditJournal, AuditKind, AuditOutcome};
use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::{OwnedSemaphorePermit, oneshot, watch};

/// How often the files are synced. A request that has been open for longer than this gets a
/// separate record for its start.
const PERIOD: Duration = Duration::from_secs(1);
const SUMMARY_PERIOD: Duration = Duration::from_mins(5);
/// The maximum number of action records that are buffered in memory while the disk can't be
/// written.
const BACKLOG_RECORDS_MAX: usize = 4_096;

/// A message to the writer thread. A permit in a message represents its sender's slot in the queue.
pub(super) enum Message {
    /// Reports that a request has begun, or adds details to an open request.
    Open { number: u64, record: Box<Record>, _space: Option<OwnedSemaphorePermit> },
    /// Writes a record. If `number` is set, the record also marks that request as finished.
    Write { number: Option<u64>, record: Box<Record>, _space: Option<OwnedSemaphorePermit> },
    /// A flush request, which is acknowledged once all earlier messages have been written.
    Flush { with_summaries: bool, done: oneshot::Sender<()> },
}

/// The state that the writer thread shares with the log's producers and readers.
#[derive(Debug, Default)]
pub(super) struct Shared {
    pub(super) directory: PathBuf,
    /// All records up to this serial are in the files.
    pub(super) newest: watch::Sender<Timestamp>,
    /// Records that were lost since the daemon started.
    pub(super) lost: AtomicU64,
    /// The number of refusals that were dropped because the queue was full, and that no record has
    /// reported yet.
    pub(super) skipped: AtomicU64,
    /// Why the last write has failed.
    pub(super) problem: Mutex<Option<String>>,
}

pub(super) struct Writer {
    shared: Arc<Shared>,
    journals: [Lane; 4],
    open: OpenRequests,
    budget: Budget,
    backlog: VecDeque<Record>,
    started: Instant,
    summarized: Instant,
    serial: Timestamp,
    /// How many of the lost records have already been reported in a record.
    told_lost: u64,
    is_dirty: bool,
}

impl Writer {
    /// Runs until all senders are gone.
    pub(super) fn run(shared: Arc<Shared>, messages: &Receiver<Message>) {
        let mut writer = Self::recover(shared);
        let mut due = Instant::now() + PERIOD;
        loop {
            let wait = due.saturating_duration_since(Instant::now());
            match messages.recv_timeout(if writer.is_idle() { Duration::MAX } else { wait }) {
                Ok(message) => writer.receive(message),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            if Instant::now() >= due {
                writer.tick();
                due = Instant::now() + PERIOD;
            }
        }
    }

    fn recover(shared: Arc<Shared>) -> Self {
        let journals = JOURNALS.map(|(journal, bytes_max)| {
            Lane::new(shared.directory.join(journal.as_str()), bytes_max).durable()
        });
        // Serial numbers keep increasing even if the clock was set back.
        let serial = journals.iter().filter_map(Lane::last_serial).max().unwrap_or_default();
        shared.newest.send_replace(serial);
        let (open, unfinished) = OpenRequests::recover(&shared.directory);
        let mut writer = Self {
            shared,
            journals,
            open,
            budget: Budget::default(),
            backlog: VecDeque::new(),
            started: Instant::now(),
            summarized: Instant::now(),
            serial,
            told_lost: 0,
            is_dirty: false,
        };
        for record in unfinished {
            let reason = Some("daemon ended".to_owned());
            writer.write(Record { outcome: AuditOutcome::Unknown, reason, ..record });
        }
        let rewritten = writer.open.rewrite();
        writer.note_failure(rewritten);
        writer
    }

    fn is_idle(&self) -> bool {
        !self.is_dirty
            && self.open.is_empty()
            && self.backlog.is_empty()
            && !self.budget.is_in_use()
    }

    fn receive(&mut self, message: Message) {
        match message {
            Message::Open { number, record, .. } => {
                let noted = self.open.note(number, record.bounded());
                self.is_dirty = true;
                self.note_failure(noted);
            }
            Message::Write { number, record, .. } => {
                let begun = number.and_then(|number| self.open.get(number)?.begun);
                self.write(Record { begun, ..record.bounded() });
                if let Some(number) = number {
                    let closed = self.open.close(number);
                    self.note_failure(closed);
                }
            }
            Message::Flush { with_summaries, done } => {
                if with_summaries {
                    self.summarize();
                }
                // An error is ignored, because the caller may have stopped waiting.
                done.send(()).unwrap_or_default();
            }
        }
    }

    fn tick(&mut self) {
        let now = Instant::now();
        for (number, record) in self.open.untold(now.checked_sub(PERIOD).unwrap_or(now)) {
            self.write(Record { outcome: AuditOutcome::Begun, ..record.clone() });
            let noted = self.open.note(number, Record { begun: Some(self.serial), ..record });
            self.note_failure(noted);
        }
        if self.summarized.elapsed() >= SUMMARY_PERIOD {
            self.summarize();
        }
        self.drain();
        let lost = self.shared.lost.load(Ordering::Relaxed);
        if self.backlog.is_empty() && lost > self.told_lost {
            let count = lost - std::mem::replace(&mut self.told_lost, lost);
            self.keep(own_record("lose records", AuditOutcome::Failed, count));
        }
        if std::mem::take(&mut self.is_dirty) {
            let synced = self.journals.iter_mut().try_for_each(Lane::sync);
            let synced = synced.and_then(|()| self.open.sync());
            self.note_failure(synced);
        }
        // Only a write shows that a disk has space again, so the file of open requests is rewritten
        // as a test.
        if self.backlog.is_empty() && self.shared.problem.lock().is_some() {
            self.is_dirty = true;
            if self.open.rewrite().is_ok() {
                *self.shared.problem.lock() = None;
            }
        }
    }

    fn uptime(&self) -> Timestamp {
        Timestamp::from_unix(self.started.elapsed())
    }

    fn summarize(&mut self) {
        self.summarized = Instant::now();
        let mut summaries = self.budget.summaries(self.uptime());
        let skipped = self.shared.skipped.swap(0, Ordering::Relaxed);
        summaries.extend(
            (skipped > 0).then(|| own_record("count refusals", AuditOutcome::Refused, skipped)),
        );
        for mut summary in summaries {
            if summary.journal() == AuditJournal::Actions {
                summary.reason = Some("kept as excess".to_owned());
            }
            self.keep(Record { time: SystemTime::now().into(), begun: None, ..summary });
        }
    }

    /// Writes a record to its journal if it is within its rate limit. An action over the limit goes
    /// to the `Excess` journal instead.
    fn write(&mut self, record: Record) {
        let now = self.uptime();
        if self.budget.admits(&record, line(&record).len(), now) {
            self.keep(record);
        } else if record.journal() == AuditJournal::Actions {
            self.append_or_lose(AuditJournal::Excess, record);
        }
    }

    fn keep(&mut self, record: Record) {
        match record.journal() {
            AuditJournal::Actions if self.backlog.len() < BACKLOG_RECORDS_MAX => {
                self.backlog.push_back(record);
                self.drain();
            }
            journal => self.append_or_lose(journal, record),
        }
    }

    fn drain(&mut self) {
        while let Some(mut record) = self.backlog.pop_front() {
            if !self.append(AuditJournal::Actions, &mut record) {
                return self.backlog.push_front(record);
            }
        }
    }

    fn append_or_lose(&mut self, journal: AuditJournal, mut record: Record) {
        if !self.append(journal, &mut record) {
            self.shared.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Appends a record to a journal. Returns whether the write succeeded.
    fn append(&mut self, journal: AuditJournal, record: &mut Record) -> bool {
        let now = Timestamp::from(SystemTime::now()).max(record.time);
        self.serial = now.max(self.serial.plus(Duration::from_nanos(1)));
        record.serial = self.serial;
        self.is_dirty = true;
        let written = self.journals[journal as usize].append(&line(record));
        let is_written = written.is_ok();
        if is_written {
            self.shared.newest.send_replace(self.serial);
        }
        self.note_failure(written);
        is_written
    }

    fn note_failure(&self, outcome: io::Result<()>) {
        let Err(err) = outcome else { return };
        if self.shared.problem.lock().replace(err.to_string()).is_none() {
            tracing::error!(%err, "failed to write the audit log; free some disk space");
        }
    }
}

/// Creates a record about the audit log itself.
fn own_record(action: &str, outcome: AuditOutcome, count: u64) -> Record {
    Record {
        time: SystemTime::now().into(),
        kind: AuditKind::Log,
        action: action.to_owned(),
        outcome,
        count: Some(count),
        ..Record::default()
    }
}
