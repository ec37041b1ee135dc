//! Plans one slot: which of its tasks stop, which start, and whether it needs a new task.
//!
//! Every replacement takes the same steps, whatever its [`Reason`]. First a successor is prepared
//! beside the old task. When it is the slot's turn, one of two things happens. With start-first,
//! the successor starts, and the old task stops once the successor has passed its checks. With
//! stop-first, the old task stops, and the successor starts once the old task has ended or is given
//! up. [`turns`](super::turns) and the [`updater`](super::updater) only choose which slots go next.

use super::budget;
use super::desired::{start, stop};
use super::inputs::{Inputs, NodePresence, is_serving};
use super::new_task::TaskFactory;
use super::reason::{Reason, may_finish, presence};
use super::restart::{self, RestartDecision};
use super::slot::{Slot, Vacancy, standing};
use super::version::{is_updating, keeps_versions};
use crate::Pass;
use crate::task::proof::{RETURN_REPORTED_WITHIN, is_watched};
use crate::task::{is_behind_broken_path, is_lost, orphan};
use shoal_model::spec::OnPartition;
use shoal_model::task::proof::Proof;
use shoal_model::{Availability, NodeState, Task, TaskState, Timestamp};
use shoal_store::{check_fit, holds_node};
use std::time::Duration;

/// How long an evicted task keeps running after the scheduler found no node for its replacement.
/// That result may be out of date, or due to a node that is about to reconnect.
const REFUSAL_GRACE: Duration = Duration::from_secs(5);

/// The state of a slot after its tasks were examined.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Occupancy<'a> {
    /// A task should run here, or has ended and must not be restarted.
    Taken,
    /// The slot had a task, and needs a new one.
    Vacant(Vacancy<'a>),
    /// The slot's last task is still stopping, and a new one must wait until it has ended.
    Leaving,
    /// The slot was scaled away, and its last task is still stopping.
    Closing,
    /// The slot was scaled away.
    Gone,
}

/// A live task, and why it must be replaced.
#[derive(Debug, Clone, Copy)]
struct Live<'a> {
    task: &'a Task,
    reason: Option<Reason>,
    generation: u64,
}

struct Planner<'a, 'p> {
    inputs: &'p Inputs<'a>,
    slot: &'p Slot<'a>,
    pass: &'p mut Pass,
    /// The live tasks that this decision has not stopped, oldest first.
    live: Vec<Live<'a>>,
    /// When the restart policy allows the next task.
    not_before: Option<Timestamp>,
    /// A task has ended but still occupies the slot.
    is_finished: bool,
    /// A successor has ended, and its restart policy allows no other.
    is_out_of_attempts: bool,
    /// The slot has lost a task, and the update's version is not the cause.
    has_lost_task: bool,
    /// This pass has stopped a task that may be running. The slot's stored tasks don't show that
    /// yet.
    has_stopped: bool,
}

/// Decides about the tasks of a slot, and returns the resulting state of the slot.
pub(super) fn settle<'a>(inputs: &Inputs<'a>, slot: &Slot<'a>, pass: &mut Pass) -> Occupancy<'a> {
    let live = slot.live().map(|task| Live {
        task,
        reason: Reason::of(inputs, task),
        generation: inputs.generation(task),
    });
    let mut planner = Planner {
        inputs,
        slot,
        pass,
        live: live.collect(),
        not_before: None,
        is_finished: false,
        is_out_of_attempts: false,
        has_lost_task: false,
        has_stopped: false,
    };
    planner.apply_restart_policy();
    planner.stop_useless();
    planner.stop_other_versions();
    planner.stop_doubles();
    planner.replace();
    planner.restore_version();
    planner.start_prepared();
    planner.occupancy()
}

