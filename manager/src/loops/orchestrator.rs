//! The loop that creates and replaces the tasks of services.
//!
//! The loop tracks which services need a decision, and how long nodes have been down. The decision
//! itself is `plan_service`. A single loop decides everything about a service's tasks, because two
//! loops that both see an empty slot would fill it twice.

use super::silence::Silence;
use super::stragglers::Stragglers;
use crate::analysis_results::{AnalysisResults, Subscription};
use crate::runner::{FULL_PASS_PERIOD, Reconciler};
use shoal_model::{Node, ServiceId, TaskState};
use shoal_rules::orchestrator::{LeaderMemory, plan_service, stopped_task};
use shoal_rules::release_analysis::{AnalysisResult, ReleaseResults};
use shoal_rules::{IdSource, Moment, Pass};
use shoal_store::{Change, Entity, State};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A longer gap between two passes means that the leader's process was stalled.
const PASS_GAP_MAX: Duration = FULL_PASS_PERIOD.saturating_add(Duration::from_secs(5));

/// The leader's loop that creates and replaces the tasks of services.
#[derive(Debug, Clone, Default)]
pub struct Orchestrator {
    dirty: BTreeSet<ServiceId>,
    silence: Silence,
    stragglers: Stragglers,
    /// When each service must be planned again.
    alarms: BTreeMap<ServiceId, Duration>,
    last_pass: Option<Duration>,
    /// When the loop began or last stalled, by its own clock.
    stalled_at: Duration,
    ignores_deadlines: bool,
    outcomes: Subscription<ReleaseResults>,
}

impl Orchestrator {
    /// An orchestrator that follows the results of release analysis. The default one analyses no
    /// release.
    pub(crate) fn following(analysis_results: &AnalysisResults) -> Self {
        Self { outcomes: Subscription::to(&analysis_results.outcomes), ..Self::default() }
    }

    /// Returns an orchestrator that ignores update deadlines. A forecast should show where an
    /// update gets stuck, not what its deadline does afterwards.
    pub(crate) fn without_deadlines() -> Self {
        Self { ignores_deadlines: true, ..Self::default() }
    }

    fn node_changed(&mut self, before: Option<&Node>, after: Option<&Node>, state: &State) {
        let seen = |node: &Node| {
            (
                node.status.state,
                node.spec.clone(),
                (node.hold_until, node.is_unreachable),
                node.role,
                node.description.clone(),
                node.status.addr.clone(),
            )
        };
        let same = match (before, after) {
            (Some(before), Some(after)) => seen(before) == seen(after),
            (None, _) | (_, None) => false,
        };
        let Some(node) = after.or(before) else {
            return;
        };
        if same {
            return;
        }
        let here = state.tasks_by_node(node.id).map(|task| task.service_id);
        self.dirty.extend(here);
        self.dirty.extend(state.services_global().map(|service| service.id));
    }

    /// Returns how long the loop has run without a stall. `now` is the time by the loop's own
    /// clock.
    fn watch_stalls(&mut self, now: Duration) -> Duration {
        let last = self.last_pass.replace(now);
        if last.is_none_or(|last| now.saturating_sub(last) > PASS_GAP_MAX) {
            self.stalled_at = now;
        }
        now.saturating_sub(self.stalled_at)
    }
}

impl Reconciler for Orchestrator {
    const NAME: &'static str = "orchestrator";
    const LOOKS_FOR_CAPACITY: bool = true;

    fn is_about_to_start(&self, state: &State) -> bool {
        let services = self.dirty.iter().filter_map(|id| state.service(*id));
        services
            .filter(|service| service.starts_first())
            .flat_map(|service| state.tasks_by_service(service.id))
            .any(|task| task.desired == TaskState::Ready && task.status.state == TaskState::Ready)
    }

    fn wakeup(&mut self) -> impl Future<Output = ()> + Send {
        self.outcomes.changed()
    }

    fn reset(&mut self, state: &State) {
        self.dirty = state.services().map(|service| service.id).collect();
        self.stragglers.reset(state);
    }

