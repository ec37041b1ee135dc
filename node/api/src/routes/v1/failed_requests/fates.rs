//! Determines what happened to the task that handled a failed request.
//!
//! The store drops a task soon after it ends, so the facts come from the event journals. Events
//! contain no program output, so a task's fate can be shown to a viewer.

use shoal_history::events::{Query, node_of};
use shoal_model::messages::task_access::TASK_ID_LABEL;
use shoal_model::monitoring::event::{
    Event, EventType, SERVICE_ID_LABEL, SERVICE_NAME_LABEL, Scope,
};
use shoal_model::route::failed_requests::{Cause, FailedRequest};
use shoal_model::task::priority::Shortage;
use shoal_model::{NodeId, ServiceId, Task, TaskId, TaskState, Timestamp};
use std::collections::BTreeMap;
use std::time::Duration;

/// The assumed maximum clock skew between two nodes.
const SKEW: Duration = Duration::from_secs(3);
/// How long a node may take to notice an out-of-memory kill that the container survived.
const KILL_DELAY: Duration = Duration::from_secs(10);
/// How long it may take for an unhealthy task to end, or for a dead node to be declared down.
const OUTCOME_DELAY: Duration = Duration::from_secs(30);
/// How far back from a request to look for the service losing its last task, or that task losing
/// its node.
const OUTAGE_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);
/// How far back from a request to look for the start of the release or drain that interrupted it.
const RELEASE_MAX: Duration = Duration::from_secs(3_600);
/// The assumed maximum time from a task's start until it is ready.
const START_MAX: Duration = Duration::from_secs(60);
/// The actions of the events that [`Fates::add_event`] reads.
const ACTIONS: &str =
    "running ready unready crashed exited complete failed rejected stopping oom update";

/// The reason why a task was not serving requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    OutOfMemory(Shortage),
    /// One of its processes was killed for lack of memory, and the task ran on.
    LostProcess(Shortage),
    Exited(i32),
    Unhealthy,
    Unready,
    FilledDisk,
    Interrupted,
    NotStarted,
    NodeDown,
    Released,
    Drained,
    Stopped,
}

/// The times at which a value changed, each with the new value. An event that several managers
/// report appears only once.
type Timeline<T> = BTreeMap<Timestamp, T>;

/// The event history of all nodes, and of the tasks of selected services.
#[derive(Default)]
pub(super) struct Fates {
    /// The history of each service, keyed by name.
    services: BTreeMap<String, ServicePast>,
    tasks: BTreeMap<TaskId, TaskPast>,
    /// Out-of-memory kills, keyed by the reporting node and the task, because a node is trusted
    /// only about its own tasks.
    kills: BTreeMap<(NodeId, TaskId), Timeline<Shortage>>,
    is_down: BTreeMap<NodeId, Timeline<bool>>,
    is_drained: BTreeMap<NodeId, Timeline<bool>>,
}

#[derive(Default)]
struct ServicePast {
    is_releasing: Timeline<bool>,
    tasks: Vec<TaskId>,
}

#[derive(Default)]
struct TaskPast {
    name: String,
    /// The id of the task's service. It distinguishes the task from those of a removed service with
    /// the same name.
    service_id: Option<ServiceId>,
    node_id: Option<NodeId>,
    /// The task's state changes over time: a `Fate` when it stopped serving, and `None` when it
    /// began to serve.
    turns: Timeline<Option<Fate>>,
}

/// The query for the events that explain these records, if there are any. It has no end time,
/// because the name of a task may be only in the event of its stop.
pub(super) fn query(records: &[FailedRequest]) -> Option<Query> {
    let reach = |record: &FailedRequest| match record.cause {
        Cause::NoTask | Cause::Unreachable | Cause::GaveUp => before(record.at, OUTAGE_MAX),
        _ => before(record.at, RELEASE_MAX),
    };
    let since = records.iter().map(reach).min()?;
    let actions = ACTIONS.split(' ').map(str::to_owned).collect();
    let filters = BTreeMap::from([("event".to_owned(), actions)]);
    Some(Query { since: Some(since), filters, ..Query::default() })
}

