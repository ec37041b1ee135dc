//! Connection draining: a task that may still get new connections is told to stop only once no node
//! sends it any.
//!
//! A task leaves rotation with the log entry that marks it for stopping. Its own node is told to
//! stop it once every node with a live lease has applied that version of the network state. A
//! partitioned node never confirms, so it is waited for only until its lease expires. A client that
//! has just resolved a name still has to connect, so a task that is found only by name waits a
//! little longer. A task with open proxy requests waits for them to finish, but not beyond its
//! drain timeout.
//!
//! The set of held tasks is derived from the store, so a new leader holds the same tasks and
//! restarts the wait. This module is pure, and `gate_loop` runs it.

use super::assignments::node_concerned;
use super::leases::CONFIRMED_FOR;
use crate::netfeed::is_reachable;
use shoal_model::cluster::level;
use shoal_model::spec::{EndpointMode, OnPartition};
use shoal_model::{NodeId, Task, TaskId, TaskState, Version};
use shoal_rules::task::{in_rotation, is_lost};
use shoal_store::{Change, Entity, State};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// The time that a client is allowed between resolving a name and connecting.
pub(super) const LOOKUP_GRACE: Duration = Duration::from_millis(300);

/// How often the gate checks for expired leases and finished requests while it is holding back any
/// task.
pub(super) const LEASES_PERIOD: Duration = Duration::from_millis(50);

/// Tasks whose stop request is still held back.
#[derive(Debug, Clone)]
pub struct Gate {
    pub held: BTreeMap<TaskId, Held>,
    /// The tasks that were held for long enough. They stay here until they have stopped.
    pub released: BTreeSet<TaskId>,
    /// The time from which no other manager renews a lease. Until then, the previous leader may
    /// still do so.
    pub alone_from: Instant,
}

/// The state of one task whose stop request is held back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Held {
    pub node_id: NodeId,
    /// When the wait began.
    pub since: Instant,
    /// The version of the network state from which the task takes no new connections.
    pub version: Version,
    /// By this time every lease that a node held when the wait began has ended.
    pub until: Instant,
    /// How long cached DNS answers may still lead to the task.
    pub rest: Duration,
    /// No new traffic is directed to the task; earlier DNS answers may be used until this time.
    pub rests_until: Option<Instant>,
}

/// Whether other nodes may still send new connections to a task that is about to stop. This
/// includes a task that is not ready: it was taken out of rotation earlier, but not every node may
/// know that yet.
fn drains(state: &State, task: &Task) -> bool {
    is_to_go(task) && !skips_draining(state, task)
}

fn is_to_go(task: &Task) -> bool {
    task.desired > TaskState::Running
        && is_reachable(task)
        && task.status.state == TaskState::Running
}

/// See [`Task::skips_draining`]. Below feature level 11 that is not stored, and is inferred: the
/// task's node is lost, or the task is fenced and another has taken its slot.
fn skips_draining(state: &State, task: &Task) -> bool {
    if state.feature_level() >= level::V0_4 {
        return task.skips_draining;
    }
    let is_away = |task: &Task| task.node_id.is_none_or(|node_id| is_lost(state, node_id));
    let has_taken_over = |other: &Task| {
        let has_started = other.status.state >= TaskState::Starting && !is_away(other);
        !other.status.state.is_terminal() && (other.desired == TaskState::Running || has_started)
    };
    is_away(task)
        || (task.on_partition == OnPartition::Stop && state.tasks_beside(task).any(has_taken_over))
}

fn rest(state: &State, task: &Task) -> Duration {
    let mode = state.service(task.service_id).map(|service| service.spec.endpoint.mode);
    if task.endpoints.is_empty() || mode != Some(EndpointMode::DnsRoundRobin) {
        Duration::ZERO
    } else {
        LOOKUP_GRACE
    }
}

/// Returns how long the task may take to finish its requests. The time is shorter while no other
/// task is serving, because its successor may be waiting for it to end.
fn drain_timeout(state: &State, id: TaskId) -> Duration {
    let service = state.task(id).and_then(|task| state.service(task.service_id));
    service.map_or(Duration::ZERO, |service| {
        let mut tasks = state.tasks_by_service(service.id);
        service.drain_timeout(tasks.any(|other| in_rotation(state, other)))
    })
}

/// The result of checking the gate.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Opened {
    /// Tasks that are released now, with their nodes.
    pub tasks: Vec<(NodeId, TaskId)>,
    /// Versions that were not confirmed in time.
    pub overdue: BTreeSet<Version>,
}

impl Gate {
    /// Creates the gate of a manager that leads from `now` on.
    pub fn new(now: Instant) -> Self {
        Self { held: BTreeMap::new(), released: BTreeSet::new(), alone_from: now + CONFIRMED_FOR }
    }

