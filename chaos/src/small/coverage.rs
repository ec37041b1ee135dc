//! What a search must reach, so that no guarantee holds merely because nothing has happened.

use super::schedule::{ClusterShape, FaultKind, Readiness, ServiceShape, Trigger, listed};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

listed! {
    /// A property of a cluster or a service whose tasks have served.
    Feature {
        OneManager,
        ThreeManagers,
        TwoServices,
        Replicated,
        Global,
        StartFirst,
        StopFirst,
        Fenced,
        Volume,
        PublishedPort,
        Route,
        Probe,
        HealthCheck,
        Parallelism,
        Delay,
        SlowStart,
        NodeTimeout,
    }
}

listed! {
    /// An operation that the managers have accepted.
    Accepted {
        GoodUpdate,
        CrashingUpdate,
        UnreadyUpdate,
        Canary,
        Promotion,
        Abort,
        ScaleUp,
        ScaleDown,
        Tuning,
        Pause,
        Resume,
        Rollback,
        Drain,
        Activation,
        NodeRemoval,
        SlowerHeartbeats,
    }
}

listed! {
    /// Something that the observer has seen.
    Sighting {
        UpdateCompleted,
        RollbackCompleted,
        UpdatePausedByFailure,
        CanaryServed,
        /// An unwanted task had an open request, and got its stop signal after that had ended.
        StopWaitedForRequest,
        /// A task was stopped with a request that had outlasted the drain timeout.
        DrainTimedOut,
        TaskFenced,
        /// A task was stopped because it was unhealthy.
        UnhealthyTaskStopped,
        /// A slot has served on another node while its previous node was down.
        FailedOver,
    }
}

/// One thing that a run can reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Goal {
    Feature(Feature),
    Operation(Accepted),
    Fault(FaultKind),
    /// An event has fired because of this trigger, and not because its wait timed out.
    Trigger(Trigger),
    Outcome(Sighting),
}

impl Goal {
    fn all() -> impl Iterator<Item = Self> {
        (Feature::ALL.iter().copied().map(Self::Feature))
            .chain(Accepted::ALL.iter().copied().map(Self::Operation))
            .chain(FaultKind::ALL.iter().copied().map(Self::Fault))
            .chain(Trigger::ALL.iter().copied().map(Self::Trigger))
            .chain(Sighting::ALL.iter().copied().map(Self::Outcome))
    }
}

impl Feature {
    pub(super) fn is_in(self, cluster: ClusterShape, services: &[ServiceShape]) -> bool {
        services.iter().any(|service| match self {
            Self::OneManager => cluster.managers == 1,
            Self::ThreeManagers => cluster.managers == 3,
            Self::TwoServices => services.len() == 2,
            Self::Replicated => !service.global,
            Self::Global => service.global,
            Self::StartFirst => service.start_first && !service.fenced && !service.volume,
            Self::StopFirst => !service.start_first,
            Self::Fenced => service.fenced,
            Self::Volume => service.volume,
            Self::PublishedPort => service.port,
            Self::Route => service.route,
            Self::Probe => service.readiness == Readiness::Probe,
            Self::HealthCheck => service.readiness == Readiness::HealthCheck,
            Self::Parallelism => service.parallelism != 1 && service.replicas > 1,
            Self::Delay => service.delay_ms > 0 && service.replicas > 1,
            Self::SlowStart => service.start_ms > 0,
            Self::NodeTimeout => service.node_timeout_ms.is_some(),
        })
    }
}

/// What one run has reached.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reached(pub(super) BTreeSet<Goal>);

/// Counts how many runs have reached each feature, operation, fault, trigger and outcome.
#[derive(Debug, Default)]
pub struct Coverage(BTreeMap<Goal, u64>);

impl Coverage {
    /// Counts one run.
    pub fn add(&mut self, reached: &Reached) {
        reached.0.iter().for_each(|goal| *self.0.entry(*goal).or_default() += 1);
    }

    /// Returns the names of the goals that no run has reached.
    pub fn missing(&self) -> Vec<String> {
        let missing = Goal::all().filter(|goal| !self.0.contains_key(goal));
        missing.map(|goal| format!("{goal:?}")).collect()
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Goal::all()
            .try_for_each(|goal| writeln!(f, "{:>7} {goal:?}", self.0.get(&goal).unwrap_or(&0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_no_run_has_reached_is_missing() {
        let mut coverage = Coverage::default();
        let pause = Goal::Fault(FaultKind::Pause);
        coverage.add(&Reached(Goal::all().filter(|goal| *goal != pause).collect()));
        assert_eq!(coverage.missing(), ["Fault(Pause)"]);
        coverage.add(&Reached([pause].into()));
        assert!(coverage.missing().is_empty());
    }
}
