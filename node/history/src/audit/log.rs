//! The handle of the audit log.

use super::read::{self, Page, Query};
use super::record::{JOURNALS, Record};
use super::writer::{Message, Shared, Writer};
use crate::lane;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use shoal_model::Timestamp;
use shoal_model::monitoring::alert::Trouble;
use shoal_model::primitives::id::ReceiverId;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_wire::v1::audit::{AuditJournal, AuditOutcome};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fs, io};
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::timeout;

/// The directory of the audit log, below the data root.
const DIRECTORY: &str = "audit";
/// The maximum number of messages queued for the writer. Further messages are counted as lost.
const QUEUE_MESSAGES_MAX: usize = 16_384;
/// The maximum number of queued messages that record the start of a request. Refusals have a
/// separate limit of the same size, so a flood of either kind leaves the rest of the queue for
/// other messages.
const SPACE_MESSAGES: usize = 1_024;
/// How long a request waits for space in the writer's queue. The wait is limited, because a hanging
/// disk must not keep anybody from repairing the cluster.
const SPACE_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long a reader waits for the writer.
const WRITER_WAIT_MAX: Duration = Duration::from_secs(3);

/// A node's audit log. It is cheap to clone, and has neither a thread nor a file before its first
/// record.
#[derive(Debug, Clone)]
pub struct AuditLog(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    shared: Arc<Shared>,
    queue: OnceLock<SyncSender<Message>>,
    requests: AtomicU64,
    beginnings: Arc<Semaphore>,
    refusals: Arc<Semaphore>,
    /// Allows only one page to be read at a time, so that queries use at most one core.
    reading: Arc<Semaphore>,
    deliveries: Mutex<BTreeMap<ReceiverId, Delivery>>,
}

/// The id of a request in progress.
#[derive(Debug, Clone, Copy)]
pub struct RequestId(u64);

/// The delivery progress for one receiver.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// The receiver has all records up to this serial number.
    pub sent: Timestamp,
    pub trouble: Option<Trouble>,
}

/// How full a journal is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalUsage {
    pub journal: AuditJournal,
    pub bytes: u64,
    pub bytes_max: u64,
    /// The serial number of the journal's first record.
    pub oldest: Option<Timestamp>,
}

/// The state of a node's audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogState {
    pub journals: Vec<JournalUsage>,
    /// The serial of the newest record.
    pub newest: Timestamp,
    /// Records that were lost since the daemon started.
    pub lost: u64,
    /// Why records can't be written to the disk.
    pub problem: Option<String>,
    pub deliveries: BTreeMap<ReceiverId, Delivery>,
}

impl AuditLog {
    /// Opens the log below `data_root`. If a log exists, records are added for the requests that
    /// the previous daemon left unfinished.
    pub fn open(data_root: &Path) -> Self {
        let log = Self(Arc::new(Inner {
            shared: Arc::new(Shared { directory: data_root.join(DIRECTORY), ..Shared::default() }),
            queue: OnceLock::new(),
            requests: AtomicU64::new(0),
            beginnings: Arc::new(Semaphore::new(SPACE_MESSAGES)),
            refusals: Arc::new(Semaphore::new(SPACE_MESSAGES)),
            reading: Arc::new(Semaphore::new(1)),
            deliveries: Mutex::default(),
        }));
        if log.directory().exists() {
            log.queue();
        }
        log
    }

    /// Returns the directory that contains the log's files.
    pub fn directory(&self) -> &Path {
        &self.0.shared.directory
    }

    /// Whether this node has ever recorded anything.
    pub fn exists(&self) -> bool {
        self.0.queue.get().is_some()
    }