/// Returns the time at which the request completed or failed.
pub(super) fn end_of(record: &FailedRequest) -> Timestamp {
    record.at.plus(Duration::from_millis(record.duration_ms))
}

pub(super) fn before(time: Timestamp, span: Duration) -> Timestamp {
    Timestamp(time.0.saturating_sub(Timestamp::from_unix(span).0))
}

/// The task event that explains a failed request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Finding {
    pub(super) task_id: TaskId,
    pub(super) at: Timestamp,
    pub(super) fate: Fate,
}

impl Fates {
    /// Creates an empty history that tracks only the services in these records.
    pub(super) fn new(records: &[FailedRequest]) -> Self {
        let services = records.iter().map(|it| (it.service.clone(), ServicePast::default()));
        Self { services: services.collect(), ..Self::default() }
    }

    /// Adds a task from the store. Events alone would miss a task that has run for weeks, because
    /// it has no recent one.
    pub(super) fn add_task(&mut self, task: &Task) {
        if let Some(past) = self.task(&task.service_name, task.id) {
            (past.name, past.node_id, past.service_id) =
                (task.name(), task.node_id, Some(task.service_id));
            if task.status.state == TaskState::Running {
                past.turns.insert(task.meta.created_at, None);
            }
        }
    }

    /// Adds an event from the journal of the node `teller`. Returns `None` if the event is not
    /// relevant.
    pub(super) fn add_event(
        &mut self,
        event: &Event,
        teller: NodeId,
        is_manager: bool,
    ) -> Option<()> {
        let get = |key: &str| event.attributes.get(key).map(String::as_str);
        match event.kind {
            EventType::Container if event.action == "oom" => {
                let kills = self.kills.entry((teller, get(TASK_ID_LABEL)?.parse().ok()?));
                kills.or_default().insert(event.time, shortage(event));
            }
            _ if !is_manager || event.scope != Scope::Swarm => return None,
            EventType::Task => {
                // One-off tasks, whose names end in `.run`, get no requests, so they are skipped.
                let name = get("name").filter(|name| name.rsplit('.').next() != Some("run"))?;
                let past = self.task(get(SERVICE_NAME_LABEL)?, event.actor_id.parse().ok()?)?;
                (past.name, past.node_id) = (name.to_owned(), node_of(event));
                past.service_id =
                    get(SERVICE_ID_LABEL).and_then(|id| id.parse().ok()).or(past.service_id);
                let at = get("exitedAt").and_then(Timestamp::from_rfc3339).unwrap_or(event.time);
                let is_start = matches!(event.action.as_str(), "running" | "ready");
                let has_ended =
                    past.turns.range(..at).next_back().is_some_and(|(_, it)| it.is_some());
                let turn = if is_start { None } else { Some(fate(event, has_ended)?) };
                past.turns.insert(at, turn);
                if get("readyAgain").is_some() {
                    past.turns.insert(event.time.max(at.plus(Duration::from_nanos(1))), None);
                }
            }
            EventType::Service => {
                let is_releasing =
                    matches!(get("updatestate.new")?, "updating" | "rollback_started");
                self.services.get_mut(get("name")?)?.is_releasing.insert(event.time, is_releasing);
            }
            EventType::Node => {
                let id = node_of(event)?;
                if let Some(state @ ("down" | "ready")) = get("state.new") {
                    self.is_down.entry(id).or_default().insert(event.time, state == "down");
                }
                let is_drained = get("availability.new")? == "drain";
                self.is_drained.entry(id).or_default().insert(event.time, is_drained);
            }
            _ => return None,
        }
        Some(())
    }

    pub(super) fn task_name(&self, id: TaskId) -> Option<String> {
        self.tasks.get(&id).map(|task| task.name.clone())
    }

