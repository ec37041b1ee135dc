//! Retains the logs of removed task containers, for a week and within a size limit.
//!
//! Each log is a directory whose name encodes all of its metadata, so there is no index that could
//! be wrong.

use parking_lot::Mutex;
use shoal_engine::RemovedLog;
use shoal_model::cluster::node::DiskShortage;
use shoal_model::primitives::time::ClockWatch;
use shoal_model::{ContainerId, ServiceId, TaskId, Timestamp};
use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::{Notify, watch};

/// How long a log is retained after its container was removed. Records of failed requests, which
/// refer to their task's log, are retained equally long.
const KEPT_AGE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// If the system clock jumps by more than this, the age of the logs is counted from zero again.
const CLOCK_STEP_MAX: Duration = Duration::from_secs(60);
const KEPT_BYTES_MAX: u64 = 256 << 20;
/// The size limit of all kept logs while the disk is nearly full.
const KEPT_BYTES_SHORT_MAX: u64 = 16 << 20;
/// A smaller log counts as this many bytes, which limits the number of logs.
const LOG_BYTES_MIN: u64 = 64 << 10;
/// The size limit of one log file. A larger file is not retained.
const FILE_BYTES_MAX: u64 = KEPT_BYTES_MAX / 2;
/// The file name suffixes of a log's newest file, and of the previous file in plain or compressed
/// form.
const SUFFIXES: [&str; 3] = ["", "1", "1.gz"];
/// The least time between two prunes of the kept logs, so that a burst of container removals causes
/// only one.
const PRUNE_SPACING: Duration = Duration::from_secs(2);

/// The kept logs of one node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct KeptLogs {
    directory: Arc<Path>,
    grown: Arc<Notify>,
    /// Whether the disk was nearly full when `run` last checked.
    is_short: Arc<AtomicBool>,
    /// One file is copied at a time, so that many removals don't starve the containers of disk I/O.
    copying: Arc<Mutex<()>>,
}

/// The log of one container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptLog {
    pub service_id: ServiceId,
    /// The task's slot, or 0 for a global service.
    pub slot: u64,
    pub task_id: TaskId,
    pub container_id: ContainerId,
    /// When the container was created.
    pub created: Timestamp,
    pub removed: Timestamp,
    directory: PathBuf,
}

impl KeptLog {
    /// Returns the path of the log's newest file.
    pub fn path(&self) -> PathBuf {
        self.directory.join("log")
    }

    fn parse(directory: PathBuf) -> Option<Self> {
        let mut parts = directory.file_name()?.to_str()?.split('.');
        Some(Self {
            service_id: parts.next()?.parse().ok()?,
            slot: parts.next()?.parse().ok()?,
            task_id: parts.next()?.parse().ok()?,
            container_id: parts.next()?.parse().ok()?,
            created: Timestamp(parts.next()?.parse().ok()?),
            removed: Timestamp(parts.next()?.parse().ok()?),
            directory,
        })
    }

    fn bytes(&self) -> u64 {
        let files = SUFFIXES.map(|suffix| fs::metadata(self.path().with_added_extension(suffix)));
        files.iter().flatten().map(fs::Metadata::len).sum::<u64>().max(LOG_BYTES_MIN)
    }
}

impl KeptLogs {
    /// Returns a handle to the logs below `data_root`. Nothing is read or created yet.
    pub fn new(data_root: &Path) -> Self {
        let directory = data_root.join(crate::DIRECTORY).join("logs").into();
        Self { directory, grown: Arc::default(), is_short: Arc::default(), copying: Arc::default() }
    }

    /// Moves the files of a log into the retained logs, if the log belongs to a task and is not
    /// empty. Blocks.
    pub fn keep(&self, log: RemovedLog<'_>) {
        let Some(name) = name(&log) else { return };
        let directory = self.directory.join(name);
        for suffix in SUFFIXES {
            let from = log.path.with_added_extension(suffix);
            if !fs::metadata(&from)
                .is_ok_and(|metadata| (1..=FILE_BYTES_MAX).contains(&metadata.len()))
            {
                continue;
            }
            let to = directory.join("log").with_added_extension(suffix);
            let made = DirBuilder::new().recursive(true).mode(0o700).create(&directory);
            // The file is copied if the rename fails, because the container's directory may be on
            // another file system, or have a project quota.
            let moved =
                made.and_then(|()| fs::rename(&from, &to).or_else(|_| self.copy(&from, &to)));
            if let Err(err) = moved {
                tracing::warn!(container_id = %log.id, %err, "failed to keep a removed container's log");
                // A partially copied file is useless. The directory is removed only if it is empty.
                drop(fs::remove_file(&to));
                drop(fs::remove_dir(&directory));
            }
            self.grown.notify_one();
        }
    }

    fn copy(&self, from: &Path, to: &Path) -> io::Result<()> {
        let _turn = self.copying.lock();
        if self.is_short.load(Ordering::Relaxed) {
            return Err(io::Error::other("not enough free disk space to copy the log"));
        }
        fs::copy(from, to).map(drop)
    }

