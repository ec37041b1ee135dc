//! The kinds of operations and faults, by which a known violation is recognised.

use std::fmt;

/// An operation of the user, or a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Disturbance {
    /// An update to a version that works.
    GoodUpdate,
    /// An update to a version that serves, and then crashes within its monitor window.
    CrashingUpdate,
    /// An update to a version that never gets ready.
    UnreadyUpdate,
    ScaleUp,
    ScaleDown,
    /// `svc rollout pause`.
    Pause,
    /// `svc rollback`.
    Rollback,
    /// `node drain`.
    Drain,
    /// `node rm --force`.
    NodeRemoval,
    /// `swarm update --dispatcher-heartbeat`, with a longer period.
    SlowerHeartbeats,
    /// Another manager becomes the leader at once.
    LeaderChange,
    /// No manager leads for some time, and then a new term begins.
    LeaderOutage,
    /// A node's heartbeats arrive, but the statuses of its tasks are delayed.
    LateReport,
    /// Other entries are committed between a decision of the orchestrator and its own entry.
    LatePlan,
    /// A node can't reach the managers for some time, and its containers run on.
    Partition,
    /// A node loses its power, and boots again some time later.
    Reboot,
    /// A node's daemon is stopped or killed, and started again some time later.
    DaemonRestart,
    /// A node answers the managers, but other nodes can't reach its tasks for some time.
    BrokenMesh,
}

impl Disturbance {
    /// Every kind, the operations first.
    pub const ALL: [Self; 18] = [
        Self::GoodUpdate,
        Self::CrashingUpdate,
        Self::UnreadyUpdate,
        Self::ScaleUp,
        Self::ScaleDown,
        Self::Pause,
        Self::Rollback,
        Self::Drain,
        Self::NodeRemoval,
        Self::SlowerHeartbeats,
        Self::LeaderChange,
        Self::LeaderOutage,
        Self::LateReport,
        Self::LatePlan,
        Self::Partition,
        Self::Reboot,
        Self::DaemonRestart,
        Self::BrokenMesh,
    ];

    /// Whether this is a fault, and not an operation of the user.
    pub fn is_fault(self) -> bool {
        self >= Self::LeaderChange
    }

    /// The kind that is displayed as `name`.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.to_string() == name)
    }
}

impl fmt::Display for Disturbance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{self:?}"))
    }
}
