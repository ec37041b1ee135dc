//! Whether a new task has been healthy for the minimum healthy time. Normally its node reports
//! this. For a task that was created below feature level 11, or outside any replacement, it is
//! inferred from the age of the task's last report.

use crate::task::{is_behind_broken_path, is_serving};
use crate::{Moment, Pass};
use shoal_model::task::ExitRecord;
use shoal_model::task::proof::{Proof, ProofTimes};
use shoal_model::{NodeState, Service, Task};
use shoal_store::State;
use std::time::Duration;

/// The time allowed for the decision that a node is down to be committed to the store.
const DOWN_STORED_WITHIN: Duration = Duration::from_secs(1);

/// A node that reconnects reports on all its tasks within this time. Until then, the store may show
/// a task as serving although a reboot has ended it.
pub(crate) const RETURN_REPORTED_WITHIN: Duration = Duration::from_secs(10);

/// Determines how long each of a service's tasks is known to have been healthy, at one moment.
#[derive(Clone, Copy)]
pub struct Proofs<'a> {
    pub state: &'a State,
    pub service: &'a Service,
    pub now: Moment,
}

/// Whether the task was created by an update or a planned replacement, and so must serve for a
/// minimum time to count as healthy.
pub(crate) const fn is_watched(task: &Task) -> bool {
    task.proof_times.is_some() || task.monitor_ns.is_some()
}

impl Proofs<'_> {
    /// Returns how long the task is known to have served.
    pub fn of(self, task: &Task) -> Proof {
        match task.status.proof {
            _ if task.proof_times.is_none() => {
                self.inferred(task).map_or(Proof::None, |(times, served)| times.proof_after(served))
            }
            Proof::None if self.has_completed_a_run(task) => Proof::MinHealthy,
            reported => reported,
        }
    }

    /// Whether a moved task has exited with 0, as the task that it replaces does. Such a worker
    /// runs in short rounds, and may never serve for the minimum healthy time without a break.
    fn has_completed_a_run(self, task: &Task) -> bool {
        let exits_cleanly = |it: &Task| it.status.exits.last().is_some_and(ExitRecord::is_success);
        let is_predecessor = |it: &&Task| it.meta.created_at < task.meta.created_at;
        task.monitor_ns.is_none()
            && exits_cleanly(task)
            && self
                .state
                .tasks_beside(task)
                .filter(is_predecessor)
                .any(|old| old.spec_version == task.spec_version && exits_cleanly(old))
    }

    /// Whether the task may take over its slot: it is serving on a reachable node, and has either
    /// done so for the minimum healthy time or passed a health check. A task on a node that the
    /// mesh can't reach never takes over from a reachable task.
    pub(crate) fn has_passed(self, task: &Task) -> bool {
        let node = task.node_id.and_then(|id| self.state.node(id));
        is_serving(task)
            && node.is_some_and(|node| !node.is_down())
            && !is_behind_broken_path(self.state, task)
            && (task.spec.has_health_check() || self.of(task) >= Proof::MinHealthy)
    }

    /// Whether the task has ever taken over its slot, even if it is not serving now. Unlike
    /// [`Self::of`], this is not invalidated by a later change to its node, such as a drain.
    pub(crate) fn has_served(self, task: &Task) -> bool {
        if task.proof_times.is_some() {
            return self.of(task) > Proof::None;
        }
        let served = self.now.age(task.serving_since());
        task.status.has_flapped()
            || task.status.restarts > 0
            || (is_serving(task) && self.service.proof_times().proof_after(served) > Proof::None)
    }

    /// Schedules a pass for when the task's inferred proof reaches its next level. A reported proof
    /// triggers a pass anyway.
    pub(crate) fn watch(self, task: &Task, pass: &mut Pass) {
        self.next_change(task).into_iter().for_each(|left| pass.wake_after(left));
    }

    /// Returns the time until the task's inferred proof reaches its next level.
    pub(crate) fn next_change(self, task: &Task) -> Option<Duration> {
        let (times, served) = self.inferred(task).filter(|_| task.proof_times.is_none())?;
        Some(times.next_after(times.proof_after(served))?.saturating_sub(served))
    }

    /// Returns how long the task must serve, and how long it is assumed to have served.
    fn inferred(self, task: &Task) -> Option<(ProofTimes, Duration)> {
        let Self { state, service, now } = self;
        let node = state.node(task.node_id?).filter(|node| is_serving(task) && !node.is_down())?;
        let mut times = service.proof_times();
        if task.status.has_flapped() {
            return Some((times, Duration::MAX));
        }
        // Infer nothing while the node's daemon is restarting, because it can't report a crash.
        if node.hold_until.is_some() {
            return None;
        }
        let (served, blind) = (now.age(task.meta.updated_at), self.blind_time());
        let is_on_trial = task.spec_version >= service.spec_version;
        let Some(window_ns) = task.monitor_ns.filter(|_| is_on_trial) else {
            // Limit the time by the node's last change, because a node that has just reconnected
            // may not have reported on its tasks yet.
            let before = Duration::from_nanos(times.min_healthy_ns).saturating_sub(blind);
            return Some((times, served.min(now.age(node.meta.updated_at) + before)));
        };
        // Count only the time during which this leader would have learned of a crash.
        times.window_ns = window_ns.saturating_add(blind.as_nanos().try_into().unwrap_or(u64::MAX));
        let is_heard = node.status.state == NodeState::Ready;
        is_heard.then(|| (times, served.min(now.in_this_term().age(node.meta.updated_at))))
    }

    /// Returns how long a dead node can still appear ready before it is declared down.
    pub(crate) fn blind_time(self) -> Duration {
        self.state.heartbeats().down_limit + DOWN_STORED_WITHIN
    }
}
