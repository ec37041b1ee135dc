//! The inputs for planning one service.

use super::version::generation;
use crate::data::replica_group::Members;
use crate::release_analysis::AnalysisResult;
use crate::task::proof::Proofs;
use crate::task::{
    fence_after_down, is_on_down_node, is_released, limit_after_down, longest_fence_timeout,
};
pub(super) use crate::task::{is_live, is_serving, is_wanted};
use crate::{IdSource, Moment};
use shoal_model::cluster::level;
use shoal_model::primitives::fencing;
use shoal_model::spec::OnPartition;
use shoal_model::{NodeId, NodeState, Service, Task, TaskId};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long a job that can't be restarted waits for its unreachable node before it counts as
/// failed.
const JOB_NODE_WAIT: Duration = Duration::from_secs(600);

/// The leader's in-memory state, which is not in the store.
#[derive(Debug, Clone, Copy)]
pub struct LeaderMemory<'a> {
    /// For how long this leader has run without a stall. `None`: updates have no deadlines.
    pub steady_for: Option<Duration>,
    /// How long the leader has known each down node to be down.
    pub down_for: &'a BTreeMap<NodeId, Duration>,
    /// The result of release analysis for the service's update or canary.
    pub outcome: AnalysisResult,
    /// The tasks that must move to another node, to join their group or an uploaded bind mount that
    /// was written to.
    pub stragglers: &'a BTreeSet<TaskId>,
    /// The tasks of other services that the same pass stops.
    pub stopping: &'a BTreeSet<TaskId>,
}

impl LeaderMemory<'_> {
    /// Empty state, for callers outside of the leader's loop.
    pub const NONE: LeaderMemory<'static> = LeaderMemory {
        steady_for: None,
        down_for: &BTreeMap::new(),
        outcome: AnalysisResult::NoObjection,
        stragglers: &BTreeSet::new(),
        stopping: &BTreeSet::new(),
    };
}

/// All inputs for planning one service. See also [`LeaderMemory`].
pub(crate) struct Inputs<'a> {
    pub(crate) state: &'a State,
    pub(crate) service: &'a Service,
    pub(crate) now: Moment,
    pub(crate) steady_for: Option<Duration>,
    pub(crate) outcome: AnalysisResult,
    pub(crate) stragglers: &'a BTreeSet<TaskId>,
    pub(crate) stopping: &'a BTreeSet<TaskId>,
    /// The members of the service's replica group, if it is in one.
    pub(crate) members: Option<Rc<Members<'a>>>,
    pub(crate) ids: &'a dyn IdSource,
    pub(crate) down_nodes: DownNodes<'a>,
    /// The spec versions of the tasks that are being planned: all versions, except during a canary.
    pub(crate) versions: RangeInclusive<u64>,
}

impl<'a> Inputs<'a> {
    pub(crate) fn new(
        state: &'a State,
        service: &'a Service,
        now: Moment,
        LeaderMemory { steady_for, down_for, outcome, stragglers, stopping }: LeaderMemory<'a>,
        ids: &'a dyn IdSource,
    ) -> Self {
        let (down_nodes, versions) = (DownNodes::new(state, service, now, down_for), 0..=u64::MAX);
        let members = Members::of(state, service, now).map(Rc::new);
        Self {
            state,
            service,
            now,
            steady_for,
            outcome,
            stragglers,
            stopping,
            members,
            ids,
            down_nodes,
            versions,
        }
    }

    pub(super) const fn proofs(&self) -> Proofs<'a> {
        Proofs { state: self.state, service: self.service, now: self.now }
    }

    /// Returns the tasks that are being planned.
    pub(crate) fn tasks(&self) -> impl Iterator<Item = &'a Arc<Task>> {
        let all = self.state.tasks_by_service(self.service.id);
        all.filter(move |task| self.versions.contains(&task.spec_version))
    }

    pub(crate) fn generation(&self, task: &Task) -> u64 {
        generation(self.state, self.service, task)
    }

    pub(crate) fn is_on_down_node(&self, task: &Task) -> bool {
        is_on_down_node(self.state, task)
    }
}

/// Identifies one replica of a service: by slot, or by node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ReplicaKey {
    /// A slot of a replicated service.
    Slot(u64),
    /// A node of a global service.
    Node(NodeId),
}

impl ReplicaKey {
    /// Returns the slot number that this replica's tasks have.
    pub(crate) const fn slot(self) -> u64 {
        match self {
            Self::Slot(slot) => slot,
            Self::Node(_) => 0,
        }
    }
}

/// Information about the unreachable nodes.
#[derive(Clone)]
pub struct DownNodes<'a> {
    state: &'a State,
    down_for: &'a BTreeMap<NodeId, Duration>,
    /// The time from a node being declared down to its tasks being given up.
    grace: Duration,
    /// The time from a node being declared down until its `stop` tasks are certain to be dead.
    fence: Duration,
    /// Used instead of `fence` for a node that announced its shutdown, because its lease may have
    /// been renewed just before.
    goodbye_fence: Duration,
}

/// The assumed state of a task's node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodePresence {
    /// The node is reachable, or may be again soon, so its reports are believed.
    Present,
    /// The node is down, but the task is not replaced until this much more time has passed. Either
    /// the service allows the node more time, or the task is fenced and may still be running.
    Awaited(Duration),
    /// The node is given up, and a replacement for the task may start.
    Lost,
}

impl<'a> DownNodes<'a> {
    /// Evaluates nodes against the limits of this service. `down_for` says how long each has been
    /// down.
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
            goodbye_fence: longest_fence_timeout(state, now) + fencing::MARGIN,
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
        // Replace a task on a node that is shutting down immediately, unless its service has set a
        // longer node timeout in order to wait for the node.
        if is_released(node, task) && self.grace.is_zero() {
            return NodePresence::Lost;
        }
        if !node.is_down() {
            return NodePresence::Present;
        }
        let down_for = self.down_for.get(&node_id).copied().unwrap_or_default();
        let wait = match (task.on_partition, node.status.state == NodeState::Disconnected) {
            _ if task.is_given_up => Duration::ZERO,
            // Wait longer for a job that runs at most once. Its next run must not start while this
            // task may still be running, unless fencing has ended the task.
            (fencing, _)
                if task.runs_at_most_once()
                    && (is_wanted(task) || fencing == OnPartition::Keep) =>
            {
                JOB_NODE_WAIT.max(self.grace)
            }
            (OnPartition::Keep, false) => self.grace,
            (OnPartition::Keep, true) => Duration::ZERO,
            (OnPartition::Stop, false) => self.fence.max(self.grace),
            (OnPartition::Stop, true) => self.goodbye_fence,
        };
        if down_for < wait { NodePresence::Awaited(wait - down_for) } else { NodePresence::Lost }
    }

    /// Whether this unwanted task is given up, so that nothing has to wait for it to end. The
    /// exception is a task on a node that has returned: it is waited for again, because the node is
    /// about to report its end.
    ///
    /// Below feature level 11 the store does not record that a task is given up, so each leader
    /// infers it again.
    pub(crate) fn is_given_up(&self, task: &Task) -> bool {
        let node = task.node_id.and_then(|id| self.state.node(id));
        if self.state.feature_level() >= level::V0_4 && node.is_some_and(|node| node.is_down()) {
            return task.is_given_up;
        }
        self.of(task) == NodePresence::Lost
    }
}
