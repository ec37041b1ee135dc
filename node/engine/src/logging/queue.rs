//! Forwards a container's log files to its collector, at least once.
//!
//! A queue is the directory `log-queues/ID`. It contains the shim's log files, the forwarding
//! settings, and the position reached so far. A queue outlives its container until it is empty, so
//! `run --rm` loses no lines.

use super::collector::Collector;
use super::driver::Driver;
use super::formats::Message;
use super::link::{Address, Link};
use super::options::invalid;
use super::subject::Subject;
use crate::config::LogConfig;
use crate::disk::{self, Durability};
use crate::error::{Result, chain};
use shoal_backoff::Backoff;
use shoal_model::ContainerId;
use shoal_runtime::logs::{Cursor, LogEntry, Position};
use shoal_spawn::spawn_blocking;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const QUEUES_DIR: &str = "log-queues";
const ORDER_FILE: &str = "queue.json";
const POSITION_FILE: &str = "position";
/// The minimum polling interval. The interval doubles while no new lines arrive. The files are
/// polled because a user gets only 128 inotify descriptors.
const POLL_MIN: Duration = Duration::from_millis(10);
const POLL_MAX: Duration = Duration::from_millis(250);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long after its last line the queue of a removed container waits for its collector.
const ORPHAN_AGE_MAX: Duration = Duration::from_secs(24 * 3600);

#[derive(Clone)]
pub(crate) struct Queue {
    id: ContainerId,
    dir: PathBuf,
    container_dir: PathBuf,
}

impl Queue {
    pub(crate) fn of(data_root: &Path, id: ContainerId) -> Self {
        let below = |dir| data_root.join(dir).join(id.to_string());
        Self { id, dir: below(QUEUES_DIR), container_dir: below("containers") }
    }

    /// Resumes forwarding for the queues of containers that were removed while an earlier engine
    /// was running.
    pub(crate) fn resume_orphans(data_root: &Path) {
        let entries = data_root.join(QUEUES_DIR).read_dir().into_iter().flatten().flatten();
        let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        for queue in ids.map(|id| Self::of(data_root, id)).filter(Self::is_orphan) {
            shoal_spawn::spawn(queue.forward(watch::channel(true).1));
        }
    }

    /// Returns the path of the newest log file.
    pub(crate) fn log(&self) -> PathBuf {
        self.dir.join("json.log")
    }

    /// Prepares the queue before each start of the container. This call blocks.
    pub(crate) fn prepare(
        &self,
        config: &LogConfig,
        driver: &Driver,
        subject: &Subject,
    ) -> Result<()> {
        if let Some(Collector { address: Address::Tcp(_, Some(tls)), .. }) = &driver.collector {
            tls.connector().map_err(|err| invalid("for TLS", &err.to_string()))?;
        }
        disk::create_dir_all(&self.dir, 0o700)?;
        let order = self.dir.join(ORDER_FILE);
        disk::write_record_and_spare(&order, &(config, subject), Durability::Synced)
    }

    /// Forwards the log until the container is removed and all is sent, or until the engine stops.
    /// The sender of `ended` is dropped in both cases.
    pub(crate) async fn forward(self, mut ended: watch::Receiver<bool>) {
        let mut failing = false;
        loop {
            let mut pause = POLL_MAX;
            let drained = self.drain(&mut ended, &mut pause, &mut failing).await;
            if let Err(err) = &drained
                && !std::mem::replace(&mut failing, true)
            {
                tracing::warn!(
                    container_id = %self.id,
                    err = chain(err),
                    "failed to forward a log; it remains queued on disk"
                );
            }
            match drained {
                Ok(()) if ended.changed().await.is_ok() => {}
                _ if ended.has_changed().is_err() && !self.is_orphan() => return,
                Ok(()) => break,
                Err(_) if self.orphan_age() > ORPHAN_AGE_MAX => {
                    tracing::error!(container_id = %self.id, "gave up forwarding the log of a removed container");
                    break;
                }
                // The queues of removed containers pile up during an outage, so older ones retry
                // less often.
                Err(_) => sleep(pause.max(POLL_MIN).max(self.orphan_age() / 20)).await,
            }
        }
        if let Err(err) = disk::blocking("log queue", move || disk::remove_dir_all(&self.dir)).await
        {
            tracing::warn!(container_id = %self.id, err = chain(&err), "failed to remove a forwarded log");
        }
    }

