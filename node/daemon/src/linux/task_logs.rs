//! Reads the logs of this node's tasks, across all of their containers.

use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream, SelectAll};
use shoal_engine::{
    ContainerInfo, ContainerStatus, EngineError, EngineHandle, ErrorKind, Event, EventFilter,
    ListFilter, LogEntry, LogOptions, StdStream,
};
use shoal_model::TaskId;
use shoal_model::control::{LogLine, LogsRequest};
use shoal_model::error::chain;
use shoal_model::rpc::{ErrorCode, RpcError};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::mpsc;

/// A longer line is sent in parts: 1 MiB.
const LINE_BYTES_MAX: usize = 1 << 20;

/// Lines of one log.
pub(crate) type Lines = BoxStream<'static, Result<LogLine, RpcError>>;

/// The lines of the tasks' containers. Those of one task come in order, container after container.
///
/// With `follow` the stream also includes later containers of these tasks, and the tasks received on `further`. Once
/// that channel is closed, the stream ends when the running containers do.
pub(crate) async fn read(
    engine: &EngineHandle,
    request: LogsRequest,
    further: mpsc::Receiver<Vec<TaskId>>,
) -> Result<Lines, RpcError> {
    if request.follow {
        let follower = Follower::new(engine.clone(), request, further).await?;
        let lines = stream::unfold(follower, async |mut follower| {
            let line = follower.next().await?;
            Some((line, follower))
        });
        return Ok(lines.boxed());
    }
    let mut logs: Vec<Lines> = Vec::new();
    for task_id in &request.task_ids {
        let all = containers(engine, *task_id).await?.into_iter();
        let asked = all.filter(|it| request.container_id.is_none_or(|id| id == it.id));
        logs.push(
            in_turn(engine, asked.map(|it| it.id.to_string()).collect(), *task_id, &request)
                .await?,
        );
    }
    Ok(stream::select_all(logs).boxed())
}

/// The containers of a task, also those that have ended, oldest first.
async fn containers(
    engine: &EngineHandle,
    task_id: TaskId,
) -> Result<Vec<ContainerInfo>, RpcError> {
    let all = engine.list_shared(ListFilter { all: true, ..ListFilter::default() }).await;
    let own = all.map_err(failed)?.into_iter().filter(|it| it.config.owner.task() == Some(task_id));
    let mut all: Vec<_> = own.map(std::sync::Arc::unwrap_or_clone).collect();
    all.sort_by_key(|container| container.created);
    Ok(all)
}

/// The logs of a task's containers, one after the other. Only the last container can still be running.
async fn in_turn(
    engine: &EngineHandle,
    containers: Vec<String>,
    task_id: TaskId,
    request: &LogsRequest,
) -> Result<Lines, RpcError> {
    let mut logs = Vec::new();
    for container in containers {
        match one(engine, &container, task_id, request).await {
            Ok(lines) => logs.push(lines),
            // In a crash loop, the oldest container may be removed at any time.
            Err(err) if err.kind() == ErrorKind::NotFound => {}
            Err(err) => return Err(failed(err)),
        }
    }
    Ok(stream::iter(logs).flatten().boxed())
}

/// Reads the logs of tasks as their containers come and go.
struct Follower {
    engine: EngineHandle,
    request: LogsRequest,
    tasks: BTreeSet<TaskId>,
    /// Containers whose log is being read or was read.
    begun: BTreeSet<String>,
    lines: SelectAll<Lines>,
    /// Starts of containers of tasks. `None` once no more containers are awaited.
    starts: Option<BoxStream<'static, Result<Event, EngineError>>>,
    further: mpsc::Receiver<Vec<TaskId>>,
}

impl Follower {
    async fn new(
        engine: EngineHandle,
        mut request: LogsRequest,
        further: mpsc::Receiver<Vec<TaskId>>,
    ) -> Result<Self, RpcError> {
        let first = std::mem::take(&mut request.task_ids);
        // Subscribe before listing the containers, so that no start in between is missed.
        let starts = Some(listen(&engine).await?);
        let mut follower = Self {
            engine,
            request,
            tasks: BTreeSet::new(),
            begun: BTreeSet::new(),
            lines: SelectAll::new(),
            starts,
            further,
        };
        follower.add(first).await?;
        // A container that comes later has all of its lines shown.
        follower.request.tail = None;
        Ok(follower)
    }

