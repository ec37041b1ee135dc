//! The places of a service and what becomes of the tasks in them.

use super::inputs::{Inputs, NodePresence, ReplicaKey, is_wanted};
use super::new_task::TaskFactory;
use super::restart::{self, RestartDecision};
use crate::defaults::{moved_port, route_ports};
use crate::expansion::container_of;
use crate::task::is_lost;
use crate::{Moment, Pass};
use shoal_model::command::StoreAction;
use shoal_model::spec::OnPartition;
use shoal_model::{
    Availability, Service, ServiceMode, Task, TaskId, TaskSpec, TaskState, Timestamp, template,
};
use shoal_store::{State, holds_node};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A node that has returned has reported on all of its tasks within this time. Until then the store
/// may show a task as serving that a reboot has ended.
const RETURN_REPORTED_WITHIN: Duration = Duration::from_secs(10);

/// The tasks of one place, oldest first.
#[derive(Debug, Clone, Default)]
pub(crate) struct PlaceTasks<'a> {
    pub(crate) tasks: Vec<&'a Arc<Task>>,
}

/// The state of a place after its tasks were examined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occupancy {
    /// A task should run here (or has ended and must not be restarted).
    Taken,
    /// The place had a task and needs a new one, which must not start before the given time.
    Vacant(Option<Timestamp>),
    /// The place's last task is still stopping, and a new one must wait until it has ended.
    Leaving,
    /// The place was scaled away, and its last task is still stopping.
    Closing,
    /// The place was scaled away.
    Gone,
}

/// Sorts the tasks of a service into places.
pub(crate) fn places<'a>(
    service: &Service,
    tasks: impl Iterator<Item = &'a Arc<Task>>,
) -> BTreeMap<ReplicaKey, PlaceTasks<'a>> {
    let mut places: BTreeMap<ReplicaKey, PlaceTasks<'a>> = BTreeMap::new();
    for task in tasks {
        let place = match (&service.spec.mode, task.node_id) {
            (ServiceMode::Global, Some(node_id)) => ReplicaKey::Node(node_id),
            (ServiceMode::Global, None) | (ServiceMode::Replicated { .. }, _) => {
                ReplicaKey::Slot(task.slot)
            }
        };
        places.entry(place).or_default().tasks.push(task);
    }
    for place in places.values_mut() {
        place.tasks.sort_by_key(|task| (task.meta.created_at, task.spec_version, task.id));
    }
    places
}

pub(crate) fn is_live(task: &Task) -> bool {
    is_wanted(task) && !task.status.state.is_terminal()
}

/// Orders the live tasks of a place by how far each has come, and equal ones by age. The best task
/// is the greatest.
fn standing(task: &Task) -> (bool, TaskState, Timestamp, TaskId) {
    (is_serving(task), task.status.state, task.meta.created_at, task.id)
}

/// Whether the task is in rotation: it is live, running and ready.
pub(crate) fn is_serving(task: &Task) -> bool {
    is_live(task) && task.status.state == TaskState::Running && task.status.ready
}

/// The task runs the service's current spec: it was made from that version, or from an equal one
/// before a rollback.
pub fn is_current(state: &State, service: &Service, task: &Task) -> bool {
    task.spec_version >= service.spec_version
        || (has_spec_of(state, service, task)
            && task.ports == service.ports
            && moved_port(task, &route_ports(state, service)).is_none()
            && (task.needs_network() || service.spec.routes.is_empty())
            && (task.on_partition == state.own_on_partition(service, task)
                || state.fails_over(task)))
}

