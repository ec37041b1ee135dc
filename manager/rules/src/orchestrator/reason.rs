//! Why a task must leave its node. The rules for nodes, volumes, groups and rebalancing only supply
//! a reason; [`slot`](super::slot) decides when the task stops.

use super::inputs::{Inputs, NodePresence, is_live};
use super::restart::rescheduled_after;
use crate::Moment;
use crate::data::task_data::is_abandoned;
use crate::task::placement_admits;
use shoal_model::cluster::node::DRAIN_TIMEOUT_DEFAULT;
use shoal_model::spec::OnPartition;
use shoal_model::task::ExitRecord;
use shoal_model::{Availability, ServiceMode, Task, TaskState};
use shoal_store::{State, holds_node};
use std::time::Duration;

/// Why a live task must be replaced by a task of the same version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reason {
    /// The task's node is down, and the leader has stopped waiting for it.
    NodeLost,
    /// The task must stop now: an operation has closed its volume, or its eviction has timed out.
    Forced,
    /// The task keeps crashing or can't be killed, and has no data on its node.
    Faulty,
    /// Its node is drained, or no longer satisfies its constraints. It is stopped after this time,
    /// even if no replacement serves.
    Evicted(Duration),
    /// The tasks that it shares data with are on another node.
    Colocation,
    /// The rebalancer has found a better node for it.
    Rebalance,
}

impl Reason {
    /// Whether the task can serve until its replacement is ready, and follows the update order.
    pub(super) const fn is_planned(self) -> bool {
        matches!(self, Self::Evicted(_) | Self::Colocation | Self::Rebalance)
    }

    /// Returns why a live task of the service must be replaced, if it must.
    pub(super) fn of(inputs: &Inputs<'_>, task: &Task) -> Option<Self> {
        if !holds_node(task) {
            return None;
        }
        let evicted = eviction(inputs.state, task, inputs.now);
        if is_lost(inputs, task) {
            // An evicted task would have to stop even if its node came back, so stop it now.
            let is_forced = evicted.is_some() && !task.runs_at_most_once();
            return Some(if is_forced { Self::Forced } else { Self::NodeLost });
        }
        let is_moved = || {
            let current = inputs.service.rebalance.current.filter(|it| it.old == task.id);
            let new = current.and_then(|it| inputs.state.task(it.new));
            let can_stay = |new: &Task| {
                is_live(new)
                    && !inputs.is_on_down_node(new)
                    && eviction(inputs.state, new, inputs.now).is_none()
            };
            new.is_some_and(|new| can_stay(new)) && inputs.service.unfinished_update().is_none()
        };
        evicted
            .or_else(|| is_faulty(inputs, task).then_some(Self::Faulty))
            .or_else(|| inputs.stragglers.contains(&task.id).then_some(Self::Colocation))
            .or_else(|| is_moved().then_some(Self::Rebalance))
    }
}

/// Returns [`Reason::Forced`] or [`Reason::Evicted`] for a task that must leave its node or release
/// its volume.
///
/// A task that can't be started again gets all the time that it needs, unless the drain has the
/// timeout 0.
pub(crate) fn eviction(state: &State, task: &Task, now: Moment) -> Option<Reason> {
    let node = state.node(task.node_id?)?;
    if state.volumes_of(task).any(|it| it.status.operation.is_some() && it.is_closed()) {
        return Some(Reason::Forced);
    }
    if placement_admits(node, &task.spec.placement) {
        return None;
    }
    let (since, timeout) = node
        .drain()
        .map_or((node.meta.updated_at, DRAIN_TIMEOUT_DEFAULT), |it| (it.began_at, it.timeout));
    let left = timeout.saturating_sub(now.age(since));
    if left.is_zero() && !timeout.is_zero() && task.outlasts_drain() {
        return None;
    }
    Some(if left.is_zero() { Reason::Forced } else { Reason::Evicted(left) })
}

/// Whether an evicted job is left to finish. One that has failed makes its next attempt elsewhere.
///
/// A node reports a container's exit before the task's final state, so a job that has just
/// succeeded can still be `Running`, without a process.
pub(super) fn may_finish(job: &Task) -> bool {
    job.status.exits.last().is_none_or(ExitRecord::is_success)
        || job.status.container.as_ref().is_some_and(|it| it.pid != 0)
}

fn is_faulty(inputs: &Inputs<'_>, task: &Task) -> bool {
    (is_abandoned(inputs.state, task) && !task.of_job)
        || rescheduled_after(inputs, task) == Some(Duration::ZERO)
}

fn is_lost(inputs: &Inputs<'_>, task: &Task) -> bool {
    // A task that was only prepared counts as lost as soon as its node is down.
    (task.desired == TaskState::Ready && inputs.is_on_down_node(task))
        || presence(inputs, task) == NodePresence::Lost
}

/// Tasks of a global service wait for their node, because they can't run elsewhere. The exception
/// is a fenced task: it is given up once it is certainly dead, which resets its clients'
/// connections. That requires that a new task can follow when the node returns. A paused node would
/// get no new task, and a job may have finished.
pub(super) fn presence(inputs: &Inputs<'_>, task: &Task) -> NodePresence {
    let node = task.node_id.and_then(|id| inputs.state.node(id));
    let is_replaceable = task.on_partition == OnPartition::Stop
        && !task.of_job
        && node.is_some_and(|node| node.spec.availability == Availability::Active);
    let waits = inputs.service.spec.mode == ServiceMode::Global
        && !is_replaceable
        && !task.runs_at_most_once();
    if waits { NodePresence::Present } else { inputs.down_nodes.of(task) }
}