impl<'a> Planner<'a, '_> {
    fn stop(&mut self, task: &'a Task) {
        self.has_stopped |= holds_node(task);
        self.live.retain(|live| live.task.id != task.id);
        self.pass.actions.push(stop(self.inputs, task));
    }

    /// Applies the restart policy to the tasks that ended without being told to stop.
    fn apply_restart_policy(&mut self) {
        let inputs = self.inputs;
        for task in self.slot.wanted().filter(|task| task.status.state.is_terminal()) {
            // If the task has finished while its node was down, stop its standby too, so that the
            // same work is not done twice.
            let is_standby = |other: &Live<'_>| {
                other.task.desired == TaskState::Ready && inputs.generation(task) == u64::MAX
            };
            match restart::evaluate(inputs, &self.slot.tasks, task) {
                RestartDecision::Stay if self.live.iter().all(is_standby) => {
                    self.live.clone().into_iter().for_each(|standby| self.stop(standby.task));
                    self.is_finished = true;
                    continue;
                }
                RestartDecision::Stay => {
                    self.is_out_of_attempts = task.node_id.is_some();
                    self.not_before = restart::retry_at(inputs, &self.slot.tasks, task);
                }
                RestartDecision::Replace(at) => {
                    self.not_before = self.not_before.max(at);
                    // Count a failed task of an older version as lost, so that the slot's earlier
                    // version, which may work, is restored.
                    self.has_lost_task |= inputs.generation(task) != u64::MAX
                        && self.slot.starts_first(inputs.service);
                }
            }
            self.has_lost_task |=
                matches!(task.status.state, TaskState::Orphaned | TaskState::Shutdown);
            self.stop(task);
        }
        let run = inputs.service.spec_version;
        self.is_finished |= self.slot.all().any(|task| task.is_spent(run));
    }

    /// Stops the tasks that are not worth keeping until a replacement is ready.
    fn stop_useless(&mut self) {
        for Live { task, reason, .. } in self.live.clone() {
            if let NodePresence::Awaited(wait) = presence(self.inputs, task) {
                self.pass.wake_after(wait);
            }
            if let Some(Reason::Evicted(left)) = reason {
                self.pass.wake_after(left);
            }
            if let Some(left) =
                restart::rescheduled_after(self.inputs, task).filter(|_| reason.is_none())
            {
                self.pass.wake_after(left);
            }
            let is_useless = match reason {
                Some(Reason::NodeLost) if task.runs_at_most_once() => {
                    let why = "its node was unreachable for 10 minutes";
                    self.pass.actions.push(orphan(task, self.inputs.now.wall, why));
                    false
                }
                Some(Reason::NodeLost) => !self.is_stranded(task),
                Some(Reason::Faulty) => true,
                Some(Reason::Forced) => !budget::holds(self.inputs, task, self.pass),
                Some(_) if task.of_job && task.desired == TaskState::Running => !may_finish(task),
                Some(_) => task.status.state < TaskState::Running,
                None => false,
            };
            let is_in_trouble = reason.is_some() || self.inputs.is_on_down_node(task);
            if is_useless || (is_in_trouble && self.is_needless_trial(task)) {
                self.has_lost_task = true;
                self.stop(task);
            }
        }
    }

    /// Whether a task on a lost node may well be running, and so stays wanted for now. If its node
    /// returns before a replacement is serving, the task continues without interruption.
    fn is_stranded(&self, task: &Task) -> bool {
        task.desired == TaskState::Running
            && task.on_partition == OnPartition::Keep
            && task.node_id.is_some_and(|id| self.inputs.state.node(id).is_some())
    }

    /// Whether the task is trying a new version beside an older task that serves at least as well.
    /// Such a task needs no replacement, because the update creates another one.
    fn is_needless_trial(&self, task: &Task) -> bool {
        let is_down = |task| self.inputs.is_on_down_node(task);
        let serves = is_serving(task) && !is_down(task);
        self.live.iter().any(|&Live { task: old, generation, .. }| {
            old.spec_version < task.spec_version
                && generation != self.inputs.generation(task)
                && is_serving(old)
                && !(serves && is_down(old))
        })
    }

    /// Keeps the current version, and one older one until the update has replaced it.
    fn stop_other_versions(&mut self) {
        let inputs = self.inputs;
        let outdated =
            Vec::from_iter(self.live.iter().copied().filter(|it| it.generation != u64::MAX));
        // Keep the oldest task. A later one comes from an interrupted update, and is not known to
        // work either. A task that replaces a lost one counts with the age of its version.
        let has_run = |it: &&Live<'_>| is_serving(it.task) || self.slot.is_restored(it.task);
        let oldest = outdated.iter().filter(has_run).min_by_key(|it| it.generation);
        let Some(kept) = oldest.or(outdated.first()) else { return };
        let serves = |task: &Task| {
            is_serving(task)
                && !inputs.is_on_down_node(task)
                && !is_behind_broken_path(inputs.state, task)
        };
        for old in &outdated {
            let others = || self.live.iter().filter(|it| it.task.id != old.task.id);
            let is_only_server = serves(old.task) && !others().any(|it| serves(it.task));
            let is_overtaken = !keeps_versions(inputs.service)
                && !is_serving(old.task)
                && others().any(|other| {
                    old.task.desired == TaskState::Ready
                        || (other.generation == u64::MAX
                            && other.task.desired == TaskState::Running)
                });
            if is_overtaken || (old.generation != kept.generation && !is_only_server) {
                self.stop(old.task);
            } else if let Some(trial) = self.trial_in_the_way(old.task) {
                self.stop(trial);
            }
        }
    }

    /// Returns the new-version successor, if it occupies the only capacity in which the slot's own
    /// version could run.
    fn trial_in_the_way(&self, old: &Task) -> Option<&'a Task> {
        let state = self.inputs.state;
        let is_refused = !old.status.refusals.is_empty() && self.slot.is_restored(old);
        let trial = self.live.iter().find(|it| it.generation == u64::MAX && is_refused)?.task;
        let node_id = trial.node_id.filter(|_| holds_node(trial))?;
        let is_in_the_way = keeps_versions(self.inputs.service)
            && !is_serving(trial)
            && check_fit(state, old, node_id, None).is_err()
            && check_fit(state, old, node_id, Some(trial)).is_ok();
        is_in_the_way.then_some(trial)
    }

    /// Keeps one task of each version, apart from those that are being replaced.
    fn stop_doubles(&mut self) {
        if self.live.len() < 2 {
            return;
        }
        let staying = Vec::from_iter(self.live.iter().copied().filter(|it| it.reason.is_none()));
        for double in &staying {
            let same = staying.iter().filter(|it| it.generation == double.generation);
            let best = same.map(|it| it.task).max_by_key(|task| self.rank(task));
            let Some(best) = best.filter(|best| best.id != double.task.id) else { continue };
            match still_needed_for(self.inputs, double.task, best) {
                Some(left) => self.pass.wake_after(left),
                None => self.stop(double.task),
            }
        }
    }

    /// Ranks duplicate tasks. A successor that is no longer needed ranks below the old task, unless
    /// it has already proved healthy.
    fn rank(&self, task: &Task) -> impl Ord + use<> {
        let is_trusted = !is_watched(task) || self.inputs.proofs().of(task) > Proof::None;
        let may_run = task.desired == TaskState::Running && holds_node(task);
        let is_reached = !is_behind_broken_path(self.inputs.state, task);
        (is_serving(task) && is_trusted && is_reached, may_run, standing(task))
    }

    /// Takes the next step of each replacement.
    fn replace(&mut self) {
        let inputs = self.inputs;
        let mut has_prepared = false;
        let oldest = self.live.iter().map(|it| it.generation).min().unwrap_or(u64::MAX);
        for old in self.live.clone() {
            let Some(reason) = old.reason else { continue };
            if old.task.runs_at_most_once() || (old.task.of_job && reason.is_planned()) {
                continue;
            }
            let factory = TaskFactory::to_replace(inputs, old.task, reason);
            let staying = |generation| {
                self.live.iter().find(|it| it.reason.is_none() && it.generation == generation)
            };
            // An existing successor with the slot's version counts, even if tasks of that version
            // can no longer be created.
            let is_kept = !factory.is_current()
                || (keeps_versions(inputs.service) && staying(old.generation).is_some());
            // The slot keeps only its oldest version. A later outdated task is only serving until a
            // task of that version does, and a successor of its own version would be stopped.
            let generation = if is_kept && old.generation != u64::MAX { oldest } else { u64::MAX };
            let new = staying(generation).map(|it| it.task);
            let is_over = match reason {
                Reason::NodeLost => self.fail_over(old.task, new, generation),
                _ => {
                    new.is_some_and(|new| self.is_moved(new, reason))
                        && !budget::holds(inputs, old.task, self.pass)
                }
            };
            if is_over {
                self.has_lost_task |= new.is_none();
                self.stop(old.task);
            } else if new.is_none()
                && generation >= old.generation
                && !std::mem::replace(&mut has_prepared, true)
            {
                self.pass.actions.extend(factory.prepare(self.slot.key, self.not_before));
            }
        }
    }

    /// Starts the standby of a stranded task once it has a node. Returns whether the stranded task
    /// is to stop: its standby serves, or can't run beside it.
    fn fail_over(&mut self, old: &Task, standby: Option<&Task>, generation: u64) -> bool {
        let inputs = self.inputs;
        let is_placed = |task: &Task| {
            task.status.state >= TaskState::Assigned
                && inputs.down_nodes.of(task) == NodePresence::Present
        };
        // A standby counts as placed even if its node has already rejected it.
        let has_placed =
            self.slot.wanted().any(|it| is_placed(it) && inputs.generation(it) == generation);
        let may_serve_on = is_serving(old)
            && !old.of_job
            && old.volumes.is_empty()
            && old.node_id.is_some_and(|id| is_lost(inputs.state, id))
            && (inputs.generation(old) == generation || self.slot.starts_first(inputs.service));
        let standby = standby.filter(|standby| is_placed(standby));
        if standby.is_some_and(is_serving)
            || (has_placed && (!may_serve_on || self.is_out_of_attempts))
        {
            return true;
        }
        standby.into_iter().for_each(|standby| self.start(standby));
        false
    }

    /// Whether the old task of a planned replacement should stop without waiting for another turn:
    /// its successor has passed its checks, or no node can run the successor.
    fn is_moved(&mut self, new: &Task, reason: Reason) -> bool {
        let Inputs { state, now, .. } = *self.inputs;
        let proofs = self.inputs.proofs();
        proofs.watch(new, self.pass);
        if reason == Reason::Rebalance {
            // In a rebalance the old task is healthy, so keep it until the successor has served for
            // its whole monitor window.
            return proofs.has_passed(new) && proofs.of(new) == Proof::Window;
        }
        if new.status.refusals.is_empty() {
            return proofs.has_passed(new);
        }
        // Keep the old task while an update is still trying its new version in this slot: that
        // version may fit on a node where the slot's own version does not.
        let is_tried = |it: &Live<'_>| {
            it.generation == u64::MAX && it.reason.is_none() && it.task.status.refusals.is_empty()
        };
        if is_updating(self.inputs.service) && self.live.iter().any(is_tried) {
            return false;
        }
        let mut active = state.nodes().filter(|it| it.spec.availability == Availability::Active);
        let is_final = active.all(|node| {
            node.status.state == NodeState::Ready && check_fit(state, new, node.id, None).is_err()
        });
        let left = REFUSAL_GRACE.saturating_sub(now.in_this_term().age(new.meta.updated_at));
        if !is_final && !left.is_zero() {
            self.pass.wake_after(left);
        }
        is_final || left.is_zero()
    }

    /// Replaces a lost task if the slot's only remaining task is an unproven successor with a new
    /// version. That successor must not take over the slot.
    fn restore_version(&mut self) {
        if self.has_lost_task
            && !self.live.is_empty()
            && let Some(old) = self.slot.kept_version(self.inputs)
            && self.live.iter().all(|it| it.generation > self.inputs.generation(old))
            && let Some(factory) = TaskFactory::of_version(self.inputs, old)
        {
            self.pass.actions.extend(factory.prepare(self.slot.key, self.not_before));
            self.has_stopped = true;
        }
    }

    /// Starts a prepared task once nothing runs in the slot that it has to wait for.
    fn start_prepared(&mut self) {
        let service = self.inputs.service;
        let prepared = self.live.iter().filter(|it| it.task.desired == TaskState::Ready);
        // A task with the slot's own version starts before a new-version successor whose turn has
        // not come.
        let Some(&first) = prepared.min_by_key(|it| it.generation) else { return };
        let may_overlap = keeps_versions(service) && self.slot.starts_first(service);
        let mut running = self.live.iter().filter(|it| it.task.desired == TaskState::Running);
        if running.all(|other| may_overlap && other.generation > first.generation) {
            self.start(first.task);
        }
    }

    fn start(&mut self, task: &Task) {
        let is_due = task.desired == TaskState::Ready
            && !self.has_stopped
            && !self.slot.is_blocked(self.inputs, self.pass);
        self.pass.actions.extend(is_due.then(|| start(task)));
    }

    fn occupancy(self) -> Occupancy<'a> {
        if self.is_finished || !self.live.is_empty() {
            return Occupancy::Taken;
        }
        let is_removed = self.slot.all().all(|task| task.desired == TaskState::Remove);
        // The next task is made only once the store shows the last one as stopped or given up.
        match (is_removed, self.has_stopped || self.slot.is_blocked(self.inputs, self.pass)) {
            (true, true) => Occupancy::Closing,
            (true, false) => Occupancy::Gone,
            (false, true) => Occupancy::Leaving,
            (false, false) => Occupancy::Vacant(Vacancy {
                not_before: self.not_before,
                version_of: self.slot.kept_version(self.inputs),
            }),
        }
    }
}

/// Returns how much longer `task` may continue to start as the replacement for `old`, whose node
/// has just returned. `None` if `task` is no such replacement, or if `old` is known to have
/// survived.
fn still_needed_for(inputs: &Inputs<'_>, task: &Task, old: &Task) -> Option<Duration> {
    // When a drain has ended, a successor created for it is dropped immediately, unless it is
    // already serving.
    let is_planned = task.proof_times.is_some() && inputs.service.unfinished_update().is_none();
    let replaces = task.desired == TaskState::Running
        && (!is_planned || is_serving(task))
        && task.on_partition == OnPartition::Keep
        && task.node_id.is_some_and(|id| Some(id) != old.node_id)
        && task.meta.created_at > old.meta.created_at;
    let back_for = inputs.now.age(inputs.state.node(old.node_id?)?.meta.updated_at);
    RETURN_REPORTED_WITHIN.checked_sub(back_for).filter(|left| replaces && !left.is_zero())
}