/// A task's spec has its placeholders filled in; those of its node once it is assigned.
fn has_spec_of(state: &State, service: &Service, task: &Task) -> bool {
    let wanted = &service.spec.task;
    let node_id = task.node_id.filter(|_| task.status.state >= TaskState::Assigned);
    let node = node_id.and_then(|id| state.node(id));
    let remade =
        container_of(state, service, task).and_then(|made| match made.as_ref().zip(node) {
            Some((container, node)) => Ok(template::for_node(container, node)?.or(made)),
            None => Ok(made),
        });
    let Ok(remade) = remade else { return false };
    match remade {
        None => *task.spec == *wanted,
        Some(container) => {
            task.spec.container == container
                && *task.spec == TaskSpec { container, ..wanted.clone() }
        }
    }
}

/// How much longer the task must serve to have proved itself; `None` if it is not known to serve.
/// The record of a serving task last changed when it began to serve.
pub fn probation_left(
    state: &State,
    service: &Service,
    task: &Task,
    now: Moment,
) -> Option<Duration> {
    let serves = is_serving(task) && !state.node(task.node_id?)?.is_down();
    serves.then(|| service.rollout().probation().saturating_sub(now.age(task.meta.updated_at)))
}

pub(crate) fn end(task: &Task, desired: TaskState) -> StoreAction {
    StoreAction::SetDesired { task_id: task.id, desired }
}

impl<'a> PlaceTasks<'a> {
    pub(crate) fn wanted(&self) -> impl DoubleEndedIterator<Item = &'a Arc<Task>> + '_ {
        self.tasks.iter().copied().filter(|task| is_wanted(task))
    }

    pub(crate) fn live(&self) -> impl DoubleEndedIterator<Item = &'a Arc<Task>> + '_ {
        self.tasks.iter().copied().filter(|task| is_live(task))
    }

