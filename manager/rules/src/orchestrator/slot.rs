//! The tasks of one slot, and the planner's queries about them. A node of a global service counts
//! as a slot.

use super::inputs::{Inputs, NodePresence, ReplicaKey, is_live, is_serving, is_wanted};
use super::restart::ended_badly;
use super::version::{generation, is_current, is_updating, is_withdrawn, keeps_versions};
use crate::Pass;
use crate::data::task_data::is_abandoned;
use crate::task::placement_admits;
use crate::task::proof::Proofs;
use shoal_model::service::UpdateState;
use shoal_model::spec::{NodeNetwork, OnPartition};
use shoal_model::task::proof::Proof;
use shoal_model::{Service, ServiceMode, Task, TaskState, Timestamp};
use shoal_store::holds_node;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A task in a crash loop crashes at least once within this time, whatever its restart delay.
pub(super) const CRASH_RECENT: Duration = Duration::from_secs(120);

/// The tasks of one slot, oldest first.
#[derive(Debug, Clone)]
pub(crate) struct Slot<'a> {
    pub(crate) key: ReplicaKey,
    pub(crate) tasks: Vec<&'a Task>,
}

/// The constraints on a slot's next task.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Vacancy<'a> {
    /// The task must not start before this time.
    pub(crate) not_before: Option<Timestamp>,
    /// The outdated task whose version the next task gets. `None`: it gets the current version.
    pub(crate) version_of: Option<&'a Task>,
}

/// Why the task that served in a slot was stopped, while its successor has not taken over yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Gap {
    Update,
    /// The task had to leave its node.
    Move,
}

/// Sorts the tasks of a service into slots.
pub(crate) fn slots<'a>(
    service: &Service,
    tasks: impl Iterator<Item = &'a Arc<Task>>,
) -> BTreeMap<ReplicaKey, Slot<'a>> {
    let mut slots = BTreeMap::new();
    for task in tasks {
        let key = match (&service.spec.mode, task.node_id) {
            (ServiceMode::Global, Some(node_id)) => ReplicaKey::Node(node_id),
            (ServiceMode::Global, None) | (ServiceMode::Replicated { .. }, _) => {
                ReplicaKey::Slot(task.slot)
            }
        };
        slots.entry(key).or_insert_with(|| Slot { key, tasks: Vec::new() }).tasks.push(&**task);
    }
    for slot in slots.values_mut() {
        slot.tasks.sort_by_key(|task| (task.meta.created_at, task.spec_version, task.id));
    }
    slots
}

/// A sort key for the live tasks of a slot: by progress, and then by age. The best task has the
/// greatest key.
pub(super) fn standing(task: &Task) -> impl Ord + use<> {
    (is_serving(task), task.status.state, task.meta.created_at, task.id)
}

/// Whether the task was created by an update, and its node has not yet reported that it serves
/// reliably.
pub(super) fn is_unproven_trial(task: &Task) -> bool {
    task.monitor_ns.is_some() && task.proof_times.is_some() && task.status.proof == Proof::None
}

impl<'a> Slot<'a> {
    pub(crate) fn all(&self) -> impl DoubleEndedIterator<Item = &'a Task> + '_ {
        self.tasks.iter().copied()
    }

    pub(crate) fn wanted(&self) -> impl DoubleEndedIterator<Item = &'a Task> + '_ {
        self.all().filter(|task| is_wanted(task))
    }

    pub(crate) fn live(&self) -> impl DoubleEndedIterator<Item = &'a Task> + '_ {
        self.all().filter(|task| is_live(task))
    }