    /// Sends log entries from the recorded position until the container has ended and no entry is
    /// left.
    async fn drain(
        &self,
        ended: &mut watch::Receiver<bool>,
        retry_pause: &mut Duration,
        failing: &mut bool,
    ) -> io::Result<()> {
        ended.mark_unchanged();
        let queue = self.clone();
        let Some((collector, subject)) =
            spawn_blocking(move || queue.order()).await?.map_err(io::Error::other)?
        else {
            return Ok(());
        };
        *retry_pause = collector.retry_pause;
        let mut cursor = None;
        let mut link = None;
        let mut pieces = [0; 2];
        let mut polling = Backoff::new(POLL_MIN, POLL_MAX).without_jitter();
        // After a failure, connect before reading, so that a retry reads no log file while the
        // collector is unreachable.
        if *failing {
            link = Some(connect(&collector).await?);
        }
        loop {
            let is_last = *ended.borrow_and_update() || ended.has_changed().is_err();
            let queue = self.clone();
            let (advanced, entries) = spawn_blocking(move || queue.next(cursor)).await??;
            cursor = Some(advanced);
            if entries.is_empty() && is_last {
                self.close(link).await;
                return Ok(());
            }
            if entries.is_empty() {
                sleep(polling.next_pause()).await;
                continue;
            }
            self.close(link.take_if(|(_, since)| since.elapsed() > collector.connection_age_max))
                .await;
            let (open, _) = match &mut link {
                Some(open) => open,
                None => link.insert(connect(&collector).await?),
            };
            let messages: Vec<_> =
                entries.iter().map(|one| Message::new(one, &mut pieces)).collect();
            let (frames, ack) = collector.format.encode(&subject, &messages)?;
            timeout(collector.timeout, open.send(&frames, ack.as_deref())).await??;
            polling.reset();
            *failing = false;
        }
    }

    async fn close(&self, link: Option<(Link, Instant)>) {
        if let Some((link, _)) = link
            && !matches!(timeout(CLOSE_TIMEOUT, link.close()).await, Ok(Ok(())))
        {
            tracing::debug!(container_id = %self.id, "a log collector did not close its connection cleanly");
        }
    }

    /// Reads the queue's collector and the container's metadata from disk. It is `None` before the
    /// container's first start.
    fn order(&self) -> Result<Option<(Collector, Subject)>> {
        let Some((config, subject)) =
            disk::read_record_or_spare::<(LogConfig, Subject)>(&self.dir.join(ORDER_FILE))?
        else {
            return Ok(None);
        };
        Ok(config.parse()?.and_then(|driver| Some((driver.collector?, subject))))
    }

    /// Records that all earlier entries were sent, and reads the next entries. This function
    /// blocks.
    fn next(&self, reading: Option<Reading>) -> io::Result<(Reading, Vec<LogEntry>)> {
        let (mut cursor, recorded) = match reading {
            Some(reading) => reading,
            None => (Cursor::resume(&self.log(), self.position())?, self.position()),
        };
        let position = cursor.position();
        if let Some(sent) = position.filter(|_| position != recorded) {
            // A full disk must not stop the forwarding. A stale position only repeats lines.
            if let Err(err) = self.record(sent) {
                tracing::debug!(container_id = %self.id, %err, "failed to record how far a log was sent");
            }
            if cursor.was_overtaken() {
                tracing::warn!(container_id = %self.id, "log lines may have been lost to rotation \
                     before they were sent: raise cache-max-size");
            }
        }
        let entries = cursor.read()?;
        Ok(((cursor, position), entries))
    }

    fn position(&self) -> Option<Position> {
        let bytes = std::fs::read(self.dir.join(POSITION_FILE)).ok()?;
        let (file, offset) = bytes.split_first_chunk()?;
        Some((*file, u64::from_le_bytes(offset.try_into().ok()?)))
    }

    /// Records the position with one small in-place write. A kill can't tear such a write, and it
    /// forces no sync to disk.
    fn record(&self, (file, offset): Position) -> io::Result<()> {
        let mut options = std::fs::File::options();
        let place =
            options.write(true).create(true).truncate(false).open(self.dir.join(POSITION_FILE))?;
        place.write_all_at(&[&file[..], &offset.to_le_bytes()].concat(), 0)
    }

    fn is_orphan(&self) -> bool {
        matches!(self.container_dir.try_exists(), Ok(false))
    }

    /// Returns the time since the last log line if the container has been removed, and zero
    /// otherwise.
    fn orphan_age(&self) -> Duration {
        let written =
            self.log().metadata().or_else(|_| self.dir.metadata()).and_then(|file| file.modified());
        let written = written.ok().filter(|_| self.is_orphan());
        written.and_then(|at| at.elapsed().ok()).unwrap_or_default()
    }
}

/// A read cursor, and the position that has been recorded on disk.
type Reading = (Cursor, Option<Position>);

async fn connect(collector: &Collector) -> io::Result<(Link, Instant)> {
    Ok((timeout(CONNECT_TIMEOUT, Link::open(&collector.address)).await??, Instant::now()))
}