    /// Lists all logs, in the order in which their containers were created. This function blocks.
    ///
    /// # Errors
    /// The directory can't be read.
    pub fn list(&self) -> io::Result<Vec<KeptLog>> {
        let entries = match fs::read_dir(&self.directory) {
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut logs: Vec<_> =
            entries.flatten().filter_map(|it| KeptLog::parse(it.path())).collect();
        logs.sort_by_key(|log| log.created);
        Ok(logs)
    }

    /// Enforces the age and size limits of the logs, until the future is dropped. Sleeps while
    /// nothing is due.
    pub async fn run(self, mut shortage: watch::Receiver<Option<DiskShortage>>) {
        let (mut clock, began) = (ClockWatch::new(CLOCK_STEP_MAX), Instant::now());
        loop {
            let is_short = shortage.borrow_and_update().is_some();
            self.is_short.store(is_short, Ordering::Relaxed);
            let bytes_max = if is_short { KEPT_BYTES_SHORT_MAX } else { KEPT_BYTES_MAX };
            let logs = self.clone();
            let now = SystemTime::now().into();
            clock.look(now, began.elapsed());
            let age_max = clock.since_jump(began.elapsed()).unwrap_or(Duration::MAX);
            let pruned =
                shoal_spawn::spawn_blocking(move || logs.prune(bytes_max, now, age_max)).await;
            let pause = pruned.unwrap_or(Ok(KEPT_AGE_MAX)).unwrap_or_else(|err| {
                tracing::warn!(%err, "failed to remove old logs of tasks");
                KEPT_AGE_MAX
            });
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = self.grown.notified() => {}
                Ok(()) = shortage.changed() => {}
            }
            tokio::time::sleep(PRUNE_SPACING).await;
        }
    }

    /// Removes logs that exceed the age or size limit, and returns the time until the next log
    /// expires. The service that uses the most space loses its oldest log first, so that a crash
    /// loop does not displace the logs of other services. The age of every log is capped at
    /// `age_max`.
    fn prune(&self, bytes_max: u64, now: Timestamp, age_max: Duration) -> io::Result<Duration> {
        let mut services = BTreeMap::<_, (u64, VecDeque<_>)>::new();
        let mut surplus = Vec::new();
        let mut pause = KEPT_AGE_MAX;
        for log in self.list()? {
            let left = KEPT_AGE_MAX.saturating_sub(now.since(log.removed).min(age_max));
            if left.is_zero() {
                surplus.push(log);
                continue;
            }
            pause = pause.min(left);
            let (total, logs) = services.entry(log.service_id).or_default();
            let bytes = log.bytes();
            *total += bytes;
            logs.push_back((bytes, log));
        }
        while services.values().map(|(total, _)| total).sum::<u64>() > bytes_max
            && let Some((total, logs)) = services.values_mut().max_by_key(|(total, _)| *total)
            && let Some((bytes, log)) = logs.pop_front()
        {
            *total -= bytes;
            surplus.push(log);
        }
        let failures = surplus.iter().filter_map(|log| fs::remove_dir_all(&log.directory).err());
        Vec::from_iter(failures).pop().map_or(Ok(pause), Err)
    }
}

/// Returns the directory name for a task's log. The name comes from labels that the agent sets, and
/// that neither the image nor the service can override.
fn name(log: &RemovedLog<'_>) -> Option<String> {
    let task_id = log.config.owner.task()?;
    let labels = &log.config.labels;
    let service_id: ServiceId = labels.get("com.docker.swarm.service.id")?.parse().ok()?;
    // The task name of a global service has the node's id instead of a slot number, which gives
    // slot 0.
    let place = labels.get("com.docker.swarm.task.name")?.rsplit('.').nth(1)?;
    let slot = place.parse::<u64>().unwrap_or(0);
    let now = Timestamp::from(SystemTime::now());
    Some(format!("{service_id}.{slot}.{task_id}.{}.{}.{}", log.id, log.created.0, now.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_engine::{ContainerConfig, Owner};

    /// Passes `logs` the log of a container that belongs to service number `service` and was
    /// created at `created`.
    fn offer(logs: &KeptLogs, root: &Path, service: u128, created: i64, text: &str) {
        let labels = [
            ("com.docker.swarm.service.id", ServiceId::from_bits(service).to_string()),
            ("com.docker.swarm.task.name", "web.3.id".to_owned()),
        ];
        let config = &ContainerConfig {
            owner: Owner::Task(TaskId::from_bits(1)),
            labels: labels.map(|(key, value)| (key.to_owned(), value)).into(),
            ..ContainerConfig::default()
        };
        let path = &root.join("id-json.log");
        let id = "a".repeat(64).parse().unwrap();
        fs::write(path, text).unwrap();
        logs.keep(RemovedLog { id, created: Timestamp(created), config, path });
    }

    #[test]
    fn a_crash_loop_displaces_only_its_own_logs_and_all_end_after_a_week() {
        let root = tempfile::tempdir().unwrap();
        let logs = KeptLogs::new(root.path());
        offer(&logs, root.path(), 1, 1, "last words");
        offer(&logs, root.path(), 1, 2, "");
        (10..20).for_each(|created| offer(&logs, root.path(), 2, created, "crash"));
        let now = Timestamp::from(SystemTime::now());
        let pause = logs.prune(3 * LOG_BYTES_MIN, now, Duration::MAX).unwrap();
        let kept = logs.list().unwrap();
        assert_eq!(Vec::from_iter(kept.iter().map(|it| it.created.0)), [1, 18, 19]);
        assert_eq!(
            (kept[0].slot, &*fs::read_to_string(kept[0].path()).unwrap()),
            (3, "last words")
        );
        assert_eq!(now.plus(pause), kept[0].removed.plus(KEPT_AGE_MAX));
        logs.prune(KEPT_BYTES_MAX, now.plus(Duration::from_secs(167 * 3600)), Duration::MAX)
            .unwrap();
        // The log is kept if it seems a week old only because the clock has jumped.
        logs.prune(KEPT_BYTES_MAX, now.plus(KEPT_AGE_MAX), Duration::ZERO).unwrap();
        assert_eq!(logs.list().unwrap(), kept);
        logs.prune(KEPT_BYTES_MAX, now.plus(KEPT_AGE_MAX), Duration::MAX).unwrap();
        assert_eq!(logs.list().unwrap(), []);
    }
}
