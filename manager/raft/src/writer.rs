//! Writes the journal off Raft's thread, batching many requests into one frame and one sync.
//!
//! In production the writer is a thread. In simulation it is a task on the caller's runtime, which
//! waits for as long as the simulated disk says a sync takes.

use super::error::StartError;
use super::journal::Journal;
use super::runtime::Executor;
use super::segment::FRAME_BYTES_TARGET;
use super::slow_syncs::SlowSyncs;
use super::stop::StopCause;
use super::types::TypeConfig;
use super::wire::Record;
use std::io;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Capacity of the writer's request queue. Raft waits when the queue is full.
const QUEUE_CAPACITY: usize = 4_096;

/// Data to write, and the waiter to notify once it is durable.
pub(crate) struct Job {
    pub(crate) records: Vec<Record>,
    /// The size of the job's commands in bytes.
    pub(crate) bytes: usize,
    pub(crate) done: Done,
}

/// The waiter to notify.
pub(crate) enum Done {
    /// Raft's callback, which learns that appended entries are durable.
    Flushed(openraft::storage::IOFlushed<TypeConfig>),
    Waiter(oneshot::Sender<io::Result<()>>),
    /// No waiter: the data goes out with the next sync.
    Nobody,
    /// No waiter; afterwards segments that are no longer needed are deleted.
    DeletePurged,
}

impl Done {
    fn notify(self, result: io::Result<()>) {
        match self {
            Self::Flushed(callback) => callback.io_completed(result),
            Self::Waiter(waiter) => {
                // A caller that stopped waiting does not need the answer.
                drop(waiter.send(result));
            }
            Self::Nobody | Self::DeletePurged => {}
        }
    }
}

/// The sending end of the writer.
#[derive(Clone)]
pub(crate) struct WriterHandle {
    jobs: mpsc::Sender<Job>,
    pub(crate) syncs: SlowSyncs,
}

impl WriterHandle {
    /// Starts a writer. It ends, after a last sync, when all handles are gone.
    pub(crate) fn start(
        journal: Journal,
        executor: &Executor,
        sync_time: Duration,
        stop: StopCause,
    ) -> Result<(Self, oneshot::Receiver<()>), StartError> {
        let (jobs, queue) = mpsc::channel(QUEUE_CAPACITY);
        // Dropping the sender signals the end to the waiter.
        let (ended, end) = oneshot::channel();
        let writer = Writer { journal, stop, failed: None };
        let syncs = SlowSyncs::default();
        if executor.has_threads() {
            syncs.start_logging()?;
            let syncs = syncs.clone();
            executor.start_thread("shoal-raft-log", move || {
                writer.run_blocking(queue, &syncs);
                drop(ended);
            })?;
        } else {
            executor.spawn(async move {
                writer.run(queue, sync_time).await;
                drop(ended);
            });
        }
        Ok((Self { jobs, syncs }, end))
    }

    /// Queues a job for the writer.
    pub(crate) async fn send(&self, job: Job) -> io::Result<()> {
        self.jobs.send(job).await.map_err(|_| stopped())
    }
}

fn stopped() -> io::Error {
    io::Error::other("the log writer has stopped")
}

struct Writer {
    journal: Journal,
    stop: StopCause,
    /// After a failed write or sync, the file's state is unknown, so every later request fails with
    /// the same error.
    failed: Option<String>,
}

impl Writer {
    fn run_blocking(mut self, mut queue: mpsc::Receiver<Job>, syncs: &SlowSyncs) {
        let mut batch = Vec::new();
        while let Some(first) = queue.blocking_recv() {
            fill(&mut batch, first, &mut queue);
            // Time the write together with the sync, because a stalled disk may block either.
            let result = syncs.measure(|| self.write(&batch).and_then(|()| self.journal.sync()));
            self.notify(&mut batch, result);
        }
        self.finish();
    }

    async fn run(mut self, mut queue: mpsc::Receiver<Job>, sync_time: Duration) {
        let mut batch = Vec::new();
        while let Some(first) = queue.recv().await {
            fill(&mut batch, first, &mut queue);
            let written = self.write(&batch);
            tokio::time::sleep(sync_time).await;
            let result = written.and_then(|()| self.journal.sync());
            self.notify(&mut batch, result);
        }
        self.finish();
    }

    fn write(&mut self, batch: &[Job]) -> io::Result<()> {
        if let Some(reason) = &self.failed {
            return Err(io::Error::other(reason.clone()));
        }
        let records: Vec<Record> =
            batch.iter().flat_map(|job| job.records.iter().cloned()).collect();
        self.journal.write(&records)
    }

    fn notify(&mut self, batch: &mut Vec<Job>, result: io::Result<()>) {
        let mut result = result;
        if result.is_ok() && batch.iter().any(|job| matches!(job.done, Done::DeletePurged)) {
            result = self.journal.delete_purged();
        }
        if let Err(err) = &result
            && self.failed.is_none()
        {
            tracing::error!(%err, "the Raft log can't be written");
            self.stop.set_failed_write("the Raft log", err);
            self.failed = Some(format!("the Raft log can't be written: {err}"));
        }
        for job in batch.drain(..) {
            let answer = match &result {
                Ok(()) => Ok(()),
                Err(err) => Err(io::Error::new(err.kind(), err.to_string())),
            };
            job.done.notify(answer);
        }
    }

    fn finish(mut self) {
        if self.failed.is_none()
            && let Err(err) = self.journal.sync()
        {
            tracing::warn!(%err, "failed to sync the Raft log on shutdown");
        }
    }
}

/// Takes the jobs already queued, up to a frame's size.
fn fill(batch: &mut Vec<Job>, first: Job, queue: &mut mpsc::Receiver<Job>) {
    let mut bytes = first.bytes;
    batch.push(first);
    while bytes < FRAME_BYTES_TARGET {
        let Ok(job) = queue.try_recv() else { break };
        bytes += job.bytes;
        batch.push(job);
    }
}
