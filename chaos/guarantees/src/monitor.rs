//! Applies the invariants to the observations of one service.

use crate::guarantee::{Guarantee, Violation};
use crate::history::{History, Stop, Stopwatch};
use crate::observation::{Contact, Observation};
use crate::{liveness, safety};
use std::hash::{Hash as _, Hasher};
use std::time::Duration;

/// The time limits within which Shoal must react. They depend on the test environment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The limit from a node's reconnection until it has received its assignments and acted on
    /// them.
    pub reaction: Duration,
    /// From the decision to replace a task until the replacement serves. This includes the
    /// connection draining and the stop of the old task.
    pub replacement: Duration,
}

/// Checks the guarantees of one service. It needs an observation after each change.
#[derive(Debug, Clone)]
pub struct Monitor {
    limits: Limits,
    history: History,
    /// The failover state of each node, in the order of [`Observation::nodes`].
    failovers: Vec<Failover>,
    overlap: Stopwatch,
    given_up_task: Stopwatch,
    empty_slot: Stopwatch,
    low_capacity: Stopwatch,
}

/// Tracks how long the managers have had to fail over a lost node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Failover {
    /// How long the node has been lost under the current leader.
    wait: Stopwatch,
    /// Whether a leader has had the full failover time plus the reaction time. After that, the lost
    /// node is not accepted as a reason for any delay.
    is_over: bool,
    /// The managers had declared the node down at the previous observation.
    was_declared_down: bool,
}

