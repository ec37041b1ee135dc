//! The inputs of a decision about one service.

use crate::judge::ReleaseVerdict;
use crate::task::{fence_after_down, is_released, limit_after_down, longest_fence_timeout};
use crate::{IdSource, Moment};
use shoal_model::spec::OnPartition;
use shoal_model::{NodeId, NodeState, Service, Task, TaskState, fence};
use shoal_store::State;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// Everything that a decision about a service may look at.
pub(crate) struct Inputs<'a> {
    pub(crate) state: &'a State,
    pub(crate) service: &'a Service,
    pub(crate) now: Moment,
    /// For how long this leader has run without a stall. `None`: updates have no deadlines.
    pub(crate) steady_for: Option<Duration>,
    /// What the requests say about the update or the canary.
    pub(crate) verdict: ReleaseVerdict,
    pub(crate) ids: &'a dyn IdSource,
    pub(crate) down_nodes: DownNodes<'a>,
    /// The spec versions of the tasks that the decision is about: all, except during a canary.
    pub(crate) versions: RangeInclusive<u64>,
}

impl<'a> Inputs<'a> {
    /// The tasks that the decision is about. The new task of a move is left to the rebalancer until
    /// it has passed its probation.
    pub(crate) fn tasks(&self) -> impl Iterator<Item = &'a Arc<Task>> {
        let all = self.state.tasks_by_service(self.service.id);
        let on_trial = self.state.move_on_trial(self.service).map(|it| it.new);
        all.filter(move |task| {
            self.versions.contains(&task.spec_version) && on_trial != Some(task.id)
        })
    }
}

/// Where one task of a service belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ReplicaKey {
    /// A slot of a replicated service.
    Slot(u64),
    /// A node of a global service.
    Node(NodeId),
}

impl ReplicaKey {
    /// The slot number that tasks of this place carry.
    pub(crate) const fn slot(self) -> u64 {
        match self {
            Self::Slot(slot) => slot,
            Self::Node(_) => 0,
        }
    }
}

/// Information about the silent nodes.
#[derive(Clone)]
pub struct DownNodes<'a> {
    state: &'a State,
    down_for: &'a BTreeMap<NodeId, Duration>,
    /// The time from a node being declared down to its tasks being given up.
    grace: Duration,
    /// From a node being declared down to the certainty that its `stop` tasks are dead.
    fence: Duration,
    /// Replaces `fence` for a node that signed off, because its lease may have been renewed just
    /// before.
    goodbye_fence: Duration,
}

/// The assumed state of a task's node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodePresence {
    /// The node is reachable, or may be again soon, so its reports are believed.
    Present,
    /// The node is down, but for this long the task is not replaced: the service gives the node
    /// more time, or the task is fenced and may still be running.
    Awaited(Duration),
    /// The node is given up, and a replacement for the task may start.
    Lost,
}

impl<'a> DownNodes<'a> {
    /// Judges nodes by the limits of this service. `down_for` says how long each has been down.
    pub fn new(
        state: &'a State,
        service: &Service,
        now: Moment,
        down_for: &'a BTreeMap<NodeId, Duration>,
    ) -> Self {
        let own_limit = Duration::from_millis(service.spec.down_limit_ms.unwrap_or(0));
        Self {
            state,
            down_for,
            grace: limit_after_down(state, now, own_limit),
            fence: fence_after_down(state, now),
            goodbye_fence: longest_fence_timeout(state, now) + fence::MARGIN,
        }
    }

    /// The presence of the task's node. A task without a node counts as present.
    pub fn of(&self, task: &Task) -> NodePresence {
        let Some(node_id) = task.node_id else {
            return NodePresence::Present;
        };
        let Some(node) = self.state.node(node_id) else {
            return NodePresence::Lost;
        };
        // A service with a longer down limit of its own wants to wait for the machine.
        if is_released(node, task) && self.grace.is_zero() {
            return NodePresence::Lost;
        }
        if !node.is_down() {
            return NodePresence::Present;
        }
        let down_for = self.down_for.get(&node_id).copied().unwrap_or_default();
        let wait = match (task.on_partition, node.status.state == NodeState::Disconnected) {
            (OnPartition::Keep, false) => self.grace,
            (OnPartition::Keep, true) => Duration::ZERO,
            (OnPartition::Stop, false) => self.fence.max(self.grace),
            (OnPartition::Stop, true) => self.goodbye_fence,
        };
        if down_for < wait { NodePresence::Awaited(wait - down_for) } else { NodePresence::Lost }
    }
}

pub(crate) const fn is_wanted(task: &Task) -> bool {
    matches!(task.desired, TaskState::Ready | TaskState::Running)
}