    fn note(&mut self, change: &Change, state: &State) {
        self.stragglers.note(change, state);
        match (&change.before, &change.after) {
            (before, Some(Entity::Service(service))) => {
                self.dirty.insert(service.id);
                // The service may have left its replica group.
                if let Some(Entity::Service(old)) = before {
                    self.dirty.extend(state.group_candidates(old).iter().map(|peer| peer.id));
                }
            }
            (_, Some(Entity::Task(task))) | (Some(Entity::Task(task)), None) => {
                self.dirty.insert(task.service_id);
                // The global tasks on a drained node wait for the node's other tasks to end.
                let node = task.node_id.and_then(|id| state.node(id));
                if node.is_some_and(|node| node.drain().is_some()) {
                    self.dirty.extend(state.services_global().map(|service| service.id));
                }
            }
            (_, Some(Entity::Volume(volume))) if volume.is_closed() => {
                self.dirty.extend(state.volume_tasks(volume.id).map(|task| task.service_id));
            }
            (before, Some(Entity::Node(node))) => {
                let before = before.as_ref().and_then(Entity::as_node);
                self.node_changed(before.map(|node| &**node), Some(node), state);
            }
            // Replan a stack's services when its deployment state changes, because a service can be
            // recognized as a job only while the stack is being deployed.
            (Some(Entity::Stack(old)), Some(Entity::Stack(new)))
                if old.current.state != new.current.state =>
            {
                self.dirty.extend(new.deployment.members.iter().filter_map(|member| member.id));
            }
            (Some(Entity::Node(node)), None) => self.node_changed(Some(node), None, state),
            _ => {}
        }
    }

    fn plan(&mut self, state: &State, now: Moment, ids: &dyn IdSource) -> Pass {
        let down_for = self.silence.watch(state, now.elapsed);
        let steady_for = (!self.ignores_deadlines).then(|| self.watch_stalls(now.elapsed));
        let mut dirty = std::mem::take(&mut self.dirty);
        dirty.extend(self.stragglers.refresh(state));
        if let Some((before, after)) = self.outcomes.refresh().zip(self.outcomes.seen()) {
            dirty.extend(after.keys().filter(|id| before.get(id) != after.get(id)));
        }
        let due = |at: &Duration| *at <= now.elapsed;
        dirty.extend(self.alarms.iter().filter(|(_, at)| due(at)).map(|(id, _)| *id));
        // Whether a member of a replica group may stop depends on the other services of that group.
        let services = dirty.iter().filter_map(|id| state.service(*id));
        let peers = services.flat_map(|service| state.group_candidates(service));
        dirty.extend(BTreeSet::from_iter(peers.map(|peer| peer.id)));
        let mut pass = Pass::default();
        let mut stopping = BTreeSet::new();
        for id in dirty {
            self.alarms.remove(&id);
            let Some(service) = state.service(id) else {
                continue;
            };
            let outcome =
                self.outcomes.seen().map(|all| AnalysisResult::on(state, service, now.wall, all));
            let outcome = outcome.unwrap_or(AnalysisResult::NoObjection);
            let none = BTreeSet::new();
            let stragglers = self.stragglers.of(service).unwrap_or(&none);
            let memory = LeaderMemory {
                steady_for,
                down_for: &down_for,
                outcome,
                stragglers,
                stopping: &stopping,
            };
            let own = plan_service(state, service, now, memory, ids);
            stopping.extend(own.actions.iter().filter_map(stopped_task));
            pass.actions.extend(own.actions);
            if let Some(wait) = own.wake_after {
                self.alarms.insert(id, now.elapsed.saturating_add(wait));
            }
        }
        if let Some(next) = self.alarms.values().min() {
            pass.wake_after(next.saturating_sub(now.elapsed));
        }
        pass
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Orchestrator};

    #[test]
    fn a_stall_restarts_an_updates_deadline() {
        let mut orchestrator = Orchestrator::default();
        let passes = [5, 15, 45, 3_650, 3_653].map(Duration::from_secs);
        assert_eq!(passes.map(|now| orchestrator.watch_stalls(now).as_secs()), [0, 10, 40, 0, 3]);
    }
}