    /// Whether the stop request for `task` must be held back. A held task is released later,
    /// whichever caller checks it first.
    pub fn holds(&mut self, state: &State, task: &Task, now: Instant) -> bool {
        if !is_to_go(task) {
            return false;
        }
        if !drains(state, task) {
            // Record the release, because the inference that skips draining may no longer be true
            // when the task's node comes back.
            self.released.insert(task.id);
            return false;
        }
        self.hold(state, task, now)
    }

    /// Holds back every task that `state` marks for stopping and that may still get connections.
    pub fn look_at_all(&mut self, state: &State, now: Instant) {
        for task in state.tasks().filter(|task| drains(state, task)) {
            self.hold(state, task, now);
        }
    }

    /// Records a task's change. Returns the task and its node if the node must be sent the task
    /// now. A held task is sent once it is released.
    pub fn route(
        &mut self,
        state: &State,
        change: &Change,
        now: Instant,
    ) -> Option<(NodeId, TaskId)> {
        let task = change.newest().and_then(Entity::as_task)?;
        let exists = change.after.is_some();
        let was_held = if exists && drains(state, task) {
            false
        } else {
            if !exists || task.status.state.is_terminal() {
                self.released.remove(&task.id);
            }
            self.held.remove(&task.id).is_some()
        };
        let is_held = self.holds(state, task, now);
        if was_held {
            return Some((task.node_id?, task.id));
        }
        node_concerned(change).filter(|_| !is_held)
    }

    /// Holds back the stop request of `task`, unless it was released before. Returns whether it is
    /// held back.
    fn hold(&mut self, state: &State, task: &Task, now: Instant) -> bool {
        let Some(node_id) = task.node_id.filter(|_| !self.released.contains(&task.id)) else {
            return false;
        };
        self.held.entry(task.id).or_insert_with(|| Held {
            node_id,
            since: now,
            version: task.meta.version,
            until: now.max(self.alone_from) + state.heartbeats().lease,
            rest: rest(state, task),
            rests_until: None,
        });
        true
    }

    /// Releases the tasks that have waited long enough. `confirmed` is the newest version that
    /// every node with a lease has applied, and `draining` are the tasks with open requests.
    pub fn release(
        &mut self,
        state: &State,
        confirmed: Version,
        draining: impl IntoIterator<Item = TaskId>,
        now: Instant,
    ) -> Opened {
        let timeouts = draining.into_iter().map(|id| (id, drain_timeout(state, id))).collect();
        self.open(confirmed, &timeouts, now)
    }

    /// Releases the tasks whose wait is over. `timeouts` has the drain timeout of each task with
    /// open requests.
    fn open(
        &mut self,
        confirmed: Version,
        timeouts: &BTreeMap<TaskId, Duration>,
        now: Instant,
    ) -> Opened {
        let mut opened = Opened::default();
        for (id, held) in &mut self.held {
            let is_confirmed = held.version <= confirmed;
            if !is_confirmed && now < held.until {
                // Restart the wait for cached DNS answers. A node that returns during that wait has
                // a lease again, and its DNS may still resolve to the task.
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
            self.held.remove(id);
            self.released.insert(*id);
        }
        opened
    }

    /// The earliest time at which a held task's wait ends, either for the nodes' leases or for
    /// cached DNS answers.
    pub(super) fn next(&self) -> Option<Instant> {
        let times = self.held.values().map(|held| held.rests_until.unwrap_or(held.until));
        times.min()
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
        let mut gate = Gate::new(start);
        let version = Version(7);
        let held = Held {
            node_id,
            since: start,
            version,
            until: start + 10 * rest,
            rest,
            rests_until: None,
        };
        gate.held.insert(task_id, held);
        let mut released = |confirmed, now| gate.open(confirmed, &BTreeMap::new(), now).tasks;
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
        let mut gate = Gate::new(start);
        let version = Version(7);
        let rest = Duration::ZERO;
        let held = Held { node_id, since: start, version, until: start, rest, rests_until: None };
        gate.held.extend([idle, finishing, endless].map(|id| (id, held)));
        let released = |gate: &mut Gate, seconds, draining: &[TaskId]| {
            let timeouts = draining.iter().map(|id| (*id, Duration::from_secs(30))).collect();
            gate.open(version, &timeouts, start + Duration::from_secs(seconds)).tasks
        };
        assert_eq!(released(&mut gate, 0, &[finishing, endless]), [(node_id, idle)]);
        assert!(gate.next() > Some(start), "the loop would spin");
        assert_eq!(released(&mut gate, 25, &[endless]), [(node_id, finishing)]);
        assert_eq!(released(&mut gate, 29, &[endless]), []);
        assert_eq!(released(&mut gate, 30, &[endless]), [(node_id, endless)]);
    }
}
