//! Reads the requested lines from container logs, including the retained logs of removed
//! containers.

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, future};
use shoal_engine::{EngineError, EngineHandle, ErrorKind, Log, LogEntry, LogOptions, StdStream};
use shoal_history::grep::{Grep, Lines};
use shoal_history::logs::{KeptLog, KeptLogs};
use shoal_model::control::{LogLine, LogsRequest};
use shoal_model::primitives::error::chain;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::{ServiceId, TaskId, Timestamp};
use std::collections::{BTreeMap, VecDeque};

/// A longer line is sent in parts: 1 MiB.
const LINE_BYTES_MAX: usize = 1 << 20;

/// Reads logs, opening each one only when it is about to be read.
#[derive(Clone)]
pub(crate) struct LogReader {
    pub(crate) engine: EngineHandle,
    pub(crate) options: LogOptions,
    grep: Option<Grep>,
}

enum TaskLog {
    Container(String, TaskId),
    Removed(KeptLog),
}

impl LogReader {
    pub(crate) fn new(engine: EngineHandle, request: &LogsRequest) -> Result<Self, RpcError> {
        let options = LogOptions {
            follow: request.follow,
            stdout: request.stdout,
            stderr: request.stderr,
            since: request.since,
            until: request.until,
            tail: request.tail.map(|lines| usize::try_from(lines).unwrap_or(usize::MAX)),
        };
        Ok(Self { engine, options, grep: request.grep.as_deref().map(Grep::new).transpose()? })
    }

    /// The logs of a task's containers, one after the other. Only the last container can still be
    /// running.
    pub(crate) fn in_turn(&self, containers: Vec<String>, task_id: TaskId) -> Lines {
        let reader = self.clone();
        let read = move |id| reader.clone().read(TaskLog::Container(id, task_id));
        stream::iter(containers).then(read).flatten().boxed()
    }

    /// Returns one stream for each slot of these services, which concatenates the logs of the
    /// slot's removed containers. A tail limit applies to the stream as a whole.
    pub(crate) async fn of_removed(&self, services: &[ServiceId], task_prefix: &str) -> Vec<Lines> {
        if services.is_empty() {
            return Vec::new();
        }
        let kept = KeptLogs::new(&self.engine.options().data_root);
        let listed = shoal_spawn::spawn_blocking(move || kept.list()).await;
        let listed = listed.unwrap_or_else(|err| Err(std::io::Error::other(err)));
        // A failure to read the history must not hide the logs of the existing containers.
        let listed =
            listed.inspect_err(|err| tracing::warn!(%err, "failed to list the retained task logs"));
        let mut slots = BTreeMap::<_, Vec<_>>::new();
        for log in listed.unwrap_or_default() {
            if services.contains(&log.service_id)
                && log.task_id.to_string().starts_with(task_prefix)
                && Some(log.removed) >= self.options.since
                && self.options.until.is_none_or(|until| log.created <= until)
            {
                slots.entry((log.service_id, log.slot)).or_default().push(TaskLog::Removed(log));
            }
        }
        let read = |sources| stream::once(self.clone().together(sources)).flatten().boxed();
        slots.into_values().map(read).collect()
    }

    /// Whether a filter may drop lines at the end of a log. The log's built-in tail option can't be
    /// used then, because it is applied before any filter.
    const fn drops_last_lines(&self) -> bool {
        self.grep.is_some() || self.options.until.is_some()
    }

    async fn read(self, source: TaskLog) -> Lines {
        match self.options.tail {
            Some(count @ 1..) if self.drops_last_lines() => self.last(&source, count).await.1,
            _ => self.open(&source, self.options.clone()).await,
        }
    }

    async fn together(self, mut sources: Vec<TaskLog>) -> Lines {
        let Some(mut missing) = self.options.tail else {
            return stream::iter(sources).then(move |it| self.clone().read(it)).flatten().boxed();
        };
        let mut parts = VecDeque::new();
        while missing > 0
            && let Some(source) = sources.pop()
        {
            let (found, lines) = self.last(&source, missing).await;
            missing -= found;
            parts.push_front(lines);
        }
        stream::iter(parts).flatten().boxed()
    }

