//! The journal's writer thread, and the API to read and follow the journal.

use super::query::{Frame, Query};
use super::quota::{DAY_BYTES_MAX, Quota};
use super::record::Record;
use crate::lane::{self, Lane, SEGMENT_BYTES_MAX};
use crate::merge::by_time;
use futures_util::future::{self, BoxFuture};
use futures_util::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use shoal_model::Timestamp;
use shoal_model::monitoring::event::{Event, EventType};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_wire::v1::event::TAIL_EVENTS_MAX;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::{Semaphore, broadcast, mpsc, oneshot};

/// The names and size limits of the two file series: one for events within their quota, and one for
/// all others. The first limit covers one day of events, plus a margin for the file that is being
/// deleted and for unused space at the ends of files.
const LANES: [(&str, u64); 2] =
    [("events", DAY_BYTES_MAX + 4 * SEGMENT_BYTES_MAX), ("noisy-events", 16 << 20)];
/// Maximum number of events queued for writing. Further events are counted as lost.
const QUEUE_RECORDS_MAX: usize = 4_096;
/// Maximum number of records that a follower may lag behind. A follower that lags further reads the
/// records from the files.
const FOLLOWER_RECORDS_MAX: usize = 256;
/// How long a reader waits for the writer.
const WRITER_WAIT_MAX: Duration = Duration::from_secs(2);
/// The maximum clock skew: how far an event's time, which comes from the leader's clock, may be
/// ahead of the time at which the event was written.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(600);

/// The response to a [`Query`]. The stream ends after an error.
pub type Frames = BoxStream<'static, Result<Frame, RpcError>>;

/// The newest serial number, and a receiver for all later records.
type Subscription = (Timestamp, broadcast::Receiver<Arc<Record>>);

enum Message {
    Write(Box<Record>),
    /// The writer replies once all previously queued events are written.
    Subscribe(oneshot::Sender<Subscription>),
}

/// A node's journal. Cheap to clone; its thread ends with the last clone.
#[derive(Debug, Clone)]
pub struct Journal {
    directory: Arc<Path>,
    queue: mpsc::Sender<Message>,
    lost: Arc<AtomicU64>,
    /// Allows only one file to be read at a time, so that queries use at most one core.
    reading: Arc<Semaphore>,
}

impl Journal {
    /// Starts the writer thread, which creates its files below `data_root` on demand.
    ///
    /// # Errors
    /// The thread can't be started.
    pub fn start(data_root: &Path) -> io::Result<Self> {
        Self::with_lanes(data_root, LANES)
    }

    fn with_lanes(data_root: &Path, lanes: [(&str, u64); 2]) -> io::Result<Self> {
        let directory: Arc<Path> = data_root.join(crate::DIRECTORY).into();
        let (queue, messages) = mpsc::channel(QUEUE_RECORDS_MAX);
        let lost = Arc::default();
        let writer = Writer {
            lanes: lanes.map(|(name, bytes_max)| Lane::new(directory.join(name), bytes_max)),
            quota: Quota::default(),
            started: Instant::now(),
            serial: Timestamp::default(),
            followers: broadcast::Sender::new(FOLLOWER_RECORDS_MAX),
            lost: Arc::clone(&lost),
            is_failing: false,
        };
        std::thread::Builder::new().name("journal".to_owned()).spawn(|| writer.run(messages))?;
        Ok(Self { directory, queue, lost, reading: Arc::new(Semaphore::new(1)) })
    }

    /// Queues an event, with its [Raft entry](Record::entry) if it has one. It never waits.
    pub fn write(&self, event: &Event, entry: Option<(u64, usize)>) {
        if self.queue.try_send(Message::Write(Box::new(Record::new(event, entry)))).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits until all queued events are written, but for at most two seconds.
    pub async fn flush(&self) {
        drop(self.subscribe().await);
    }

    async fn subscribe(&self) -> Result<Subscription, RpcError> {
        let (answer, answered) = oneshot::channel();
        let asking = async {
            self.queue.send(Message::Subscribe(answer)).await.ok()?;
            answered.await.ok()
        };
        let subscription = tokio::time::timeout(WRITER_WAIT_MAX, asking).await.ok().flatten();
        let text = "the node's event journal does not respond: check the node's disk";
        subscription.ok_or_else(|| RpcError::new(ErrorCode::Unavailable, text))
    }

    /// Answers a query, in the order in which the events were written.
    ///
    /// # Errors
    /// The disk hangs.
    pub fn read(&self, query: Query) -> BoxFuture<'_, Result<Frames, RpcError>> {
        Box::pin(async move {
            let (newest, followed) = self.subscribe().await?;
            let query = Arc::new(query);
            let lanes = LANES.map(|(name, _)| {
                let past = self.clone().past(self.directory.join(name), Arc::clone(&query));
                stream::once(past).try_flatten().boxed()
            });
            let serial = |it: &Result<Record, _>| it.as_ref().map_or(Timestamp(0), |it| it.serial);
            let past = by_time(lanes.into(), serial);
            // Records written after the subscription began are delivered by the subscription, so
            // they are left out here.
            let past = past.try_filter(move |record| future::ready(record.serial <= newest));
            let new = stream::unfold(query.follow.then_some(followed), |followed| async {
                let mut followed = followed?;
                Some((followed.recv().await.ok()?, Some(followed)))
            });
            let new = new.filter(move |record| future::ready(query.matches(record)));
            let records = past.chain(new.map(|record| Ok(Arc::unwrap_or_clone(record))));
            let frames = records.map_ok(|record| Frame::Record(Box::new(record)));
            Ok(stream::iter([Ok(Frame::Begin(newest))]).chain(frames).boxed())
        })
    }