    /// The task that represents the place: the one that has come furthest, and among equals the
    /// newest.
    pub(crate) fn best(&self) -> Option<&'a Arc<Task>> {
        self.live().max_by_key(|task| standing(task))
    }

    /// Ends the tasks that must end here, and returns the resulting state of the place.
    pub(crate) fn settle(&self, inputs: &Inputs<'_>, pass: &mut Pass) -> Occupancy {
        let (stranded, others): (Vec<_>, Vec<_>) =
            self.live().partition(|task| self.is_stranded(inputs, task));
        let ended = drop_doubles(inputs, &others, pass);
        let kept: Vec<_> = others.into_iter().filter(|task| !ended.contains(&task.id)).collect();
        let mut stays = !stranded.is_empty();
        let mut not_before = None;
        for task in self.wanted().filter(|task| task.status.state.is_terminal()) {
            // The task may have finished while its node was down. Its standby must not do the same
            // work again.
            let is_standby = |other: &Task| {
                other.desired == TaskState::Ready && is_current(inputs.state, inputs.service, task)
            };
            let replaced = kept.iter().chain(&stranded).any(|other| !is_standby(other));
            match restart::judge(inputs, &self.tasks, task) {
                RestartDecision::Stay if replaced => {
                    pass.actions.push(end(task, TaskState::Shutdown))
                }
                RestartDecision::Stay => {
                    pass.actions
                        .extend(kept.iter().map(|standby| end(standby, TaskState::Shutdown)));
                    stays = true;
                }
                RestartDecision::Replace(at) => {
                    pass.actions.push(end(task, TaskState::Shutdown));
                    not_before = not_before.max(at);
                }
            }
        }
        let mut fences = false;
        for task in &kept {
            match self.presence(inputs, task) {
                NodePresence::Present => stays = true,
                NodePresence::Awaited(wait) => {
                    pass.wake_after(wait);
                    stays = true;
                }
                NodePresence::Lost => {
                    pass.actions.push(end(task, TaskState::Shutdown));
                    fences |= task.on_partition == OnPartition::Stop;
                }
            }
        }
        self.hand_over(inputs, &stranded, &kept, not_before, pass);
        if fences && !stays {
            // The node may be back at any moment. The next task is made only once the store shows
            // both that this one is unwanted and that its node is still down, so that the node
            // can't get a lease to start it again.
            return Occupancy::Leaving;
        }
        if stays {
            self.start_prepared(inputs, pass);
            return Occupancy::Taken;
        }
        let removed = self.tasks.iter().all(|task| task.desired == TaskState::Remove);
        match (removed, self.is_blocked(inputs, pass)) {
            (true, true) => Occupancy::Closing,
            (true, false) => Occupancy::Gone,
            (false, true) => Occupancy::Leaving,
            (false, false) => Occupancy::Vacant(not_before),
        }
    }

    /// Replaces `stranded` tasks, but ends them only once another task of the place serves. If
    /// their node returns before that, they have never stopped. A task that can't serve beside its
    /// replacement ends as soon as that has a node. `others` are the other live tasks.
    fn hand_over(
        &self,
        inputs: &Inputs<'_>,
        stranded: &[&Arc<Task>],
        others: &[&Arc<Task>],
        not_before: Option<Timestamp>,
        pass: &mut Pass,
    ) {
        let Some(first) = stranded.first() else {
            return;
        };
        // A standby that its node has rejected already counts too. The restart policy then decides
        // about the next one.
        let is_placed = |task: &Task| {
            task.status.state >= TaskState::Assigned
                && inputs.down_nodes.of(task) == NodePresence::Present
        };
        let placed = || self.wanted().filter(|task| is_placed(task));
        let is_last_attempt = |task: &Task| {
            task.status.state.is_terminal()
                && restart::judge(inputs, &self.tasks, task) == RestartDecision::Stay
        };
        let is_decided = placed().any(|task| is_serving(task) || is_last_attempt(task));
        let mut is_any_left = false;
        for task in stranded {
            if is_decided || (placed().next().is_some() && !may_serve_on(inputs.state, task)) {
                pass.actions.push(end(task, TaskState::Shutdown));
            } else {
                is_any_left = true;
            }
        }
        match others {
            _ if !is_any_left => {}
            // A standby only gets ready. If the node returns and is given the standby too, the two
            // never run together.
            [] => pass
                .actions
                .extend(TaskFactory::new(inputs).prepare(ReplicaKey::Slot(first.slot), not_before)),
            [standby] if is_placed(standby) => self.start(inputs, standby, pass),
            _ => {}
        }
    }

    /// A task that was prepared beside another one starts when that one has stopped.
    fn start_prepared(&self, inputs: &Inputs<'_>, pass: &mut Pass) {
        let mut live = self.live();
        if let (Some(task), None) = (live.next(), live.next()) {
            self.start(inputs, task, pass);
        }
    }

    fn start(&self, inputs: &Inputs<'_>, task: &Task, pass: &mut Pass) {
        // The predecessor of a global task is on the same node. If that is down, it blocks nothing,
        // but it still runs when the node returns.
        let is_present = inputs.down_nodes.of(task) == NodePresence::Present;
        if task.desired == TaskState::Ready && !self.is_blocked(inputs, pass) && is_present {
            pass.actions
                .push(StoreAction::SetDesired { task_id: task.id, desired: TaskState::Running });
        }
    }

    /// Whether the task is due to be replaced, but may well be running on its silent node.
    fn is_stranded(&self, inputs: &Inputs<'_>, task: &Task) -> bool {
        task.desired == TaskState::Running
            && task.on_partition == OnPartition::Keep
            && task.node_id.is_some_and(|id| inputs.state.node(id).is_some())
            && self.presence(inputs, task) == NodePresence::Lost
    }

    /// Tasks of a global service wait for their node: there is nowhere else to go. But a fenced one
    /// is given up once it is dead, which resets its clients.
    fn presence(&self, inputs: &Inputs<'_>, task: &Task) -> NodePresence {
        match inputs.service.spec.mode {
            ServiceMode::Global if !is_fenced_and_replaceable(inputs.state, task) => {
                NodePresence::Present
            }
            ServiceMode::Global | ServiceMode::Replicated { .. } => inputs.down_nodes.of(task),
        }
    }

    /// Whether an unwanted task may still be running, so that a new one would be a duplicate.
    fn is_blocked(&self, inputs: &Inputs<'_>, pass: &mut Pass) -> bool {
        let mut blocked = self.tasks.iter().any(|task| task.unexpired_fence().is_some());
        for task in self.tasks.iter().filter(|task| holds_node(task)) {
            match inputs.down_nodes.of(task) {
                NodePresence::Lost => {}
                NodePresence::Present => blocked |= !is_wanted(task),
                NodePresence::Awaited(wait) => {
                    pass.wake_after(wait);
                    blocked = true;
                }
            }
        }
        blocked
    }
}