    /// Finds the task fate that explains a failed request. Only a fate that can cause what the
    /// proxy observed counts. For example, if a task responds with 500 and crashes a second later,
    /// the crash did not cause that failure.
    pub(super) fn explain(&self, record: &FailedRequest) -> Option<Finding> {
        let end = end_of(record);
        if record.cause == Cause::NoTask {
            return self.last_loss(record);
        }
        let task_id = record.task_id?;
        let (at, fate) = match record.cause {
            Cause::Unreachable => {
                (self.node_down(record.node_id, record.at, end.plus(OUTCOME_DELAY)))
                    .or_else(|| self.departure(record, task_id))
            }
            Cause::ConnectionClosed | Cause::BrokenBody | Cause::ConnectionRefused => (self
                .departure(record, task_id))
            .or_else(|| self.lost_process(record, task_id))
            .or_else(|| self.node_down(record.node_id, record.at, end.plus(SKEW))),
            Cause::TimedOut | Cause::GaveUp => {
                let checks = self.departure(record, task_id);
                (self.node_down(record.node_id, record.at, end.plus(SKEW)))
                    .or(checks.filter(|(_, fate)| matches!(fate, Fate::Unhealthy | Fate::Unready)))
                    .or_else(|| self.lost_process(record, task_id))
            }
            Cause::TaskAnswered if record.status >= Some(500) => self.lost_process(record, task_id),
            _ => None,
        }?;
        Some(Finding { task_id, at, fate })
    }

    fn task(&mut self, service: &str, id: TaskId) -> Option<&mut TaskPast> {
        let service = self.services.get_mut(service)?;
        if !self.tasks.contains_key(&id) {
            service.tasks.push(id);
        }
        Some(self.tasks.entry(id).or_default())
    }

    /// Returns the task's problem that is closest in time to the end of the request. Among problems
    /// before the request, only the last counts, and only if the task has not served since.
    fn departure(&self, record: &FailedRequest, id: TaskId) -> Option<(Timestamp, Fate)> {
        let (task, end) = (self.tasks.get(&id)?, end_of(record));
        let begin = before(record.at, SKEW);
        let earlier = task.turns.range(before(begin, OUTCOME_DELAY)..begin).next_back();
        let turns = earlier.into_iter().chain(task.turns.range(begin..=end.plus(OUTCOME_DELAY)));
        let was_back = |at: Timestamp| {
            at < record.at && task.turns.range(at..end).any(|(_, turn)| turn.is_none())
        };
        let (at, fate) = turns
            .filter_map(|(at, turn)| Some((*at, (*turn)?)))
            .filter(|(at, fate)| match fate {
                // A hung task fails its health checks only after the request has timed out, so a
                // later failure counts too.
                Fate::Unhealthy if matches!(record.cause, Cause::TimedOut | Cause::GaveUp) => true,
                Fate::Stopped => *at <= end,
                _ => *at <= end.plus(SKEW),
            })
            .filter(|(at, _)| !was_back(*at))
            .min_by_key(|(at, fate)| (*fate == Fate::Unready, at.0.abs_diff(end.0)))?;
        Some((at, self.with_motive(&record.service, task, at, fate)))
    }

    /// Among the service's tasks that were not serving when the request ended, finds the task that
    /// stopped serving last.
    fn last_loss(&self, record: &FailedRequest) -> Option<Finding> {
        let end = end_of(record);
        let loss = |&task_id: &TaskId| {
            let task =
                self.tasks.get(&task_id).filter(|it| it.service_id == Some(record.service_id))?;
            let (at, fate) = match task.turns.range(..=end).next_back() {
                Some((at, Some(fate))) => {
                    (*at, self.with_motive(&record.service, task, *at, *fate))
                }
                // The task began to serve only after the request, so it does not count as lost.
                None if task.turns.values().next() == Some(&None) => return None,
                Some((_, None)) | None => self.node_down(task.node_id, end, end)?,
            };
            Some(Finding { task_id, at, fate })
        };
        let service = self.services.get(&record.service)?;
        let last = service.tasks.iter().filter_map(loss).max_by_key(|it| it.at)?;
        // The loss of a task that was replaced long before the request does not explain why the
        // replacement was not ready.
        let has_long_run = |task: &TaskPast| {
            let turn = task.turns.range(..=end).next_back();
            turn.is_some_and(|(at, fate)| fate.is_none() && end.since(last.at.max(*at)) > START_MAX)
        };
        let is_current = match last.fate {
            Fate::Released => true_within(Some(&service.is_releasing), record.at, end).is_some(),
            Fate::NodeDown
                if self.node_down(self.tasks.get(&last.task_id)?.node_id, end, end).is_some() =>
            {
                true
            }
            _ => !service.tasks.iter().filter_map(|id| self.tasks.get(id)).any(has_long_run),
        };
        is_current.then_some(last)
    }