    /// Streams the past records of one file series. Unless the query sets `tail`, only one file is
    /// in memory at a time.
    async fn past(
        self,
        lane: PathBuf,
        query: Arc<Query>,
    ) -> Result<BoxStream<'static, Result<Record, RpcError>>, RpcError> {
        let mut segments = self.blocking(move || lane::segments(&lane)).await?;
        let tail = query.tail.map(|count| count.min(TAIL_EVENTS_MAX));
        let read = move |(_, segment): (u64, PathBuf)| {
            let journal = self.clone();
            let query = Arc::clone(&query);
            async move { journal.blocking(move || read_segment(&segment, &query)).await }
        };
        let each = |records: Vec<Record>| stream::iter(records).map(Ok::<_, RpcError>);
        let Some(tail) = tail else {
            return Ok(stream::iter(segments).then(read).map_ok(each).try_flatten().boxed());
        };
        let mut newest = Vec::new();
        while newest.len() < tail
            && let Some(segment) = segments.pop()
        {
            let missing = tail - newest.len();
            newest.extend(read(segment).await?.into_iter().rev().take(missing));
        }
        newest.reverse();
        Ok(each(newest).boxed())
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, RpcError> {
        let turn = Arc::clone(&self.reading).acquire_owned().await;
        let done = shoal_spawn::blocking(move || {
            let _turn = turn;
            work()
        });
        done.await.map_err(|err| {
            let text = format!("failed to read `{}`: {err}", self.directory.display());
            RpcError::new(ErrorCode::Internal, text)
        })
    }
}

/// Returns the records of one file that match `query`. Returns none if the file was deleted in the
/// meantime.
fn read_segment(segment: &Path, query: &Query) -> io::Result<Vec<Record>> {
    let written = segment.metadata().and_then(|file| file.modified()).map(Timestamp::from);
    if written.is_ok_and(|written| Some(written.plus(CLOCK_SKEW_MAX)) < query.since) {
        return Ok(Vec::new());
    }
    // Only lines that contain the requested name are parsed, because a substring search is much
    // cheaper than parsing. The search misses no record, since JSON escapes no character of a
    // service or stack name.
    let name = query.service.as_deref().or(query.stack.as_deref()).unwrap_or_default();
    lane::read(segment, |serial, line| {
        // `after` is compared with each line's serial and not with the file's time, because serials
        // are ahead of the system clock after the clock was set back.
        if Some(serial) <= query.after || !line.contains(name) {
            return None;
        }
        serde_json::from_str(line).ok().filter(|record| query.matches(record))
    })
}

struct Writer {
    lanes: [Lane; 2],
    quota: Quota,
    started: Instant,
    serial: Timestamp,
    followers: broadcast::Sender<Arc<Record>>,
    lost: Arc<AtomicU64>,
    /// Whether the last write failed. If so, the failure has already been logged.
    is_failing: bool,
}

impl Writer {
    fn run(mut self, mut messages: mpsc::Receiver<Message>) {
        // Resume from the last serial on disk, so that serials keep increasing even if the clock
        // was set back.
        self.serial = self.lanes.iter().filter_map(Lane::last_serial).max().unwrap_or_default();
        while let Some(message) = messages.blocking_recv() {
            match message {
                Message::Write(record) => {
                    self.write(*record);
                    self.note_gap();
                }
                // A failed reply is ignored, because the reader may have stopped waiting.
                Message::Subscribe(answer) => {
                    drop(answer.send((self.next_serial(), self.followers.subscribe())));
                }
            }
        }
    }

    fn next_serial(&mut self) -> Timestamp {
        self.serial =
            Timestamp::from(SystemTime::now()).max(self.serial.plus(Duration::from_nanos(1)));
        self.serial
    }

    fn write(&mut self, mut record: Record) {
        record.serial = self.next_serial();
        let mut line = serde_json::to_vec(&record).unwrap_or_default();
        line.push(b'\n');
        let uptime = Timestamp::from_unix(self.started.elapsed());
        let is_noise = !self.quota.admits(&record.event, line.len(), uptime);
        let written = self.lanes[usize::from(is_noise)].append(&line);
        if let Err(err) = &written {
            self.lost.fetch_add(1, Ordering::Relaxed);
            if !self.is_failing {
                tracing::warn!(%err, "failed to write an event; the history has a gap");
            }
        }
        self.is_failing = written.is_err();
        // The result is ignored, because there may be no follower.
        drop(self.followers.send(Arc::new(record)));
    }

