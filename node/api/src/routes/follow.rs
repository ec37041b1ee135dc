//! Follows the logs of a service or task, including tasks that start later, until no more output
//! can come.
//!
//! One call is kept open to each node that has a task of the service, and new tasks are added to
//! that call. If the managers are unavailable, the logs that are already streaming are not
//! affected.

use super::log_lines::{Subject, TaskLine};
use crate::cluster;
use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, SelectAll};
use futures_util::{Stream, StreamExt, future};
use http::StatusCode;
use shoal_model::control::request::{GetService, GetTask};
use shoal_model::control::{LogLine, LogsRequest};
use shoal_model::control::{WatchEvent, WatchKind, WatchRequest, WatchStart};
use shoal_model::rpc::RpcError;
use shoal_model::{NodeId, ServiceId, Task, TaskId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// The minimum interval between two listings of the tasks.
const LOOK_SPACING: Duration = Duration::from_millis(100);
/// The delay before retrying a node or the managers after they failed to respond.
const RETRY_PERIOD: Duration = Duration::from_secs(1);
/// How often the tasks are listed again while the watch reports no change.
const QUIET_LOOK_PERIOD: Duration = Duration::from_secs(30);
/// The capacity of the queue through which lists of new tasks are sent to a node's log call.
const FURTHER_WAITING_MAX: usize = 16;

type Watch = BoxStream<'static, Result<WatchEvent, RpcError>>;

/// A log line, or the end of a node's call. The end is reported once, with the error that broke the
/// call.
enum Report {
    Line(LogLine),
    End(Option<RpcError>),
}

/// The result of one query to the managers for the current tasks.
struct Look {
    /// The tasks that were found. `None` if no more output can come.
    found: ApiResult<Option<Vec<Task>>>,
    /// A new watch, if one was requested and could be opened.
    watch: Option<Watch>,
}

struct Followed {
    node_id: NodeId,
    slot: u64,
    over: bool,
    /// Whether this task was already sent to its node's log call.
    is_sent: bool,
    /// The timestamp of the task's newest line that was sent to the client.
    shown: Option<Timestamp>,
    /// A reopened log call repeats the task's lines up to this time.
    repeated: Option<Timestamp>,
}

struct Follower {
    api: Api,
    subject: Subject,
    service_id: ServiceId,
    request: LogsRequest,
    tasks: BTreeMap<TaskId, Followed>,
    /// For each call, the channel that sends it new tasks.
    calls: BTreeMap<NodeId, mpsc::Sender<Vec<TaskId>>>,
    /// The nodes whose last call failed. The failure was reported, and is not reported again until
    /// the node has sent another line.
    broken: BTreeSet<NodeId>,
    reports: SelectAll<BoxStream<'static, (NodeId, Report)>>,
    watch: Option<Watch>,
    looking: Option<BoxFuture<'static, Look>>,
    look_at: Instant,
    /// Whether following has ended, so that only the lines already on their way will arrive.
    over: bool,
}

/// Returns a stream of the log lines of the given tasks, and of tasks that start later.
pub(super) fn lines(
    api: &Api,
    subject: Subject,
    request: LogsRequest,
    tasks: Vec<Task>,
) -> impl Stream<Item = TaskLine> + Send + use<> {
    let service_id = match (subject, tasks.first()) {
        (Subject::Service(id), _) => id,
        (Subject::Task(_), task) => task.map(|task| task.service_id).unwrap_or_default(),
    };
    let mut follower = Follower {
        api: api.clone(),
        subject,
        service_id,
        request,
        tasks: BTreeMap::new(),
        calls: BTreeMap::new(),
        broken: BTreeSet::new(),
        reports: SelectAll::new(),
        watch: None,
        looking: None,
        // List the tasks immediately. The first listing also opens the watch.
        look_at: Instant::now(),
        over: false,
    };
    follower.take(tasks);
    follower.open_calls();
    // `tail` applies only to the first calls. A reopened call must not send the last lines again,
    // so it starts from the present time.
    if follower.request.tail.take().is_some() {
        let now = crate::time::now();
        follower.request.since = follower.request.since.max(Some(now));
    }
    stream::unfold(follower, async |mut follower| {
        let task_line = follower.next().await?;
        Some((task_line, follower))
    })
}

impl Follower {
    async fn next(&mut self) -> Option<TaskLine> {
        loop {
            if self.over && self.reports.is_empty() {
                return None;
            }
            let idle = self.looking.is_none() && !self.over;
            let looking = self.looking.as_mut();
            let look = async {
                match looking {
                    Some(looking) => looking.await,
                    None => future::pending().await,
                }
            };
            let watch = self.watch.as_mut();
            let change = async {
                match watch {
                    Some(watch) => watch.next().await,
                    None => future::pending().await,
                }
            };
            tokio::select! {
                report = self.reports.next(), if !self.reports.is_empty() => {
                    if let Some((node_id, report)) = report
                        && let Some(task_line) = self.receive(node_id, report)
                    {
                        return Some(task_line);
                    }
                }
                look = look => {
                    self.looking = None;
                    self.looked(look);
                }
                change = change, if !self.over => self.changed(change),
                () = sleep_until(self.look_at), if idle => {
                    let api = self.api.clone();
                    let looking = look_at(api, self.subject, self.service_id, self.watch.is_none());
                    self.looking = Some(Box::pin(looking));
                }
            }
        }
    }

    fn changed(&mut self, change: Option<Result<WatchEvent, RpcError>>) {
        match change {
            Some(Ok(WatchEvent::Synced(_))) => {}
            Some(Ok(_)) => {
                self.look_at = self.look_at.min(Instant::now() + LOOK_SPACING);
            }
            // The manager is stopping, or is no longer a manager.
            Some(Err(_)) | None => {
                self.watch = None;
                self.look_at = Instant::now() + RETRY_PERIOD;
            }
        }
    }

    fn looked(&mut self, look: Look) {
        if look.watch.is_some() {
            self.watch = look.watch;
        }
        match look.found {
            Ok(Some(tasks)) => {
                self.take(tasks);
                self.open_calls();
                let is_sent = self.tasks.values().all(|task| task.is_sent);
                self.look_at = if is_sent && self.watch.is_some() {
                    Instant::now() + QUIET_LOOK_PERIOD
                } else {
                    Instant::now() + RETRY_PERIOD
                };
            }
            Ok(None) => self.end(),
            Err(err) => {
                tracing::debug!(err = %err.message(), "failed to get the task list from the managers");
                self.look_at = Instant::now() + RETRY_PERIOD;
            }
        }
    }

    /// Stops following new tasks. The calls end when the running containers do.
    fn end(&mut self) {
        self.over = true;
        self.calls.clear();
    }

    fn take(&mut self, tasks: Vec<Task>) {
        let there: BTreeSet<TaskId> = tasks.iter().map(|task| task.id).collect();
        // A task that is no longer listed has no container any more, so it is forgotten.
        self.tasks.retain(|id, _| there.contains(id));
        for task in tasks {
            let Some(node_id) = task.node_id else {
                continue;
            };
            let over = task.status.state.is_terminal();
            let followed = self.tasks.entry(task.id).or_insert(Followed {
                node_id,
                slot: task.slot,
                over,
                is_sent: false,
                shown: None,
                repeated: None,
            });
            followed.over = over;
        }
        let single = matches!(self.subject, Subject::Task(_));
        if single && self.tasks.values().all(|task| task.over && task.is_sent) {
            self.end();
        }
    }

    /// Sends every node the tasks that its call does not have yet.
    fn open_calls(&mut self) {
        let mut untold: BTreeMap<NodeId, Vec<TaskId>> = BTreeMap::new();
        for (id, task) in &self.tasks {
            if !task.is_sent {
                untold.entry(task.node_id).or_default().push(*id);
            }
        }
        for (node_id, ids) in untold {
            let is_sent = match self.calls.get(&node_id) {
                // If the queue is full, sending is retried after the next task listing.
                Some(call) => call.try_send(ids.clone()).is_ok(),
                None => {
                    self.open_call(node_id, ids.clone());
                    true
                }
            };
            for id in ids {
                if let Some(task) = self.tasks.get_mut(&id) {
                    task.is_sent = is_sent;
                }
            }
        }
    }

    fn open_call(&mut self, node_id: NodeId, task_ids: Vec<TaskId>) {
        let (sender, further) = mpsc::channel(FURTHER_WAITING_MAX);
        // The call resumes from the task that is furthest behind, or from the request's `since` if
        // a task has shown no line yet. Lines that were already shown are filtered out as they
        // arrive.
        let shown = |id: &TaskId| self.tasks.get(id).and_then(|task| task.shown);
        let oldest = task_ids.iter().map(shown).min().flatten();
        let request =
            LogsRequest { since: self.request.since.max(oldest), task_ids, ..self.request.clone() };
        let lines = shoal_queries::task_logs(self.api.nodes(), node_id, request, further);
        let report = lines.map(|line| line.map_or_else(|err| Report::End(Some(err)), Report::Line));
        let report = report.chain(stream::once(future::ready(Report::End(None))));
        self.reports.push(report.map(move |report| (node_id, report)).boxed());
        self.calls.insert(node_id, sender);
    }

    fn receive(&mut self, node_id: NodeId, report: Report) -> Option<TaskLine> {
        match report {
            Report::Line(line) => {
                self.broken.remove(&node_id);
                if let Some(task) = self.tasks.get_mut(&line.task_id) {
                    if task.repeated.is_some_and(|last| line.at <= last) {
                        return None;
                    }
                    task.shown = task.shown.max(Some(line.at));
                }
                Some(self.task_line(node_id, line.task_id, Ok(line)))
            }
            Report::End(None) => {
                if self.calls.remove(&node_id).is_some() {
                    self.ask_again(node_id);
                }
                None
            }
            Report::End(Some(err)) => {
                self.calls.remove(&node_id);
                if err.code.is_retryable() && !self.over {
                    self.ask_again(node_id);
                }
                let first = self.tasks.iter().find(|(_, task)| task.node_id == node_id);
                let first = first.map(|(id, _)| *id).unwrap_or_default();
                self.broken.insert(node_id).then(|| self.task_line(node_id, first, Err(err)))
            }
        }
    }

    fn task_line(
        &self,
        node_id: NodeId,
        task_id: TaskId,
        line: Result<LogLine, RpcError>,
    ) -> TaskLine {
        let slot = self.tasks.get(&task_id).map_or(0, |task| task.slot);
        TaskLine { node_id, service_id: self.service_id, slot, task_id, line }
    }

    /// Handles a failed call to a node: its tasks are resent after a delay.
    fn ask_again(&mut self, node_id: NodeId) {
        for task in self.tasks.values_mut() {
            if task.node_id == node_id {
                task.is_sent = false;
                task.repeated = task.shown;
            }
        }
        self.look_at = self.look_at.min(Instant::now() + RETRY_PERIOD);
    }
}

async fn look_at(api: Api, subject: Subject, service_id: ServiceId, rewatch: bool) -> Look {
    let watch = if rewatch {
        let kinds = [WatchKind::Service, WatchKind::Task].into();
        let request = WatchRequest { kinds, service_id: Some(service_id), start: WatchStart::Now };
        // If there is no watch, the tasks are polled instead.
        cluster::watch(&api, request).ok()
    } else {
        None
    };
    let found = async {
        let tasks = match subject {
            Subject::Service(id) => {
                cluster::ask(&api, GetService(id)).await?;
                cluster::tasks(&api, Some(id), None).await?
            }
            Subject::Task(id) => vec![cluster::ask(&api, GetTask(id)).await?],
        };
        Ok(tasks)
    };
    let found = match found.await {
        Ok(found) => Ok(Some(found)),
        Err(err) if is_gone(&err) => Ok(None),
        Err(err) => Err(err),
    };
    Look { found, watch }
}

fn is_gone(err: &ApiError) -> bool {
    err.status() == StatusCode::NOT_FOUND
}
