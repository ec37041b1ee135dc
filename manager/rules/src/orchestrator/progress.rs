//! The progress of each slot of a service in an update. The updater acts on this, and `svc explain`
//! reports it.

use super::inputs::{ReplicaKey, is_live, is_serving, is_wanted};
use super::restart::ended_badly;
use super::slot::{Slot, slots};
use super::version::{is_current, keeps_versions};
use crate::Moment;
use crate::data::colocation::tie_of;
use crate::data::preferred_node;
use crate::data::task_data::is_abandoned;
use crate::task::placement_admits;
use crate::task::proof::Proofs;
use shoal_model::spec::FailureAction;
use shoal_model::task::proof::Proof;
use shoal_model::task::{ExitRecord, RefusalKind};
use shoal_model::volume::SlotKey;
use shoal_model::{Availability, NodeId, Service, ServiceMode, Task, TaskState, Timestamp};
use shoal_store::{State, check_fit, holds_node};
use std::collections::BTreeSet;

/// How many tasks may fail in one slot before an update that tolerates failures moves on.
pub const ATTEMPTS_PER_SLOT: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The old task has no successor yet.
    Outdated,
    /// The successor is being assigned to a node and pulling its image.
    Preparing,
    /// The successor could start.
    Prepared,
    /// The successor fits only if the old task frees its capacity.
    Cramped,
    /// The successor fits nowhere, and stopping the old task would not help.
    Blocked,
    /// The old task is stopping, or the new task is starting or has not yet proved healthy.
    Moving,
    /// The new task has passed its health check beside the old one.
    Overlapping,
    /// The old task was stopped, and the new one has found no node.
    Displaced,
    /// The slot has no node, or its node is down. The update did not cause that, and does not wait
    /// for the slot.
    Absent,
    /// The new version keeps failing here.
    Failed,
    Done,
}

/// Stages that count against the parallelism.
pub(super) const IN_FLIGHT: [Stage; 3] = [Stage::Moving, Stage::Overlapping, Stage::Displaced];

/// The state of one slot during an update.
pub(super) struct Step<'a> {
    pub(super) place: ReplicaKey,
    pub(super) tasks: Slot<'a>,
    pub(super) stage: Stage,
    /// The wanted task of the current version.
    pub(super) new: Option<&'a Task>,
    /// The wanted tasks of older versions.
    pub(super) old: Vec<&'a Task>,
    /// Tasks of this update that ended badly, oldest first.
    pub(super) failures: Vec<&'a Task>,
}

pub(super) struct Progress<'a> {
    state: &'a State,
    service: &'a Service,
    pub(super) proofs: Proofs<'a>,
    started_at: Timestamp,
    /// The slots in replacement order: those with the least to lose come first.
    pub(super) steps: Vec<Step<'a>>,
}

/// The task of a global service on a drained node is not updated. The drain stops it.
fn is_drained(state: &State, key: ReplicaKey) -> bool {
    matches!(key, ReplicaKey::Node(id) if state.node(id).is_some_and(|it| it.drain().is_some()))
}

impl<'a> Progress<'a> {
    pub(super) fn of(state: &'a State, service: &'a Service, now: Moment) -> Self {
        let started_at =
            service.update_status.as_ref().map_or(now.wall, |status| status.started_at);
        let proofs = Proofs { state, service, now };
        let mut progress = Self { state, service, proofs, started_at, steps: Vec::new() };
        let mut steps: Vec<_> = slots(service, state.tasks_by_service(service.id))
            .into_iter()
            .filter(|(key, slot)| !is_drained(state, *key) || slot.wanted().next().is_none())
            .filter(|(_, place)| place.tasks.iter().any(|task| task.desired != TaskState::Remove))
            .map(|(place, tasks)| progress.step(place, tasks))
            .collect();
        // If a waiting replica of the same service has received the capacity that a displaced slot
        // freed, the service has lost nothing. Count that slot as absent.
        let gained = steps.iter().filter(|step| progress.has_gained_node(step)).count();
        let displaced = steps.iter_mut().filter(|step| step.stage == Stage::Displaced);
        displaced.take(gained).for_each(|step| step.stage = Stage::Absent);
        let worth = |task: &&Task| (progress.serves(task), proofs.of(task) > Proof::None);
        steps.sort_by_cached_key(|step| (step.old.iter().map(worth).max(), step.place));
        progress.steps = steps;
        progress
    }

