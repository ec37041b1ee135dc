//! The names of the guarantees.

use std::fmt;

/// One guarantee. The function of the same name in `safety` or `liveness` is its invariant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Guarantee {
    FencedSlotRunsOnce,
    VolumeHasOneWriter,
    JobRunsAtMostOnce,
    StopFirstDoesNotOverlap,
    GivenUpTaskStops,
    ConnectionsDrainBeforeStop,
    OpenRequestsFinish,
    NoNeedlessStop,
    PlannedWorkKeepsCapacity,
    BadVersionSparesLastGoodTask,
    GroupKeepsQuorum,
    ReachableTaskStays,
    ReportedOutcomeIsTrue,
    EmptySlotIsFilled,
    FailoverRestoresCapacity,
    ReplicasConverge,
    UpdateEnds,
    BadVersionIsRolledBack,
}

impl Guarantee {
    /// Every guarantee, in the order of the book.
    pub const ALL: [Self; 18] = [
        Self::FencedSlotRunsOnce,
        Self::VolumeHasOneWriter,
        Self::JobRunsAtMostOnce,
        Self::StopFirstDoesNotOverlap,
        Self::GivenUpTaskStops,
        Self::ConnectionsDrainBeforeStop,
        Self::OpenRequestsFinish,
        Self::NoNeedlessStop,
        Self::PlannedWorkKeepsCapacity,
        Self::BadVersionSparesLastGoodTask,
        Self::GroupKeepsQuorum,
        Self::ReachableTaskStays,
        Self::ReportedOutcomeIsTrue,
        Self::EmptySlotIsFilled,
        Self::FailoverRestoresCapacity,
        Self::ReplicasConverge,
        Self::UpdateEnds,
        Self::BadVersionIsRolledBack,
    ];

    /// The guarantee that is displayed as `name`.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|guarantee| guarantee.to_string() == name)
    }
}

impl fmt::Display for Guarantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{self:?}"))
    }
}

/// A guarantee that an observation has broken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub guarantee: Guarantee,
    /// A human-readable description of what was observed.
    pub detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.guarantee, self.detail)
    }
}