    /// Returns the last `count` matching lines, and their number. The log is read twice, so that no
    /// lines have to be buffered.
    async fn last(&self, source: &TaskLog, count: usize) -> (usize, Lines) {
        let tail = (!self.drops_last_lines()).then_some(count);
        let options = LogOptions { tail, ..self.options.clone() };
        let mut lines = self.open(source, LogOptions { follow: false, ..options.clone() }).await;
        // For each line: its timestamp, and the number of earlier lines with the same timestamp.
        let mut places = VecDeque::<(Timestamp, usize)>::new();
        while let Some(Ok(line)) = lines.next().await {
            let twin = places.back().filter(|(at, _)| *at == line.at);
            places.push_back((line.at, twin.map_or(0, |(_, earlier)| earlier + 1)));
            places.drain(..places.len().saturating_sub(count));
        }
        let (since, skipped) = places.front().map_or((options.since, 0), |it| (Some(it.0), it.1));
        let lines = self.open(source, LogOptions { since, ..options }).await;
        (places.len(), lines.skip(skipped).boxed())
    }

    async fn open(&self, source: &TaskLog, options: LogOptions) -> Lines {
        let (log, task_id, removed_from) = match source {
            TaskLog::Container(id, task_id) => {
                (self.engine.open_log(id, options).await, *task_id, None)
            }
            TaskLog::Removed(kept) => {
                let log = Log::of_removed(kept.container_id, &kept.path(), &options);
                (log, kept.task_id, Some((kept.service_id, kept.slot)))
            }
        };
        let log = match log {
            Ok(log) => Box::new(log),
            // In a crash loop, the oldest container may be removed at any time.
            Err(err) if err.kind() == ErrorKind::NotFound => return stream::empty().boxed(),
            Err(err) => return stream::once(future::ready(Err(failed(err)))).boxed(),
        };
        let entries = stream::unfold(log, |mut log| async { Some((log.next().await?, log)) });
        let lines = whole_lines(entries.boxed(), task_id, removed_from);
        match &self.grep {
            Some(grep) => grep.filter(lines),
            None => lines,
        }
    }
}

/// Reassembles long lines that were split. This is needed because clients prefix every message with
/// its task, and interleave the messages of all tasks.
fn whole_lines(
    entries: BoxStream<'static, Result<LogEntry, EngineError>>,
    task_id: TaskId,
    removed_from: Option<(ServiceId, u64)>,
) -> Lines {
    let mut unfinished: [Option<LogLine>; 2] = [None, None];
    let join = move |entry: Option<Result<LogEntry, EngineError>>| {
        let entry = match entry {
            Some(Ok(entry)) => entry,
            Some(Err(err)) => return vec![Err(failed(err))],
            None => return unfinished.iter_mut().filter_map(Option::take).map(Ok).collect(),
        };
        let stderr = entry.stream == StdStream::Stderr;
        let slot = &mut unfinished[usize::from(stderr)];
        let abandoned = slot.take_if(|_| !entry.continued);
        let empty = LogLine {
            task_id,
            at: entry.time,
            stderr,
            data: Vec::new(),
            attributes: entry.attributes,
            removed_from,
        };
        slot.get_or_insert(empty).data.extend_from_slice(&entry.line);
        let complete =
            slot.take_if(|line| line.data.ends_with(b"\n") || line.data.len() >= LINE_BYTES_MAX);
        abandoned.into_iter().chain(complete).map(Ok).collect()
    };
    entries.map(Some).chain(stream::iter([None])).map(join).flat_map(stream::iter).boxed()
}

pub(crate) fn failed(err: EngineError) -> RpcError {
    RpcError::new(ErrorCode::Internal, chain(&err))
}
