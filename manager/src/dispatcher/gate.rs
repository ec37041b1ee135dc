//! The drain gate: a task that others may send new connections to receives its stop request only
//! once none of them does.
//!
//! A task leaves rotation with the entry that marks it for stopping. Its own node is notified when
//! every node with a live lease has applied that version of the networks, or when the leases of
//! those that have not are over: a node that is cut off can't be waited for. A client that has just
//! looked a name up still has to connect, so a task that is found by name alone waits a little
//! longer. A task that still has requests of a proxy waits for their end, but not beyond its drain
//! timeout.
//!
//! The set of held tasks is derived from the store, so a new leader holds the same tasks and
//! restarts the wait.

use super::leases::CONFIRMED_FOR;
use super::live::{Live, resend_drained};
use crate::context::Context;
use crate::netfeed::{FeedTerm, is_reachable};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use shoal_model::command::ObjectKey;
use shoal_model::spec::{EndpointMode, OnPartition};
use shoal_model::{NodeId, Task, TaskId, TaskState, Version};
use shoal_rules::task::{in_rotation, is_lost};
use shoal_store::{Change, Entity, State, Store};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::warn;

/// The time that a client has between an answer for a name and its connection.
const LOOKUP_GRACE: Duration = Duration::from_millis(300);

/// How often the gate checks whether leases and requests have ended, while it holds tasks.
const LEASES_PERIOD: Duration = Duration::from_millis(50);

/// Tasks whose stop request is still held back.
#[derive(Debug)]
pub(super) struct Gate {
    inner: Mutex<Inner>,
    wake: Notify,
    /// The time from which no other manager renews a lease. Until then, the previous leader may
    /// still do so.
    alone_from: Instant,
}

#[derive(Debug, Default)]
struct Inner {
    held: BTreeMap<TaskId, Held>,
    /// The tasks that were held for long enough. They stay here until they have stopped.
    released: BTreeSet<TaskId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Held {
    node_id: NodeId,
    /// When the wait began.
    since: Instant,
    /// The version of the network state from which the task takes no new connections.
    version: Version,
    /// By this time every lease that a node held when the wait began has ended.
    until: Instant,
    /// How long cached DNS answers may still lead to the task.
    rest: Duration,
    /// No new traffic is directed to the task; earlier DNS answers may be used until this time.
    rests_until: Option<Instant>,
}

/// Whether others may still send new connections to a task that is to go. One that is not ready
/// counts too: it was taken out of rotation before, and not every node may have heard of that.
fn drains(state: &State, task: &Task) -> bool {
    is_to_go(task)
        && !is_away(state, task)
        && !is_fenced_and_replaced(state, task)
        && !has_lost_its_data(state, task)
}

fn is_to_go(task: &Task) -> bool {
    task.desired > TaskState::Running
        && is_reachable(task)
        && task.status.state == TaskState::Running
}

/// No traffic is sent to a task on a lost node.
fn is_away(state: &State, task: &Task) -> bool {
    task.node_id.is_none_or(|node_id| is_lost(state, node_id))
}

/// Whether the task must never run beside another one of its slot, and such a one runs or is to.
/// If it were held, it would go on running, and an older node would even start it again.
///
/// The task's own status can't tell: it stays `Running` until its node reports, and a leader that
/// began after the node's return has never seen the node away.
fn is_fenced_and_replaced(state: &State, task: &Task) -> bool {
    let has_taken_over = |other: &Task| {
        let has_started = other.status.state >= TaskState::Starting && !is_away(state, other);
        !other.status.state.is_terminal() && (other.desired == TaskState::Running || has_started)
    };
    task.on_partition == OnPartition::Stop && state.tasks_beside(task).any(has_taken_over)
}

/// Whether a volume of the task has failed over to another node. The task must not work on the
/// stale data that is left, even if its replacement has ended meanwhile.
fn has_lost_its_data(state: &State, task: &Task) -> bool {
    state.volumes_of(task).any(|volume| Some(volume.node_id) != task.node_id)
}

fn rest(state: &State, task: &Task) -> Duration {
    let mode = state.service(task.service_id).map(|service| service.spec.endpoint.mode);
    if task.endpoints.is_empty() || mode != Some(EndpointMode::DnsRoundRobin) {
        Duration::ZERO
    } else {
        LOOKUP_GRACE
    }
}

/// How long the task may finish its requests. That is less while no other task serves, because its
/// successor may be waiting for its end.
fn drain_timeout(state: &State, id: TaskId) -> Duration {
    let service = state.task(id).and_then(|task| state.service(task.service_id));
    service.map_or(Duration::ZERO, |service| {
        let mut tasks = state.tasks_by_service(service.id);
        service.drain_timeout(tasks.any(|other| in_rotation(state, other)))
    })
}

/// The result of checking the gate.
#[derive(Debug, Default, PartialEq, Eq)]
struct Opened {
    /// Tasks that are released now, with their nodes.
    tasks: Vec<(NodeId, TaskId)>,
    /// Versions that were not confirmed in time.
    overdue: BTreeSet<Version>,
}

impl Gate {
    /// Creates the gate of a manager that leads from `now` on.
    pub(super) fn new(now: Instant) -> Self {
        Self { inner: Mutex::default(), wake: Notify::new(), alone_from: now + CONFIRMED_FOR }
    }