    /// The task that represents the slot: the one that has come furthest, and among equals the
    /// newest.
    pub(crate) fn best(&self) -> Option<&'a Task> {
        self.live().max_by_key(|task| standing(task))
    }

    /// Whether a new task starts before the old one stops. Even with start-first there are
    /// exceptions: a volume has one writer at a time unless it is declared for several, and a
    /// fenced task never runs beside another. In the host's network the old task would answer the
    /// probes of the new one.
    pub(super) fn starts_first(&self, service: &Service) -> bool {
        let shares_volumes = |task: &Task| {
            service.shares_written_volumes()
                || (service.has_route_defaults() && !task.spec.writes_data())
        };
        service.starts_first()
            && service.spec.task.node_network != Some(NodeNetwork::Host)
            && self.wanted().all(|task| {
                (task.volumes.is_empty() || shares_volumes(task))
                    && task.on_partition == OnPartition::Keep
            })
    }

    /// Whether an unwanted or unreliable task may still be running, so that a new task would be a
    /// duplicate.
    pub(super) fn is_blocked(&self, inputs: &Inputs<'_>, pass: &mut Pass) -> bool {
        let mut is_blocked = self.all().any(|task| task.unexpired_fence().is_some());
        for task in self.all().filter(|task| holds_node(task) && !is_abandoned(inputs.state, task))
        {
            let presence = inputs.down_nodes.of(task);
            if let NodePresence::Awaited(wait) = presence {
                pass.wake_after(wait);
            }
            is_blocked |= match is_wanted(task) {
                true => matches!(presence, NodePresence::Awaited(_)),
                false => !inputs.down_nodes.is_given_up(task),
            };
        }
        is_blocked
    }

    /// The outdated task whose version a replacement must keep, because the update has not reached
    /// the slot. `None`: a replacement gets the current version.
    ///
    /// A version whose task has ended by its own fault is not kept.
    pub(super) fn kept_version(&self, inputs: &Inputs<'_>) -> Option<&'a Task> {
        let Inputs { state, service, .. } = *inputs;
        let mut tasks = self.all().rev().filter(|task| task.desired != TaskState::Remove);
        let holder = tasks.find(|task| {
            keeps_versions(service)
                && self.has_held(inputs, task)
                && !self.is_withdrawn(inputs, task)
        })?;
        let has_failed = matches!(holder.status.state, TaskState::Failed | TaskState::Complete);
        (!has_failed && !is_current(state, service, holder)).then_some(holder)
    }

    /// Whether the task has ever taken over the slot, as opposed to being only an unproven
    /// successor.
    fn has_held(&self, inputs: &Inputs<'_>, task: &Task) -> bool {
        // An outdated task without `proof_times` doesn't count as a trial, because its update may
        // have completed.
        let is_trial = task.monitor_ns.is_some()
            && (task.proof_times.is_some() || task.spec_version >= inputs.service.spec_version);
        task.status.state != TaskState::Rejected
            && (!is_trial
                || inputs.proofs().of(task) > Proof::None
                || (!self.starts_first(inputs.service) && self.may_have_started(task)))
    }

    /// Whether the task's version must not be started again. A version that writes data is never
    /// withdrawn, because it may have changed the data.
    fn is_withdrawn(&self, inputs: &Inputs<'_>, task: &Task) -> bool {
        let is_of_update =
            |it: &Task| it.spec_version == task.spec_version && it.monitor_ns.is_some();
        !task.spec.writes_data()
            && inputs.generation(task) != u64::MAX
            && is_withdrawn(inputs.state, inputs.service, task, self.all().any(is_of_update))
    }

    /// Whether the task may have started. A new version may have changed the data, so in case of
    /// doubt the old version must not run after it.
    fn may_have_started(&self, task: &Task) -> bool {
        let status = &task.status;
        let is_unreported = holds_node(task) || status.state == TaskState::Orphaned;
        let mut earlier = self.all().rev().filter(|old| old.spec_version < task.spec_version);
        task.desired == TaskState::Running
            || status.container.is_some()
            || matches!(status.state, TaskState::Running | TaskState::Complete | TaskState::Failed)
            || (task.spec.writes_data()
                && is_unreported
                && earlier.next().is_none_or(|old| old.status.state == TaskState::Shutdown))
    }

    /// Whether the task replaces an earlier task of the same version that has run.
    pub(super) fn is_restored(&self, task: &Task) -> bool {
        let has_run = |other: &Task| match other.status.state {
            TaskState::Running => true,
            // A successor that was only prepared ends in these states too.
            TaskState::Shutdown | TaskState::Orphaned => other.status.container.is_some(),
            _ => false,
        };
        self.all().any(|it| it.spec_version == task.spec_version && it.id != task.id && has_run(it))
    }

    /// Returns `Some` if an update or a move has stopped the slot's task, and its successor has not
    /// taken over yet. A successor without a reachable node is not waited for.
    pub(super) fn gap(&self, proofs: Proofs<'_>) -> Option<Gap> {
        if self.live().any(|task| proofs.has_passed(task)) {
            return None;
        }
        let is_reachable = |task: &Task| {
            task.node_id.is_none_or(|id| proofs.state.node(id).is_some_and(|it| !it.is_down()))
        };
        let stopped = || {
            self.all().filter(|task| {
                task.desired == TaskState::Shutdown
                    && !task.skips_draining
                    && match task.status.state {
                        TaskState::Running => is_reachable(task),
                        state => state == TaskState::Shutdown,
                    }
            })
        };
        let Some(new) = self.best().or_else(|| self.wanted().rfind(|task| ended_badly(task)))
        else {
            return stopped().any(holds_node).then_some(Gap::Move);
        };
        if proofs.has_served(new) || !is_reachable(new) || !new.status.refusals.is_empty() {
            return None;
        }
        let is_earlier = |old: &&Task| old.meta.created_at <= new.meta.created_at;
        // Prefer a task that has run. A later one may be a successor that a rollback has discarded.
        let has_run = |old: &&Task| is_earlier(old) && old.status.container.is_some();
        let last = stopped().rfind(has_run).or_else(|| stopped().rfind(is_earlier))?;
        // Compare generations and not only version numbers, because a rollback keeps tasks whose
        // version number is lower than their successors'.
        let version = |task| generation(proofs.state, proofs.service, task);
        let is_kept = |old: &Task| old.id == last.id && version(last) == version(new);
        let is_evicted = |old: &Task| {
            let node = old.node_id.and_then(|id| proofs.state.node(id));
            node.is_some_and(|node| !placement_admits(node, &old.spec.placement))
        };
        // During a rollback, a drain gives an outdated task a successor of the current version.
        let is_rollback_paused = (proofs.service.unfinished_update())
            .is_some_and(|status| status.state == UpdateState::RollbackPaused);
        let is_moved = |old: &Task| {
            let is_same_version = old.spec_version == new.spec_version || is_kept(old);
            (is_same_version || (is_rollback_paused && is_evicted(old))) && !is_unproven_trial(old)
        };
        // A failing successor blocks the rest of the drain that created it, unless the slot was
        // already failing before.
        let is_written_off = |old: &Task| {
            is_moved(old)
                && (ended_badly(new) || !new.status.has_had_no_fault())
                && (was_crashing(old) || !is_evicted(old))
        };
        if is_written_off(last) {
            return None;
        }
        Some(if stopped().filter(is_earlier).any(is_moved) { Gap::Move } else { Gap::Update })
    }

    /// Whether a task in this slot is starting up and has shown no sign of failure.
    pub(super) fn is_starting(&self, inputs: &Inputs<'_>) -> bool {
        let is_paused = keeps_versions(inputs.service) && !is_updating(inputs.service);
        self.live().any(|task| {
            task.status.refusals.is_empty()
                && task.status.has_had_no_fault()
                && !inputs.is_on_down_node(task)
                && !(is_paused && inputs.generation(task) == u64::MAX)
        })
    }
}

/// Whether the task has crashed shortly before its last report.
fn was_crashing(task: &Task) -> bool {
    let mut exits = task.status.exits.iter();
    exits.any(|exit| exit.is_crash() && task.status.at.since(exit.at) < CRASH_RECENT)
}