    /// Records the start of a request. This waits while requests arrive faster than the disk can
    /// write them.
    pub fn begin(&self, record: Record) -> BoxFuture<'_, RequestId> {
        Box::pin(async move {
            let space =
                timeout(SPACE_WAIT_MAX, Arc::clone(&self.0.beginnings).acquire_owned()).await;
            let number = self.0.requests.fetch_add(1, Ordering::Relaxed);
            let space = space.ok().and_then(Result::ok);
            self.send(Message::Open { number, record: Box::new(record), _space: space });
            RequestId(number)
        })
    }

    /// Adds details to a request that is still in progress.
    pub fn amend(&self, RequestId(number): RequestId, record: Record) {
        self.send(Message::Open { number, record: Box::new(record), _space: None });
    }

    /// Queues a record. If `request` is given, the record also marks that request as finished. This
    /// never waits.
    pub fn write(&self, request: Option<RequestId>, record: Record) {
        let mut space = None;
        if request.is_none() && (record.outcome == AuditOutcome::Refused || record.user.is_none()) {
            space = Arc::clone(&self.0.refusals).try_acquire_owned().ok();
            if space.is_none() {
                self.0.shared.skipped.fetch_add(1, Ordering::Relaxed);
                return;
            }
        }
        let number = request.map(|request| request.0);
        if !self.send(Message::Write { number, record: Box::new(record), _space: space }) {
            self.0.shared.lost.fetch_add(1, Ordering::Relaxed);
            *self.0.shared.problem.lock() = Some("the disk is too slow".to_owned());
        }
    }

    /// Waits until all queued records and pending summaries are written, but for a few seconds at
    /// most.
    pub async fn flush(&self) {
        drop(self.written(true).await);
    }

    /// Runs a query. For the first page of a query, pending summaries are written first, even if
    /// they are not due yet.
    ///
    /// # Errors
    /// The disk hangs, or can't be read.
    pub fn read(&self, query: Query) -> BoxFuture<'_, Result<Page, RpcError>> {
        Box::pin(async move {
            self.written(query.after.or(query.before).is_none()).await?;
            let newest = *self.0.shared.newest.borrow();
            self.blocking(move |directory| read::page(directory, &query, newest)).await
        })
    }

    /// Returns a watch on the serial number of the newest record. It changes with each new record.
    pub fn newest(&self) -> watch::Receiver<Timestamp> {
        self.0.shared.newest.subscribe()
    }

    /// Whether the last write has failed.
    pub fn is_failing(&self) -> bool {
        self.0.shared.problem.lock().is_some()
    }

    /// Returns the delivery progress for each receiver. The senders keep this map up to date.
    pub fn deliveries(&self) -> &Mutex<BTreeMap<ReceiverId, Delivery>> {
        &self.0.deliveries
    }

    /// Returns the state of the log, including how full each journal is.
    ///
    /// # Errors
    /// The disk hangs, or can't be read.
    pub fn state(&self) -> BoxFuture<'_, Result<LogState, RpcError>> {
        Box::pin(async move {
            self.written(false).await?;
            let measure = |directory: &Path| -> io::Result<Vec<JournalUsage>> {
                JOURNALS.into_iter().map(|journal| usage(directory, journal)).collect()
            };
            let journals = self.blocking(measure).await?;
            let shared = &self.0.shared;
            let newest = *shared.newest.borrow();
            let problem = shared.problem.lock().clone();
            let deliveries = self.0.deliveries.lock().clone();
            let lost = shared.lost.load(Ordering::Relaxed);
            Ok(LogState { journals, newest, lost, problem, deliveries })
        })
    }

    async fn written(&self, with_summaries: bool) -> Result<(), RpcError> {
        if !self.exists() {
            return Ok(());
        }
        let (done, written) = oneshot::channel();
        self.send(Message::Flush { with_summaries, done });
        let text = "the node's audit log does not respond: check the node's disk";
        let written = timeout(WRITER_WAIT_MAX, written).await.ok().and_then(Result::ok);
        written.ok_or_else(|| RpcError::new(ErrorCode::Unavailable, text))
    }

    /// Queues a message for the writer thread. Returns whether the queue had space.
    fn send(&self, message: Message) -> bool {
        self.queue().try_send(message).is_ok()
    }

    fn queue(&self) -> &SyncSender<Message> {
        self.0.queue.get_or_init(|| {
            let (queue, messages) = sync_channel(QUEUE_MESSAGES_MAX);
            let shared = Arc::clone(&self.0.shared);
            let thread = std::thread::Builder::new().name("audit".to_owned());
            if let Err(err) = thread.spawn(move || Writer::run(shared, &messages)) {
                tracing::error!(%err, "failed to start the audit log; restart the daemon");
            }
            queue
        })
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, RpcError> {
        let turn = Arc::clone(&self.0.reading).acquire_owned().await;
        let directory = self.directory().to_owned();
        let done = shoal_spawn::blocking(move || {
            let _turn = turn;
            work(&directory)
        });
        done.await.map_err(|err| {
            let text = format!("failed to read `{}`: {err}", self.directory().display());
            RpcError::new(ErrorCode::Internal, text)
        })
    }
}