    /// Whether the stop request for `task` must be held back. A held task is released later,
    /// whichever caller checks it first.
    pub(super) fn holds(&self, state: &State, task: &Task, now: Instant) -> bool {
        if !is_to_go(task) {
            return false;
        }
        if !drains(state, task) {
            // The task may have been replaced, so it must not be told to run when its node comes
            // back.
            self.inner.lock().released.insert(task.id);
            return false;
        }
        self.hold(state, task, now)
    }

    /// Holds every task that `state` wants gone and that may still get connections.
    pub(super) fn look_at_all(&self, state: &State, now: Instant) {
        for task in state.tasks().filter(|task| drains(state, task)) {
            self.hold(state, task, now);
        }
    }

    /// Records a change. Returns a task that no longer has to wait, so that it can be sent.
    pub(super) fn observe(&self, state: &State, change: &Change, now: Instant) -> Option<TaskId> {
        let ObjectKey::Task(id) = change.key else {
            return None;
        };
        let after = change.after.as_ref().and_then(Entity::as_task);
        match after {
            Some(task) if drains(state, task) => {
                self.hold(state, task, now);
                None
            }
            _ => {
                let mut inner = self.inner.lock();
                if after.is_none_or(|task| task.status.state.is_terminal()) {
                    inner.released.remove(&id);
                }
                inner.held.remove(&id).map(|_| id)
            }
        }
    }

    /// Holds `task` unless it was released before; answers whether it is held.
    fn hold(&self, state: &State, task: &Task, now: Instant) -> bool {
        let Some(node_id) = task.node_id else {
            return false;
        };
        let mut inner = self.inner.lock();
        if inner.released.contains(&task.id) {
            return false;
        }
        if let Entry::Vacant(free) = inner.held.entry(task.id) {
            free.insert(Held {
                node_id,
                since: now,
                version: task.meta.version,
                until: now.max(self.alone_from) + state.heartbeats().lease,
                rest: rest(state, task),
                rests_until: None,
            });
            self.wake.notify_one();
        }
        true
    }

    fn is_empty(&self) -> bool {
        self.inner.lock().held.is_empty()
    }

    /// Releases the tasks that have waited long enough. `timeouts` has the drain timeout of each
    /// task with open requests.
    fn open(
        &self,
        confirmed: Version,
        timeouts: &BTreeMap<TaskId, Duration>,
        now: Instant,
    ) -> Opened {
        let mut inner = self.inner.lock();
        let mut opened = Opened::default();
        for (id, held) in &mut inner.held {
            let is_confirmed = held.version <= confirmed;
            if !is_confirmed && now < held.until {
                // The wait for cached DNS answers starts over: a node that returns during that wait
                // has a lease again, and its names may still lead to the task.
                held.rests_until = None;
            } else if held.rests_until.is_none() {
                if !is_confirmed {
                    opened.overdue.insert(held.version);
                }
                held.rests_until = Some(now + held.rest);
            }
            if held.rests_until.is_none_or(|until| now < until) {
                continue;
            }
            if timeouts.get(id).is_some_and(|timeout| now < held.since + *timeout) {
                held.rests_until = Some(now + LEASES_PERIOD);
            } else {
                opened.tasks.push((held.node_id, *id));
            }
        }
        for (_, id) in &opened.tasks {
            inner.held.remove(id);
            inner.released.insert(*id);
        }
        opened
    }

