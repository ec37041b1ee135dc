//! Reads the logs of this node's tasks, across all of their containers.

use crate::log_reader::{LogReader, failed};
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream, SelectAll};
use shoal_engine::{
    ContainerInfo, ContainerStatus, EngineError, EngineHandle, Event, EventFilter, ListFilter,
};
use shoal_history::grep::Lines;
use shoal_history::merge::by_time;
use shoal_model::control::{LogLine, LogsRequest};
use shoal_model::rpc::RpcError;
use shoal_model::{TaskId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::mpsc;

/// Streams the log lines of the tasks' containers. Each task's lines come in order, one container
/// after the other. Without `follow`, all lines are ordered by time.
///
/// With `follow` the stream also includes later containers of these tasks, and the tasks received
/// on `further`. Once that channel is closed, the stream ends when the running containers exit.
pub(crate) async fn read(
    engine: &EngineHandle,
    request: LogsRequest,
    further: mpsc::Receiver<Vec<TaskId>>,
) -> Result<Lines, RpcError> {
    let reader = LogReader::new(engine.clone(), &request)?;
    if request.follow {
        let follower = Follower::new(reader, request.task_ids, further).await?;
        let lines = stream::unfold(follower, async |mut follower| {
            let line = follower.next().await?;
            Some((line, follower))
        });
        return Ok(lines.boxed());
    }
    let mut logs = reader.of_removed(&request.removed_of, &request.task_prefix).await;
    for task_id in &request.task_ids {
        let all = containers(engine, *task_id).await?.into_iter();
        let asked = all.filter(|it| request.container_id.is_none_or(|id| id == it.id));
        logs.push(reader.in_turn(asked.map(|it| it.id.to_string()).collect(), *task_id));
    }
    // An error ends the stream, so errors are sorted after the lines of all other logs.
    Ok(by_time(logs, |line| line.as_ref().map_or(Timestamp(i64::MAX), |line| line.at)))
}

/// Returns the containers of a task, including those that have exited, oldest first.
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

/// Reads the logs of tasks as their containers come and go.
struct Follower {
    reader: LogReader,
    tasks: BTreeSet<TaskId>,
    /// Containers whose log is being read or was read.
    begun: BTreeSet<String>,
    lines: SelectAll<Lines>,
    /// The start events of task containers. `None` once no more containers are expected.
    starts: Option<BoxStream<'static, Result<Event, EngineError>>>,
    further: mpsc::Receiver<Vec<TaskId>>,
}

impl Follower {
    async fn new(
        reader: LogReader,
        first: Vec<TaskId>,
        further: mpsc::Receiver<Vec<TaskId>>,
    ) -> Result<Self, RpcError> {
        // Subscribe before listing the containers, so that no start in between is missed.
        let starts = Some(listen(&reader.engine).await?);
        let mut follower = Self {
            reader,
            tasks: BTreeSet::new(),
            begun: BTreeSet::new(),
            lines: SelectAll::new(),
            starts,
            further,
        };
        follower.add(first).await?;
        // The tail limit does not apply to containers that start later.
        follower.reader.options.tail = None;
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

    /// Begins reading a task's started containers. One that is only created has no log yet, and
    /// emits an event when it starts.
    async fn look_at(&mut self, task_id: TaskId) -> Result<(), RpcError> {
        let all = containers(&self.reader.engine, task_id).await?.into_iter();
        let started = all.filter(|container| container.state.status != ContainerStatus::Created);
        self.begin(started.map(|container| container.id.to_string()).collect(), task_id);
        Ok(())
    }

    fn begin(&mut self, mut containers: Vec<String>, task_id: TaskId) {
        containers.retain(|container| self.begun.insert(container.clone()));
        self.lines.push(self.reader.in_turn(containers, task_id));
    }

    async fn started(&mut self, event: Option<Result<Event, EngineError>>) -> Result<(), RpcError> {
        match event {
            Some(Ok(event)) => {
                let container = self.reader.engine.inspect(&event.actor_id).await;
                let task_id = container.ok().and_then(|container| container.config.owner.task());
                if let Some(task_id) = task_id.filter(|id| self.tasks.contains(id)) {
                    self.begin(vec![event.actor_id], task_id);
                }
                Ok(())
            }
            // This listener fell behind. A rescan finds the missed starts.
            Some(Err(_)) | None => {
                self.starts = Some(listen(&self.reader.engine).await?);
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

/// Subscribes to container start events.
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