impl Monitor {
    /// A monitor that has observed nothing yet.
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            history: History::default(),
            failovers: Vec::new(),
            overlap: Stopwatch::default(),
            given_up_task: Stopwatch::default(),
            empty_slot: Stopwatch::default(),
            low_capacity: Stopwatch::default(),
        }
    }

    /// Returns the guarantees that the observation breaks. A lasting violation is returned each
    /// time.
    pub fn observe(&mut self, seen: &Observation) -> Vec<Violation> {
        let before = self.history.previous;
        let stops = self.history.record(seen);
        let outcome =
            safety::reported_outcome_is_true(seen, &self.history, before.map(|it| it.rollout));
        let mut found = Vec::from_iter(violations([
            (Guarantee::FencedSlotRunsOnce, safety::fenced_slot_runs_once(seen)),
            (Guarantee::VolumeHasOneWriter, safety::volume_has_one_writer(seen)),
            (Guarantee::JobRunsAtMostOnce, safety::job_runs_at_most_once(&self.history)),
            (Guarantee::ReportedOutcomeIsTrue, outcome),
        ]));
        found.extend(stops.iter().flat_map(|stop| self.evaluate_stop(seen, stop)));
        found.extend(self.evaluate_reactions(seen));
        let is_same_spec = before
            .is_some_and(|it| (it.mode, it.version) == (seen.service.mode, seen.service.version));
        let is_due = self.follow_failovers(seen) && is_same_spec;
        found.extend(self.evaluate_shortages(seen, is_due));
        found
    }

    /// Returns the guarantees that are broken if the service stays as it is. All faults must have
    /// ended, and `seen` must have been [observed](Self::observe).
    pub fn settled(&self, seen: &Observation) -> Vec<Violation> {
        let rollback = liveness::bad_version_is_rolled_back(seen, &self.history);
        Vec::from_iter(violations([
            (Guarantee::ReplicasConverge, liveness::replicas_converge(seen, &self.history)),
            (Guarantee::UpdateEnds, liveness::update_ends(seen)),
            (Guarantee::BadVersionIsRolledBack, rollback),
        ]))
    }

    /// The time from `seen` until the next limit has passed, if nothing changes. An observer whose
    /// time moves in jumps must observe again then.
    pub fn next_limit(&self, seen: &Observation) -> Option<Duration> {
        let left =
            |(watch, limit): (Stopwatch, Duration)| limit.checked_sub(watch.elapsed(seen.now)?);
        let waits = self.failovers.iter().map(|failover| (failover.wait, seen.failover_time));
        let exceeded = self.stopwatches().into_iter().filter_map(left);
        waits
            .filter_map(left)
            .filter(|left| !left.is_zero())
            .chain(exceeded.map(|left| left + Duration::from_millis(1)))
            .min()
    }

    /// Hashes all state that can affect later violations. The hash does not depend on the absolute
    /// time, or on task ids.
    pub fn hash_at(&self, now: Duration, hasher: &mut impl Hasher) {
        self.history.service.hash(hasher);
        self.history.processes.iter().for_each(|(_, history)| history.hash(hasher));
        for failover in &self.failovers {
            (failover.wait.elapsed(now), failover.is_over).hash(hasher);
        }
        for (watch, limit) in self.stopwatches() {
            watch.elapsed(now).map(|elapsed| limit.checked_sub(elapsed)).hash(hasher);
        }
    }

    const fn stopwatches(&self) -> [(Stopwatch, Duration); 4] {
        let Limits { reaction, replacement } = self.limits;
        [
            (self.overlap, reaction),
            (self.given_up_task, reaction),
            (self.empty_slot, replacement),
            (self.low_capacity, replacement),
        ]
    }

    fn evaluate_stop(
        &self,
        seen: &Observation,
        stop: &Stop<'_>,
    ) -> impl Iterator<Item = Violation> {
        let last_good = safety::bad_version_spares_last_good_task(seen, &self.history, stop);
        violations([
            (Guarantee::ConnectionsDrainBeforeStop, safety::connections_drain_before_stop(stop)),
            (Guarantee::OpenRequestsFinish, safety::open_requests_finish(stop)),
            (Guarantee::NoNeedlessStop, safety::no_needless_stop(stop)),
            (Guarantee::PlannedWorkKeepsCapacity, safety::planned_work_keeps_capacity(seen, stop)),
            (Guarantee::BadVersionSparesLastGoodTask, last_good),
            (Guarantee::GroupKeepsQuorum, safety::group_keeps_quorum(stop)),
            (Guarantee::ReachableTaskStays, safety::reachable_task_stays(stop)),
        ])
    }

    fn evaluate_reactions(&mut self, seen: &Observation) -> impl Iterator<Item = Violation> {
        let limit = self.limits.reaction;
        let overlap = safety::stop_first_does_not_overlap(seen, &self.history);
        let has_lasted = self.overlap.exceeds(limit, overlap.is_some(), seen.now);
        let overlap = overlap.filter(|(_, follows_fault)| has_lasted || !follows_fault);
        let given_up = safety::given_up_task_stops(seen, &self.history);
        let has_lasted = self.given_up_task.exceeds(limit, given_up.is_some(), seen.now);
        violations([
            (Guarantee::StopFirstDoesNotOverlap, overlap.map(|(detail, _)| detail)),
            (Guarantee::GivenUpTaskStops, given_up.filter(|_| has_lasted)),
        ])
    }

    /// Updates each node's failover timer. Returns whether the managers have no reason to wait for
    /// any node.
    fn follow_failovers(&mut self, seen: &Observation) -> bool {
        self.failovers.resize(seen.nodes.len(), Failover::default());
        let mut is_due = seen.has_leader;
        for (failover, node) in self.failovers.iter_mut().zip(&seen.nodes) {
            // Restart the wait if the node reconnected briefly, because it may have obtained a new
            // lease.
            let was_heard = failover.was_declared_down && !node.is_declared_down;
            let is_lost = node.contact == Contact::Lost && !was_heard;
            let waits = is_lost && seen.has_leader && !failover.is_over;
            let waited = failover.wait.run(waits, seen.now);
            let is_over = waited > Some(seen.failover_time + self.limits.reaction);
            if is_over || !is_lost {
                (failover.wait, failover.is_over) = (Stopwatch::default(), is_over);
            }
            failover.was_declared_down = node.is_declared_down;
            is_due &= node.is_connected() || failover.is_over || waited >= Some(seen.failover_time);
        }
        is_due
    }

    fn evaluate_shortages(
        &mut self,
        seen: &Observation,
        is_due: bool,
    ) -> impl Iterator<Item = Violation> {
        let limit = self.limits.replacement;
        let lasting = |watch: &mut Stopwatch, shortage: Option<String>| {
            let has_lasted = watch.exceeds(limit, shortage.is_some(), seen.now);
            shortage.filter(|_| has_lasted).map(|it| format!("{it}, for over {limit:?}"))
        };
        let empty = is_due.then(|| liveness::empty_slot_is_filled(seen, &self.history)).flatten();
        let low = is_due.then(|| liveness::failover_restores_capacity(seen, &self.history));
        violations([
            (Guarantee::EmptySlotIsFilled, lasting(&mut self.empty_slot, empty)),
            (Guarantee::FailoverRestoresCapacity, lasting(&mut self.low_capacity, low.flatten())),
        ])
    }
}

fn violations<const N: usize>(
    results: [(Guarantee, Option<String>); N],
) -> impl Iterator<Item = Violation> {
    results
        .into_iter()
        .filter_map(|(guarantee, detail)| Some(Violation { guarantee, detail: detail? }))
}