/// Whether a global task stops on a silent node, and a new one can follow when the node is back.
/// A paused node would get none, and a job may have finished.
fn is_fenced_and_replaceable(state: &State, task: &Task) -> bool {
    let node = task.node_id.and_then(|id| state.node(id));
    task.on_partition == OnPartition::Stop
        && !task.of_job
        && node.is_some_and(|node| node.spec.availability == Availability::Active)
}

/// Whether a stranded task is worth keeping while its replacement starts, and may run beside it.
fn may_serve_on(state: &State, task: &Task) -> bool {
    is_serving(task)
        && !task.of_job
        && task.volumes.is_empty()
        && task.node_id.is_some_and(|id| is_lost(state, id))
}

/// How much longer `task` goes on starting as the replacement of `old`, whose node has just
/// returned. `None` if it is no such task, or if `old` is known to have survived.
fn still_needed_for(inputs: &Inputs<'_>, task: &Task, old: &Task) -> Option<Duration> {
    let replaces = task.desired == TaskState::Running
        && task.on_partition == OnPartition::Keep
        && task.node_id.is_some_and(|id| Some(id) != old.node_id)
        && task.meta.created_at > old.meta.created_at;
    let back_for = inputs.now.age(inputs.state.node(old.node_id?)?.meta.updated_at);
    RETURN_REPORTED_WITHIN.checked_sub(back_for).filter(|left| replaces && !left.is_zero())
}

/// Keeps one of the `live` tasks, and during an update also the old one until the new one has
/// proved itself. Returns the tasks that it ends.
fn drop_doubles(inputs: &Inputs<'_>, live: &[&Arc<Task>], pass: &mut Pass) -> Vec<TaskId> {
    let live = || live.iter().copied();
    let Some(best) = live().max_by_key(|task| standing(task)) else {
        return Vec::new();
    };
    let generation = |task: &Task| {
        if is_current(inputs.state, inputs.service, task) { u64::MAX } else { task.spec_version }
    };
    let newest_generation = live().map(|task| generation(task)).max();
    let is_new = |task: &Task| Some(generation(task)) == newest_generation;
    let newest = live().filter(|task| is_new(task)).max_by_key(|task| standing(task));
    let left =
        newest.and_then(|task| probation_left(inputs.state, inputs.service, task, inputs.now));
    let keeps_both = left != Some(Duration::ZERO) || inputs.verdict.keeps_old_tasks();
    // Of the old tasks that serve, the oldest is kept, because a later one is from an interrupted
    // update and has not proved itself either.
    let old = live().find(|task| !is_new(task) && is_serving(task)).unwrap_or(best);
    let mut ended = Vec::new();
    for task in live() {
        let is_newest = newest.is_some_and(|newest| newest.id == task.id);
        let is_old_one = keeps_both && task.id == old.id && !is_new(task);
        let rival = newest.filter(|_| is_new(task));
        if let Some(left) = rival.and_then(|rival| still_needed_for(inputs, task, rival)) {
            pass.wake_after(left);
        } else if !is_newest && !is_old_one {
            pass.actions.push(end(task, TaskState::Shutdown));
            ended.push(task.id);
        }
    }
    ended
}