    /// The earliest time at which a held task's wait ends, either for the nodes' leases or for
    /// cached DNS answers.
    fn next(&self) -> Option<Instant> {
        let inner = self.inner.lock();
        let times = inner.held.values().map(|held| held.rests_until.unwrap_or(held.until));
        times.min()
    }
}

/// Waits until every node with a live lease routes by the stored statuses of the tasks of
/// `node_id`. That node stops them by itself, because its machine shuts down. Returns false if that
/// was not confirmed. Open requests get what is left of the same time, whatever their drain timeout
/// is.
pub(super) fn drained(context: &Context, node_id: NodeId) -> BoxFuture<'static, bool> {
    let state = context.store.view();
    let feeds = context.netfeeds.clone();
    let reachable = state.tasks_by_node(node_id).filter(|task| is_reachable(task));
    let versions: BTreeMap<_, _> = reachable.map(|task| (task.id, task.meta.version)).collect();
    let newest = versions.values().copied().max();
    let deadline = Instant::now() + state.heartbeats().lease + CONFIRMED_FOR;
    Box::pin(async move {
        let Some(version) = newest else { return true };
        let confirmed = feeds.wait_confirmed(version, deadline).await;
        tokio::time::sleep(LOOKUP_GRACE).await;
        while Instant::now() < deadline
            && feeds.draining().iter().any(|id| versions.contains_key(id))
        {
            tokio::time::sleep(LEASES_PERIOD).await;
        }
        confirmed.is_ok()
    })
}

/// Releases held tasks as the nodes confirm network versions, or as their leases end.
pub(super) async fn run(gate: &Gate, store: &Store, feeds: &FeedTerm, live: &Mutex<Live>) {
    let mut progress = feeds.progress();
    loop {
        progress.borrow_and_update();
        if !gate.is_empty() {
            let confirmed = feeds.confirmed();
            let state = store.view();
            let draining = feeds.draining().into_iter();
            let timeouts = draining.map(|id| (id, drain_timeout(&state, id))).collect();
            let opened = gate.open(confirmed, &timeouts, Instant::now());
            for version in &opened.overdue {
                let nodes = feeds.missing(*version);
                warn!(%version, ?nodes, "stopping tasks although some nodes have not confirmed that they stopped \
                     routing to them");
            }
            resend_drained(live, &opened.tasks);
            feeds.pace().await;
        }
        let next = gate.next();
        let deadline = async {
            match next {
                Some(at) => {
                    tokio::time::sleep_until(at.min(Instant::now() + LEASES_PERIOD)).await;
                }
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = gate.wake.notified() => {}
            () = deadline => {}
            changed = progress.changed(), if next.is_some() => if changed.is_err() {
                return;
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rest_begins_again_when_a_node_returns_with_an_old_version() {
        let start = Instant::now();
        let rest = LOOKUP_GRACE;
        let node_id = NodeId::from_bits(1);
        let task_id = TaskId::from_bits(2);
        let gate = Gate::new(start);
        let version = Version(7);
        let held = Held {
            node_id,
            since: start,
            version,
            until: start + 10 * rest,
            rest,
            rests_until: None,
        };
        gate.inner.lock().held.insert(task_id, held);
        let released = |confirmed, now| gate.open(confirmed, &BTreeMap::new(), now).tasks;
        assert_eq!(released(version, start), []);
        assert_eq!(released(Version(0), start + rest), []);
        assert_eq!(released(version, start + 2 * rest), []);
        assert_eq!(released(version, start + 3 * rest), [(node_id, task_id)]);
    }

    #[test]
    fn only_a_task_with_open_requests_waits_and_only_for_its_drain_timeout() {
        let start = Instant::now();
        let node_id = NodeId::from_bits(1);
        let [idle, finishing, endless] = [1, 2, 3].map(TaskId::from_bits);
        let gate = Gate::new(start);
        let version = Version(7);
        let rest = Duration::ZERO;
        let held = Held { node_id, since: start, version, until: start, rest, rests_until: None };
        gate.inner.lock().held.extend([idle, finishing, endless].map(|id| (id, held)));
        let released = |seconds, draining: &[TaskId]| {
            let timeouts = draining.iter().map(|id| (*id, Duration::from_secs(30))).collect();
            gate.open(version, &timeouts, start + Duration::from_secs(seconds)).tasks
        };
        assert_eq!(released(0, &[finishing, endless]), [(node_id, idle)]);
        assert!(gate.next() > Some(start), "the loop would spin");
        assert_eq!(released(25, &[endless]), [(node_id, finishing)]);
        assert_eq!(released(29, &[endless]), []);
        assert_eq!(released(30, &[endless]), [(node_id, endless)]);
    }
}