    pub(super) fn at(&self, stages: &[Stage]) -> impl Iterator<Item = &Step<'a>> {
        self.steps.iter().filter(|step| stages.contains(&step.stage))
    }

    /// Returns a crash of the slot's new task after which the node restarted it, if that crash
    /// counts as a failure. It counts if the task was created during a pause and has not yet served
    /// for its monitor window. After that window it counts only if the service rolls back by
    /// default, and only while a rollback is still possible.
    pub(super) fn repaired_crash(&self, step: &Step<'a>) -> Option<&'a ExitRecord> {
        let (status, new) = self.service.update_status.as_ref().zip(step.new)?;
        let is_unproven = new.proof_times.is_some() && new.status.proof < Proof::Window;
        let counts_late = self.service.rolls_back_by_default()
            && !status.state.is_rollback()
            && self.service.rollout().failure_action == FailureAction::Rollback
            && self.is_own(new);
        let counts = |exit: &ExitRecord| counts_late || (is_unproven && exit.at >= self.started_at);
        new.status.exits.iter().find(|exit| exit.is_crash() && counts(exit))
    }

    /// Whether the service needs a task, and no slot has been able to try the new version. Nothing
    /// is known about that version then.
    pub(super) fn is_untried(&self) -> bool {
        let needs_task = match self.service.spec.mode {
            ServiceMode::Replicated { replicas } => replicas > 0,
            ServiceMode::Global => self.state.nodes().any(|node| {
                node.spec.availability == Availability::Active
                    && placement_admits(node, &self.service.spec.task.placement)
            }),
        };
        needs_task && self.steps.iter().all(|step| step.stage == Stage::Absent)
    }

    /// Whether an older version of a global service still serves on a node that is being drained.
    pub(super) fn awaits_drain(&self) -> bool {
        let is_outdated = |task| is_serving(task) && !is_current(self.state, self.service, task);
        let slots = slots(self.service, self.state.tasks_by_service(self.service.id));
        let mut drained = slots.iter().filter(|(key, _)| is_drained(self.state, **key));
        drained.any(|(_, slot)| slot.live().any(|task| !task.of_job && is_outdated(task)))
    }

    /// Returns how many slots this update has replaced or is replacing.
    pub(super) fn begun(&self) -> usize {
        let has_begun = |step: &&Step<'_>| match step.stage {
            Stage::Moving | Stage::Overlapping | Stage::Displaced | Stage::Failed => true,
            Stage::Done => step.new.is_some_and(|task| self.is_own(task)),
            Stage::Outdated
            | Stage::Preparing
            | Stage::Prepared
            | Stage::Cramped
            | Stage::Blocked
            | Stage::Absent => !step.failures.is_empty(),
        };
        self.steps.iter().filter(has_begun).count()
    }

    /// Returns how many successors are still waiting although another successor of their batch has
    /// been allowed to take over.
    pub(super) fn late(&self) -> usize {
        let is_accident = |task: &Task| {
            self.awaits_lost_node(task)
                || (ended_badly(task) && task.meta.updated_at >= self.started_at)
        };
        let had_turn = self.at(&[Stage::Moving, Stage::Overlapping, Stage::Done]).filter(|step| {
            !step.tasks.tasks.iter().any(|task| !self.is_own(task) && is_accident(task))
        });
        let made_at = |step: &Step<'_>| step.new.map(|task| task.meta.created_at);
        let batches: BTreeSet<_> = had_turn.filter_map(made_at).collect();
        let waiting = self.at(&[Stage::Preparing, Stage::Prepared, Stage::Cramped]);
        waiting.filter_map(made_at).filter(|at| batches.contains(at)).count()
    }

    /// Returns the slot of the last good old task, as long as that task must keep running. That is
    /// the case while no new task has outlasted its monitor window, and another slot can still try
    /// the new version or has failed with it. Returns `None` for parallelism 0, which replaces all
    /// tasks at once.
    pub(super) fn last_good(&self) -> Option<ReplicaKey> {
        if self.service.rollout().parallelism == 0 || self.is_version_proven() {
            return None;
        }
        let is_good = |step: &Step<'_>, old: &Task| {
            self.serves(old) || (self.is_restored(step, old) && old.status.has_had_no_fault())
        };
        let last =
            self.steps.last().filter(|step| step.old.iter().any(|old| is_good(step, old)))?;
        let is_trial = |step: &Step<'_>| match step.stage {
            Stage::Absent => self.is_lost_trial(step) || self.awaits_failover(step),
            Stage::Blocked => false,
            Stage::Done => step.new.is_some_and(is_live),
            Stage::Moving | Stage::Overlapping | Stage::Displaced | Stage::Failed => true,
            Stage::Outdated | Stage::Preparing | Stage::Prepared | Stage::Cramped => {
                step.place != last.place
            }
        };
        self.steps.iter().any(is_trial).then_some(last.place)
    }

    /// Whether a task of the new version serves, and has done so for its whole monitor window.
    fn is_version_proven(&self) -> bool {
        let mut new = self.steps.iter().filter_map(|step| step.new);
        new.any(|task| self.serves(task) && self.proofs.of(task) == Proof::Window)
    }

    /// How many slots count against the parallelism.
    ///
    /// Until the new version is known to work, this includes a slot that lost its node after the
    /// update stopped its old task. The new version may even have caused the node's failure.
    pub(super) fn in_flight(&self) -> usize {
        let lost = self.at(&[Stage::Absent]).filter(|step| self.is_lost_trial(step)).count();
        self.at(&IN_FLIGHT).count() + if lost == 0 || self.is_version_proven() { 0 } else { lost }
    }

    fn is_lost_trial(&self, step: &Step<'_>) -> bool {
        let is_trial = |task: &Task| {
            task.spec_version >= self.service.spec_version
                && task.status.state >= TaskState::Assigned
                // Also match an unproven task from before the update's start time, because resuming
                // an update resets that time.
                && (self.is_own(task) || self.is_unproven(task))
        };
        keeps_versions(self.service)
            && step.old.iter().all(|old| !holds_node(old))
            && step.tasks.all().any(is_trial)
    }

    /// Whether the task was created by an update and has not yet served for its monitor window.
    fn is_unproven(&self, task: &Task) -> bool {
        task.monitor_ns.is_some() && self.proofs.of(task) < Proof::Window
    }

    /// Whether the slot will get a task on another node once its node's timeout expires. A
    /// service's own node timeout can be long, so it counts only for a slot that an update has
    /// begun to replace.
    fn awaits_failover(&self, step: &Step<'_>) -> bool {
        let spec = &self.service.spec;
        // The task of a removed node holds no node, but blocks its slot until its fence expires.
        let is_fenced = |task: &Task| task.unexpired_fence().is_some();
        let can_move = |task: &Task| {
            let times_out = spec.down_limit_ms.is_none() || self.is_unproven(task);
            task.volumes.is_empty() && (is_fenced(task) || (holds_node(task) && times_out))
        };
        // A slot without a live task is filled once its stopped tasks are given up.
        let is_empty = step.tasks.live().next().is_none();
        let awaited = |task: &&Task| {
            if is_empty { holds_node(task) || is_fenced(task) } else { is_live(task) }
        };
        let mut tasks = step.tasks.all().filter(awaited).peekable();
        spec.mode != ServiceMode::Global && tasks.peek().is_some() && tasks.all(can_move)
    }

    /// Whether the outdated task is the replacement for a lost or moved task, and is expected to
    /// start serving.
    pub(super) fn is_restored(&self, step: &Step<'_>, old: &Task) -> bool {
        keeps_versions(self.service)
            && is_live(old)
            && !self.awaits_lost_node(old)
            && old.status.refusals.is_empty()
            && step.tasks.is_restored(old)
    }

    /// Whether the slot's new task starts before the old one stops. A job that runs to completion
    /// never takes over from a running task.
    pub(super) fn starts_first(&self, step: &Step<'_>) -> bool {
        let completed = |task: &Task| task.status.state == TaskState::Complete && self.is_own(task);
        step.tasks.starts_first(self.service) && !step.tasks.all().any(completed)
    }

    /// Whether the slot has an outdated task that runs, or can be expected to.
    fn has_old(&self, step: &Step<'_>) -> bool {
        step.old.iter().any(|old| !self.awaits_lost_node(old) && old.status.refusals.is_empty())
    }

    /// Tasks of the slot that use capacity on a reachable node.
    pub(super) fn placed(&self, step: &Step<'a>) -> impl Iterator<Item = &'a Task> {
        let placed = step.tasks.all().filter(|task| holds_node(task));
        placed.filter(|task| !self.awaits_lost_node(task) && !is_abandoned(self.state, task))
    }

    fn step(&self, place: ReplicaKey, tasks: Slot<'a>) -> Step<'a> {
        let all = || tasks.all();
        let (new, old): (Vec<_>, Vec<_>) = all()
            .filter(|task| is_wanted(task))
            .partition(|task| is_current(self.state, self.service, task));
        let failures = all().filter(|task| has_failed(task) && self.is_own(task)).collect();
        // Prefer a task that has passed its checks: it represents its slot as long as it serves,
        // even if a drain is about to replace it.
        let new = new.into_iter().max_by_key(|task| self.proofs.has_passed(task));
        let mut step = Step { place, tasks, stage: Stage::Outdated, new, old, failures };
        step.stage = self.stage(&step);
        step
    }

    fn stage(&self, step: &Step<'a>) -> Stage {
        if step.failures.len() >= ATTEMPTS_PER_SLOT {
            return Stage::Failed;
        }
        let is_occupied = self.placed(step).next().is_some();
        let Some(new) = step.new else {
            return match (step.old.is_empty(), is_occupied) {
                (false, _) if self.is_out_of_reach(step) => Stage::Absent,
                (false, _) => Stage::Outdated,
                (true, true) => Stage::Moving,
                (true, false) => Stage::Absent,
            };
        };
        if !is_live(new) {
            return if has_failed(new) { Stage::Failed } else { Stage::Done };
        }
        let is_refused = !new.status.refusals.is_empty();
        if self.awaits_lost_node(new) && !self.has_old(step) {
            return Stage::Absent;
        }
        let passed = self.proofs.has_passed(new);
        match step.old.iter().max_by_key(|old| holds_node(old) && !self.awaits_lost_node(old)) {
            Some(_) if is_refused && !self.has_old(step) => Stage::Absent,
            Some(old) if is_refused => self.stage_without_node(new, old),
            Some(_) if new.desired == TaskState::Ready => match new.status.state {
                TaskState::Ready => Stage::Prepared,
                _ => Stage::Preparing,
            },
            Some(_) if passed => Stage::Overlapping,
            None if passed => Stage::Done,
            None if is_refused && !is_occupied && self.has_stopped_old(step) => Stage::Displaced,
            None if is_refused && !is_occupied => Stage::Absent,
            Some(_) | None if self.is_written_off(new) => Stage::Failed,
            Some(_) | None => Stage::Moving,
        }
    }

    /// Whether the slot's old tasks are left alone until their nodes return.
    fn is_out_of_reach(&self, step: &Step<'_>) -> bool {
        keeps_versions(self.service)
            && step.old.iter().all(|old| holds_node(old) && self.awaits_lost_node(old))
    }

    /// Returns the stage of a slot whose successor has no node. It checks the store directly,
    /// because the scheduler's refusals can be stale and don't say which task uses the missing
    /// capacity.
    fn stage_without_node(&self, new: &Task, old: &Task) -> Stage {
        let frees_capacity = if lacks_address(new) {
            let frees = |id| old.endpoints.iter().any(|endpoint| endpoint.network_id == id);
            let networks = self.state.networks_of(new);
            networks.is_some_and(|all| all.iter().all(|network| frees(network.network_id)))
        } else if preferred_node::cramped(self.state, new).is_some() {
            true
        } else if !self.is_unplaceable(new) {
            return Stage::Preparing;
        } else {
            self.fits(new, old.node_id, Some(old))
        };
        if frees_capacity { Stage::Cramped } else { Stage::Blocked }
    }

    /// Whether the scheduler has found no node for the task, and there is still none. The task's
    /// refusals alone don't show that: they remain until the scheduler's next pass, even if a node
    /// has returned in the meantime.
    pub(super) fn is_unplaceable(&self, task: &Task) -> bool {
        !task.status.refusals.is_empty()
            && (lacks_address(task) || !self.fits(task, self.state.nodes().map(|it| it.id), None))
    }

    /// Whether one of `nodes` can take the task, now or once the task `without` has stopped.
    fn fits(
        &self,
        task: &Task,
        nodes: impl IntoIterator<Item = NodeId>,
        without: Option<&Task>,
    ) -> bool {
        let in_mesh = |id| self.state.node(id).is_some_and(|node| node.mesh.is_some());
        let tie = tie_of(self.state, task);
        nodes.into_iter().any(|id| {
            check_fit(self.state, task, id, without).is_ok()
                && (!task.needs_network() || in_mesh(id))
                && tie.as_ref().is_none_or(|tie| tie.nodes.contains(&id))
        })
    }

    /// Whether the task has exited so often that an update which tolerates failures moves on. Exits
    /// are counted, because outside a monitor window a crashing task is restarted by its node and
    /// never reported as failed.
    fn is_written_off(&self, task: &Task) -> bool {
        self.service.rollout().failure_action == FailureAction::Continue
            && task.status.exits.len() >= ATTEMPTS_PER_SLOT
    }

    fn has_stopped_old(&self, step: &Step<'_>) -> bool {
        step.tasks.tasks.iter().any(|task| {
            let node = task.node_id.and_then(|id| self.state.node(id));
            task.status.state == TaskState::Shutdown
                && task.meta.updated_at >= self.started_at
                && node.is_some_and(|node| node.takes_tasks())
        })
    }

    fn has_gained_node(&self, step: &Step<'_>) -> bool {
        step.new.is_some_and(|task| holds_node(task) && self.is_own(task))
            && step.tasks.tasks.iter().all(|task| {
                self.is_own(task) || (!holds_node(task) && task.meta.updated_at < self.started_at)
            })
    }

    /// The task was created during this update.
    fn is_own(&self, task: &Task) -> bool {
        task.spec_version >= self.service.spec_version && task.meta.created_at >= self.started_at
    }

    fn serves(&self, task: &Task) -> bool {
        is_serving(task) && !self.awaits_lost_node(task)
    }

    fn awaits_lost_node(&self, task: &Task) -> bool {
        let lost = |id| self.state.node(id).is_none_or(|node| node.is_down());
        let slot = SlotKey { service_id: task.service_id, slot: task.slot };
        let mut volumes = task.spec.named_volumes();
        match task.node_id {
            Some(id) => lost(id),
            None => volumes.any(|name| self.state.home_of(slot, name).is_some_and(lost)),
        }
    }
}

/// Whether the task has no node because one of its networks has no free address.
fn lacks_address(task: &Task) -> bool {
    task.status.refusals.iter().any(|refusal| refusal.filter == RefusalKind::Address)
}

/// A task with a published port, a route or a health check is a server, not a job, so even a clean
/// exit is a failure.
fn has_failed(task: &Task) -> bool {
    let is_server = !task.ports.is_empty() || task.routed || task.spec.has_health_check();
    ended_badly(task) || (is_server && task.status.state == TaskState::Complete)
}

/// The new task that a running update is waiting for.
pub enum Obstacle<'a> {
    /// The task has no node or keeps crashing, so waiting will not help.
    Stuck(&'a Task),
    /// The task does not serve yet.
    Starting(&'a Task),
    /// The task serves, but has not done so for long enough.
    Unproven(&'a Task),
}

/// Returns the task that the service's update is waiting for, if any.
pub fn obstacle<'a>(state: &'a State, service: &'a Service, now: Moment) -> Option<Obstacle<'a>> {
    let progress = Progress::of(state, service, now);
    let first = |stage| progress.at(&[stage]).find_map(|step| step.new);
    let moving = first(Stage::Moving).map(|task| match is_serving(task) {
        _ if task.status.exits.len() >= ATTEMPTS_PER_SLOT => Obstacle::Stuck(task),
        true => Obstacle::Unproven(task),
        false => Obstacle::Starting(task),
    });
    moving
        .or_else(|| first(Stage::Preparing).map(Obstacle::Starting))
        .or_else(|| first(Stage::Displaced).or_else(|| first(Stage::Blocked)).map(Obstacle::Stuck))
}