    async fn next(&mut self) -> Option<Result<LogLine, RpcError>> {
        loop {
            if self.starts.is_none() && self.lines.is_empty() {
                return None;
            }
            let listening = self.starts.is_some();
            let starts = self.starts.as_mut();
            let start = async {
                match starts {
                    Some(starts) => starts.next().await,
                    None => std::future::pending().await,
                }
            };
            let done = tokio::select! {
                line = self.lines.next(), if !self.lines.is_empty() => match line {
                    Some(line) => return Some(line),
                    None => continue,
                },
                event = start => self.started(event).await,
                tasks = self.further.recv(), if listening => match tasks {
                    Some(tasks) => self.add(tasks).await,
                    None => self.close().await,
                },
            };
            if let Err(err) = done {
                return Some(Err(err));
            }
        }
    }

    async fn add(&mut self, tasks: Vec<TaskId>) -> Result<(), RpcError> {
        for task_id in tasks {
            self.tasks.insert(task_id);
            self.look_at(task_id).await?;
        }
        Ok(())
    }

    /// Begins reading a task's started containers. One that is only created has no log yet, and emits an event when it
    /// starts.
    async fn look_at(&mut self, task_id: TaskId) -> Result<(), RpcError> {
        let all = containers(&self.engine, task_id).await?.into_iter();
        let started = all.filter(|container| container.state.status != ContainerStatus::Created);
        self.begin(started.map(|container| container.id.to_string()).collect(), task_id).await
    }

    async fn begin(
        &mut self,
        mut containers: Vec<String>,
        task_id: TaskId,
    ) -> Result<(), RpcError> {
        containers.retain(|container| !self.begun.contains(container));
        self.lines.push(in_turn(&self.engine, containers.clone(), task_id, &self.request).await?);
        self.begun.extend(containers);
        Ok(())
    }

    async fn started(&mut self, event: Option<Result<Event, EngineError>>) -> Result<(), RpcError> {
        match event {
            Some(Ok(event)) => {
                let container = self.engine.inspect(&event.actor_id).await;
                match container.ok().and_then(|it| it.config.owner.task()) {
                    Some(task_id) if self.tasks.contains(&task_id) => {
                        self.begin(vec![event.actor_id], task_id).await
                    }
                    _ => Ok(()),
                }
            }
            // This listener fell behind. A rescan finds the missed starts.
            Some(Err(_)) | None => {
                self.starts = Some(listen(&self.engine).await?);
                self.look_at_all().await
            }
        }
    }

    /// Stops waiting for new containers, but includes all that have started.
    async fn close(&mut self) -> Result<(), RpcError> {
        self.starts = None;
        self.look_at_all().await
    }

    async fn look_at_all(&mut self) -> Result<(), RpcError> {
        for task_id in self.tasks.clone() {
            self.look_at(task_id).await?;
        }
        Ok(())
    }
}

/// Starts of containers.
async fn listen(
    engine: &EngineHandle,
) -> Result<BoxStream<'static, Result<Event, EngineError>>, RpcError> {
    let filter = EventFilter {
        filters: BTreeMap::from([
            ("type".to_owned(), vec!["container".to_owned()]),
            ("event".to_owned(), vec!["start".to_owned()]),
        ]),
        ..EventFilter::default()
    };
    engine.events(filter).await.map_err(failed)
}

async fn one(
    engine: &EngineHandle,
    container: &str,
    task_id: TaskId,
    request: &LogsRequest,
) -> Result<Lines, EngineError> {
    let options = LogOptions {
        follow: request.follow,
        stdout: request.stdout,
        stderr: request.stderr,
        since: request.since,
        until: request.until,
        tail: request.tail.map(|lines| usize::try_from(lines).unwrap_or(usize::MAX)),
    };
    let lines = engine.logs(container, options).await?;
    Ok(whole_lines(lines, task_id))
}

/// Joins the pieces of long lines. Clients prefix every message with its task, and mix the messages of all tasks.
fn whole_lines(
    entries: BoxStream<'static, Result<LogEntry, EngineError>>,
    task_id: TaskId,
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
            removed_from: None,
        };
        slot.get_or_insert(empty).data.extend_from_slice(&entry.line);
        let complete =
            slot.take_if(|line| line.data.ends_with(b"\n") || line.data.len() >= LINE_BYTES_MAX);
        abandoned.into_iter().chain(complete).map(Ok).collect()
    };
    entries.map(Some).chain(stream::iter([None])).map(join).flat_map(stream::iter).boxed()
}

fn failed(err: EngineError) -> RpcError {
    RpcError::new(ErrorCode::Internal, chain(&err))
}
