//! What every run must reach, so that no check passes merely because nothing has happened.

/// An event that the checks have observed. A user's request alone never counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Milestone {
    /// The first version of a stack has completed.
    StackDeployed,
    /// A later version of a stack, other than a rollback, has completed.
    StackChanged,
    /// A version has completed, and has removed a service.
    StackPruned,
    StackRolledBack,
    /// A deployment has failed, and has rolled its services back automatically.
    StackReversed,
    StackRemoved,
    /// A task has written to a volume's data after a move. The other milestones of volumes likewise
    /// need a write after their operation.
    VolumeMoved,
    VolumeRestored,
    VolumeReset,
    /// The operator has confirmed that the primary node is off.
    VolumeFailedOverByHand,
    VolumeFailedOverByItself,
    /// An ingress node has had a route that leads to a task.
    RouteServed,
    /// The rebalancer has stopped a task whose successor runs.
    TaskRebalanced,
    /// An ingress node that was taken out of service has reported that to load balancers.
    IngressNodeLeft,
    /// A manager whose log was damaged has got a new Raft id.
    LogReplaced,
}

impl Milestone {
    /// Every milestone.
    pub const ALL: [Self; 15] = [
        Self::StackDeployed,
        Self::StackChanged,
        Self::StackPruned,
        Self::StackRolledBack,
        Self::StackReversed,
        Self::StackRemoved,
        Self::VolumeMoved,
        Self::VolumeRestored,
        Self::VolumeReset,
        Self::VolumeFailedOverByHand,
        Self::VolumeFailedOverByItself,
        Self::RouteServed,
        Self::TaskRebalanced,
        Self::IngressNodeLeft,
        Self::LogReplaced,
    ];
}
