//! The inputs of a decision about one service.

use crate::consensus::IdSource;
use crate::loops::runner::Moment;
use crate::store::State;
use shoal_model::cluster::LEASE_MARGIN_MS;
use shoal_model::spec::OnPartition;
use shoal_model::{Node, NodeId, NodeState, Service, Task, TaskState, Timestamp};
use std::collections::BTreeMap;
use std::time::Duration;

/// Everything that a decision about a service may look at.
pub(crate) struct Scene<'a> {
    pub(crate) state: &'a State,
    pub(crate) service: &'a Service,
    pub(crate) now: Moment,
    /// For how long this leader has run without a stall or a jump of the wall clock. `None`: updates have no deadlines.
    pub(crate) steady_for: Option<Duration>,
    pub(crate) ids: &'a dyn IdSource,
    pub(crate) silence: Silence<'a>,
}

/// Information about the silent nodes.
pub(crate) struct Silence<'a> {
    state: &'a State,
    down_for: &'a BTreeMap<NodeId, Duration>,
    /// From a node being declared down to its tasks being given up.
    grace: Duration,
    /// From a node being declared down to the certainty that its `stop` tasks are dead.
    fence: Duration,
    /// The same for a node that said good-bye: its lease may have been renewed just before.
    goodbye_fence: Duration,
}

/// The assumed state of a task's node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hearing {
    /// It is heard of, or may be again soon: its word counts.
    Present,
    /// It is down, but the service gives it more time.
    Awaited(Duration),
    /// It is given up, but the task may still run for this long.
    Fenced(Duration),
    /// It is given up, and a replacement may start.
    Lost,
}

impl<'a> Silence<'a> {
    pub(crate) fn new(
        state: &'a State,
        service: &Service,
        now: Timestamp,
        down_for: &'a BTreeMap<NodeId, Duration>,
    ) -> Self {
        let defaults = shoal_model::ClusterSpec::default();
        let (down_limit_ms, lease_ms) =
            state.cluster().map_or((defaults.down_limit_ms, defaults.lease_ms), |cluster| {
                (cluster.spec.down_limit_ms, cluster.lease_ms(now))
            });
        let down_limit = Duration::from_millis(down_limit_ms);
        let own_limit = service.spec.down_limit_ms.map_or(down_limit, Duration::from_millis);
        let lease = Duration::from_millis(lease_ms + LEASE_MARGIN_MS);
        Self {
            state,
            down_for,
            grace: own_limit.saturating_sub(down_limit),
            // The node was last heard at least the down limit before it was declared down.
            fence: lease.saturating_sub(down_limit),
            goodbye_fence: lease,
        }
    }

    pub(crate) fn of(&self, task: &Task) -> Hearing {
        let Some(node_id) = task.node_id else {
            return Hearing::Present;
        };
        let Some(node) = self.state.node(node_id) else {
            return Hearing::Lost;
        };
        if !is_lost(node) {
            return Hearing::Present;
        }
        let down_for = self.down_for.get(&node_id).copied().unwrap_or_default();
        let goodbye = node.status.state == NodeState::Disconnected;
        let grace = if goodbye { Duration::ZERO } else { self.grace };
        if down_for < grace {
            return Hearing::Awaited(grace - down_for);
        }
        let fence = match (task.on_partition, goodbye) {
            (OnPartition::Keep, _) => Duration::ZERO,
            (OnPartition::Stop, false) => self.fence,
            (OnPartition::Stop, true) => self.goodbye_fence,
        };
        if down_for < fence { Hearing::Fenced(fence - down_for) } else { Hearing::Lost }
    }
}

pub(crate) const fn is_wanted(task: &Task) -> bool {
    matches!(task.desired, TaskState::Ready | TaskState::Running)
}

/// The node is down or has said good-bye.
pub(crate) fn is_lost(node: &Node) -> bool {
    matches!(node.status.state, NodeState::Down | NodeState::Disconnected)
}