    /// Refines `fate` with the reason why the managers stopped the task, if the events show one.
    fn with_motive(&self, service: &str, task: &TaskPast, at: Timestamp, fate: Fate) -> Fate {
        let holds = |timeline: Option<&Timeline<bool>>| {
            true_within(timeline, before(at, SKEW), at).is_some()
        };
        match fate {
            Fate::Stopped if self.node_down(task.node_id, at, at).is_some() => Fate::NodeDown,
            Fate::Stopped if holds(task.node_id.and_then(|id| self.is_drained.get(&id))) => {
                Fate::Drained
            }
            Fate::Stopped if holds(self.services.get(service).map(|it| &it.is_releasing)) => {
                Fate::Released
            }
            _ => fate,
        }
    }

    fn lost_process(&self, record: &FailedRequest, id: TaskId) -> Option<(Timestamp, Fate)> {
        let was_fatal = |at: Timestamp| {
            let near = self
                .tasks
                .get(&id)
                .map(|it| it.turns.range(before(at, KILL_DELAY)..=at.plus(SKEW)));
            let (past, next): (Vec<_>, Vec<_>) =
                near.into_iter().flatten().partition(|it| *it.0 <= at);
            past.last()
                .into_iter()
                .chain(next.first())
                .any(|it| matches!(it.1, Some(Fate::OutOfMemory(_))))
        };
        let kills = self.kills.get(&(record.node_id?, id))?;
        let mut near = kills.range(record.at..=end_of(record).plus(KILL_DELAY));
        let (at, shortage) = near.find(|(at, _)| !was_fatal(**at))?;
        Some((*at, Fate::LostProcess(*shortage)))
    }

    fn node_down(
        &self,
        node_id: Option<NodeId>,
        from: Timestamp,
        to: Timestamp,
    ) -> Option<(Timestamp, Fate)> {
        Some((true_within(self.is_down.get(&node_id?), from, to)?, Fate::NodeDown))
    }
}

/// If the value was true at any time from `from` to `to`, returns when it became true.
fn true_within(
    timeline: Option<&Timeline<bool>>,
    from: Timestamp,
    to: Timestamp,
) -> Option<Timestamp> {
    let timeline = timeline?;
    let mut changes =
        timeline.range(..from).next_back().into_iter().chain(timeline.range(from..=to));
    changes.find(|(_, value)| **value).map(|(at, _)| *at)
}

/// Returns the problem that a task event reports. If the task `has_ended` already, a later report
/// that it failed adds no information.
fn fate(event: &Event, has_ended: bool) -> Option<Fate> {
    let has = |key: &str| event.attributes.contains_key(key);
    let exit_code = event.attributes.get("exitCode").and_then(|code| code.parse().ok());
    Some(match (event.action.as_str(), exit_code) {
        _ if has("oom") => Fate::OutOfMemory(shortage(event)),
        _ if has("filledDisk") => Fate::FilledDisk,
        _ if has("unhealthy") => Fate::Unhealthy,
        _ if has("interrupted") => Fate::Interrupted,
        (_, Some(code)) => Fate::Exited(code),
        ("unready", None) => Fate::Unready,
        ("stopping", None) => Fate::Stopped,
        ("failed" | "rejected", None) if !has_ended => Fate::NotStarted,
        _ => return None,
    })
}

fn shortage(event: &Event) -> Shortage {
    let word = event.attributes.get(Shortage::ATTRIBUTE);
    word.and_then(|word| Shortage::parse(word)).unwrap_or(Shortage::Unknown)
}