fn usage(directory: &Path, (journal, bytes_max): (AuditJournal, u64)) -> io::Result<JournalUsage> {
    let segments = lane::segments(&directory.join(journal.as_str()))?;
    let files = segments.iter().filter_map(|(_, segment)| fs::metadata(segment).ok());
    let oldest = segments.iter().find_map(|(_, segment)| lane::first_serial(segment));
    Ok(JournalUsage { journal, bytes: files.map(|file| file.len()).sum(), bytes_max, oldest })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(user: &str, action: &str) -> Record {
        let (user, action) = (Some(user.to_owned()), action.to_owned());
        Record { user, action, outcome: AuditOutcome::Ok, ..Record::default() }
    }

    async fn all(log: &AuditLog, mut query: Query) -> Vec<Record> {
        let mut records = Vec::new();
        loop {
            let page = log.read(query.clone()).await.unwrap();
            records.extend(page.records);
            let Some(next) = page.next else { return records };
            *(if query.is_backwards { &mut query.before } else { &mut query.after }) = Some(next);
        }
    }

    async fn outcomes(log: &AuditLog) -> Vec<String> {
        let records = all(log, Query::default()).await;
        records.iter().map(|record| format!("{} {}", record.action, record.outcome)).collect()
    }

    #[tokio::test]
    async fn a_node_that_records_nothing_has_no_file() {
        let root = tempfile::tempdir().unwrap();
        let log = AuditLog::open(root.path());
        assert_eq!(all(&log, Query::default()).await, []);
        assert!(log.state().await.is_ok() && !log.exists() && !log.directory().exists());
    }

    #[tokio::test]
    async fn a_short_request_has_one_record_a_long_one_two_and_a_crash_hides_none() {
        let root = tempfile::tempdir().unwrap();
        let log = AuditLog::open(root.path());
        log.write(Some(log.begin(record("anna", "short")).await), record("anna", "short"));
        let long = log.begin(record("anna", "long")).await;
        while outcomes(&log).await.len() < 2 {
            tokio::task::yield_now().await;
        }
        log.write(Some(long), record("anna", "long"));
        let cut = log.begin(record("anna", "unnamed")).await;
        log.amend(cut, record("anna", "cut"));
        log.flush().await;
        drop(log);

        let log = AuditLog::open(root.path());
        assert_eq!(outcomes(&log).await, ["short ok", "long begun", "long ok", "cut unknown"]);
        let records = all(&log, Query::default()).await;
        assert_eq!(records[2].begun, Some(records[1].serial));
        drop(log);
        assert_eq!(outcomes(&AuditLog::open(root.path())).await.len(), 4);
    }

    #[tokio::test]
    async fn a_flood_goes_to_its_own_journal_and_pages_have_no_gap_in_either_direction() {
        let root = tempfile::tempdir().unwrap();
        let log = AuditLog::open(root.path());
        for number in 0..5_000 {
            let user = if number % 1_000 == 999 { "anna" } else { "flood" };
            let record = record(user, &number.to_string());
            log.write(Some(log.begin(record.clone()).await), record);
        }
        let forwards = all(&log, Query::default()).await;
        let single =
            |record: &&Record| record.count.is_none() && record.outcome == AuditOutcome::Ok;
        let actions = forwards.iter().filter(single).map(|record| record.action.clone());
        assert!(actions.eq((0..5_000).map(|number| number.to_string())));
        let summary = forwards.last().unwrap();
        assert!(summary.count >= Some(2_990) && summary.time > forwards[0].time);
        let backwards = all(&log, Query { is_backwards: true, ..Query::default() }).await;
        assert!(backwards.iter().rev().eq(&forwards));
        let (user, outcome) = (Some("anna".to_owned()), Some(AuditOutcome::Ok));
        assert_eq!(all(&log, Query { user, outcome, ..Query::default() }).await.len(), 5);
        let journals = log.state().await.unwrap().journals;
        assert!(journals[0].bytes < journals[1].bytes, "{journals:?}");
    }

    #[tokio::test]
    async fn a_disk_that_takes_nothing_is_told_and_actions_wait_for_it() {
        let root = tempfile::tempdir().unwrap();
        let log = AuditLog::open(root.path());
        fs::write(log.directory(), "in the way").unwrap();
        log.write(None, record("anna", "write"));
        log.write(None, Record { outcome: AuditOutcome::Refused, ..record("anna", "try") });
        log.flush().await;
        assert!(log.is_failing());
        fs::remove_file(log.directory()).unwrap();
        while log.is_failing() {
            log.flush().await;
        }
        assert_eq!(outcomes(&log).await, ["write ok", "lose records failed"]);
    }
}