    /// Once writing works again, records an `events_lost` event with the number of lost events.
    fn note_gap(&mut self) {
        if !self.is_failing && self.lost.load(Ordering::Relaxed) > 0 {
            let count = self.lost.swap(0, Ordering::Relaxed).to_string();
            let gap = Event::new(EventType::Daemon, "events_lost", "", SystemTime::now().into());
            self.write(Record::new(&gap.with("count", count), None));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn event(action: &str, image: &str) -> Event {
        let event = Event::new(EventType::Container, action, "id", SystemTime::now().into());
        event.with("image", image)
    }

    fn action(frame: Result<Frame, RpcError>) -> Option<String> {
        match frame.unwrap() {
            Frame::Record(record) => Some(record.event.action),
            Frame::Begin(_) => None,
        }
    }

    async fn actions(journal: &Journal, query: Query) -> Vec<String> {
        let frames: Vec<_> = journal.read(query).await.unwrap().collect().await;
        frames.into_iter().filter_map(action).collect()
    }

    #[tokio::test]
    async fn a_flood_that_is_larger_than_all_files_displaces_only_itself() {
        let root = tempfile::tempdir().unwrap();
        let lanes = LANES.map(|(name, _)| (name, 2 * SEGMENT_BYTES_MAX));
        let journal = Journal::with_lanes(root.path(), lanes).unwrap();
        journal.write(&event("oom", "database"), None);
        let noise =
            (0..7).fold(event("die", "loop"), |it, key| it.with(key.to_string(), "𝄞".repeat(70)));
        (0..1_100).for_each(|_| journal.write(&noise, None));
        while journal.subscribe().await.is_err() {}
        journal.write(&event("start", "database"), None);
        let filters = [("image".to_owned(), vec!["database".to_owned()])].into();
        assert_eq!(
            actions(&journal, Query { filters, ..Query::default() }).await,
            ["oom", "start"]
        );
        let noisy = lane::segments(&journal.directory.join(LANES[1].0)).unwrap();
        let bytes: u64 = noisy.iter().map(|(_, path)| fs::metadata(path).unwrap().len()).sum();
        assert!((SEGMENT_BYTES_MAX / 2..=2 * SEGMENT_BYTES_MAX).contains(&bytes), "{bytes}");
        let last = actions(&journal, Query { tail: Some(1), ..Query::default() }).await;
        assert_eq!(last, ["die", "start"]);
    }

    #[tokio::test]
    async fn a_torn_line_costs_only_itself_and_a_follower_resumes_without_gap_or_repeat() {
        let root = tempfile::tempdir().unwrap();
        let before = Journal::start(root.path()).unwrap();
        before.write(&event("create", "a"), None);
        before.write(&event("torn", "a"), None);
        before.flush().await;
        let path = before.directory.join("events/00000001.jsonl");
        let bytes = fs::read(&path).unwrap();
        fs::write(&path, &bytes[..bytes.len() - 9]).unwrap();

        let journal = Journal::start(root.path()).unwrap();
        let (after, _) = journal.subscribe().await.unwrap();
        journal.write(&event("start", "a"), None);
        assert_eq!(actions(&journal, Query::default()).await, ["create", "start"]);
        // Simulates a clock that was set back: the file seems older than its serials.
        fs::File::open(&path).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        let resumed = Query { after: Some(after), follow: true, ..Query::default() };
        let past = Query { follow: false, ..resumed.clone() };
        assert_eq!(actions(&journal, past).await, ["start"]);
        let frames = journal.read(resumed).await.unwrap();
        journal.write(&event("die", "a"), None);
        journal.write(&event("destroy", "a"), None);
        journal.flush().await;
        drop(journal);
        let frames: Vec<_> = frames.collect().await;
        assert_eq!(
            Vec::from_iter(frames.into_iter().filter_map(action)),
            ["start", "die", "destroy"]
        );
    }

    #[tokio::test]
    async fn events_that_could_not_be_written_are_counted() {
        let root = tempfile::tempdir().unwrap();
        let journal = Journal::start(root.path()).unwrap();
        fs::write(&journal.directory, "in the way").unwrap();
        journal.write(&event("create", "a"), None);
        journal.write(&event("start", "a"), None);
        journal.flush().await;
        fs::remove_file(&journal.directory).unwrap();
        journal.write(&event("die", "a"), None);
        let filters = [("label".to_owned(), vec!["count=2".to_owned()])].into();
        assert_eq!(actions(&journal, Query { filters, ..Query::default() }).await, ["events_lost"]);
    }
}
