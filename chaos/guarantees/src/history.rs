//! What the invariants need to know about earlier observations.
//!
//! A stop takes effect some time after the managers have decided on it, and can't be cancelled. So
//! a fact that justifies a stop is remembered, even if it no longer holds when the signal arrives.

use crate::observation::{
    Behavior, Contact, Mode, Observation, Phase, Process, Rollout, Service, StopCause,
};
use std::collections::BTreeSet;
use std::time::Duration;

/// What is remembered about one process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct ProcessHistory {
    pub(crate) phase: Phase,
    pub(crate) rotation: Rotation,
    /// Whether there has been a reason to stop the process: its version was not the desired one,
    /// its node was not eligible, another task served in its slot, or the service was scaled down.
    pub(crate) was_unwanted: bool,
    /// Whether the process may be stopped without a serving replacement. This is the case if the
    /// replacement served and was then lost, if the task had to leave its node when no other node
    /// could run it, or if the node's drain timeout has passed.
    pub(crate) lacks_replacement: bool,
    /// Whether the process's node has had a fault since the process was last seen in rotation on a
    /// healthy node.
    pub(crate) was_out_of_contact: bool,
    /// Its node was declared down since the process was last in rotation.
    pub(crate) was_declared_down: bool,
    /// Whether, when this process left rotation, more members of its replica group were out of
    /// rotation than the budget allows.
    pub(crate) exceeds_budget: bool,
    /// The behavior of the version that was desired when the managers took the process out of
    /// rotation.
    pub(crate) left_for: Option<Behavior>,
    /// Whether, when the process left rotation, an update could have tried its version and still
    /// kept a good task.
    pub(crate) could_be_spared: bool,
    /// The update has been paused since the process left rotation.
    pub(crate) was_paused: bool,
    /// Whether the process left rotation while the update was paused, and therefore not because of
    /// the update.
    pub(crate) left_paused: bool,
    /// Its node has been drained or removed since the process was last in rotation.
    pub(crate) was_evicted: bool,
    /// Whether the process has stopped serving while the managers still have it in rotation.
    pub(crate) is_failure_unseen: bool,
    /// Whether the process has served while its node was not marked unreachable.
    pub(crate) was_reachable: bool,
    /// Whether the process left rotation on a reachable node, leaving its slot only with tasks that
    /// were never reachable.
    pub(crate) left_for_unreachable: bool,
}

/// Whether a process gets new connections, or why it no longer does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Rotation {
    /// It has not been in rotation since its program last began to start.
    Never,
    In,
    /// It left rotation while its node was up.
    Left,
    /// It left rotation while its node was declared down.
    GivenUp,
}

/// A newly observed stop signal that the managers requested.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stop<'a> {
    pub(crate) process: &'a Process,
    pub(crate) history: ProcessHistory,
    /// The service was scaled down, and this stop accounts for one of the replicas that it lost.
    pub(crate) is_surplus: bool,
    /// Whether the stop leaves its slot without a serving task, for a reason other than scaling or
    /// a fault.
    pub(crate) empties_slot: bool,
    /// How many other slots have been emptied by a stop, and have not served since.
    pub(crate) other_emptied_slots: u64,
    /// Whether an update decided on this stop and was then paused, and a node drain has emptied
    /// another slot in the meantime.
    pub(crate) is_overtaken_by_drain: bool,
}

/// What is remembered about the service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct ServiceHistory {
    /// The slots whose serving task was stopped, and that have not served since. Sorted.
    emptied_slots: Vec<u64>,
    /// The emptied slots that an update is responsible for, each with whether the update has paused
    /// since.
    emptied_by_update: Vec<(u64, bool)>,
    /// The replicas that were scaled away, and whose tasks have not been stopped yet.
    pub(crate) surplus: u64,
    /// A fault has ended a serving task of a good version, and the service has not recovered yet.
    pub(crate) has_lost_good_task: bool,
    /// The highest number of slots that have served a good version in rotation at the same time,
    /// capped at the desired number.
    pub(crate) peak_capacity: u64,
    /// How many of the slots in `peak_capacity` were stopped to try a crashing version, or an
    /// earlier bad version on a node that then failed, and have not recovered.
    pub(crate) tried_slots: u64,
    /// The slots of a replica group that were in rotation when the wanted version was requested.
    /// An update may replace all other members at once. `None` if the service is not a group.
    pub(crate) ready_members: Option<BTreeSet<u64>>,
    /// Whether the desired version has served since it became the desired one.
    pub(crate) has_version_served: bool,
    /// The wanted version could not be tried, because there was nowhere to run it.
    pub(crate) is_version_untried: bool,
    /// The number of the last version whose update completed untried. A rollback returns to it.
    untried_fallback: Option<u64>,
    /// A bad version has run since an update was last complete. A pause leaves its tasks in place.
    pub(crate) has_run_bad_version: bool,
    /// The slot and node of each replica group member that died with its node, while the managers
    /// can't have noticed yet.
    unnoticed_members: Vec<(u64, u64)>,
    /// How often the program of a job has started, up to two.
    pub(crate) job_runs: u64,
}

/// Measures for how long a condition has held without a break.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Stopwatch(Option<Duration>);

impl Stopwatch {
    /// Whether the condition has held for longer than `limit` at `now`.
    pub(crate) fn exceeds(&mut self, limit: Duration, holds: bool, now: Duration) -> bool {
        self.run(holds, now) > Some(limit)
    }

    /// For how long the condition has held at `now`, if it holds.
    pub(crate) fn run(&mut self, holds: bool, now: Duration) -> Option<Duration> {
        self.0 = holds.then(|| self.0.unwrap_or(now));
        self.elapsed(now)
    }

    pub(crate) fn elapsed(self, now: Duration) -> Option<Duration> {
        self.0.map(|since| now.saturating_sub(since))
    }
}

/// The recorded history of one service and its processes.
#[derive(Debug, Clone, Default)]
pub(crate) struct History {
    /// The service at the previous observation.
    pub(crate) previous: Option<Service>,
    pub(crate) service: ServiceHistory,
    /// The processes of the previous observation, in its order.
    pub(crate) processes: Vec<(Process, ProcessHistory)>,
}

impl History {
    pub(crate) fn of(&self, process: &Process) -> Option<ProcessHistory> {
        let found = self.processes.iter().find(|(known, _)| known.task == process.task);
        found.map(|(_, history)| *history)
    }

    /// Records an observation, and returns the requested stops that are new in it.
    pub(crate) fn record<'a>(&mut self, seen: &'a Observation) -> Vec<Stop<'a>> {
        self.note_spec(seen);
        self.note_losses(seen);
        self.note_unnoticed_members(seen);
        let mut stops = Vec::new();
        let mut processes = Vec::with_capacity(seen.processes.len());
        for process in &seen.processes {
            let known = self.of(process);
            if known.is_none() && seen.service.mode == Mode::Job {
                self.service.job_runs = (self.service.job_runs + 1).min(2);
            }
            let mut history = updated(known, process, seen, &self.service);
            if process.is_in_rotation {
                history.left_for_unreachable = false;
            } else if known.is_some_and(|it| it.rotation == Rotation::In) {
                history.left_for_unreachable = self.has_only_unreachable_peers(seen, process);
                // The managers count on another task of the slot until they learn of its exit.
                history.lacks_replacement |= seen.unreported_exits.contains(&process.slot);
            }
            // The managers count on a task until its failure is reported, so an unreported failure
            // in the same slot excuses a missing replacement.
            for (other, _) in self.processes.iter().filter(|(_, its)| its.is_failure_unseen) {
                if other.slot == process.slot && other.task != process.task {
                    history.lacks_replacement = true;
                    history.could_be_spared &= !other.version.is_good();
                }
            }
            // A stop that was decided can't be cancelled when a drain then takes the spared task.
            if known.is_some_and(|it| it.rotation == Rotation::Left) {
                history.could_be_spared &= !self.loses_good_task_to_drain(seen);
            }
            let was_running = known.filter(|known| !matches!(known.phase, Phase::Stopping(_)));
            if let Some(known) = was_running
                && process.phase == Phase::Stopping(StopCause::Requested)
            {
                stops.push(self.stop(
                    seen,
                    process,
                    ProcessHistory { phase: known.phase, ..history },
                ));
            }
            processes.push((*process, history));
        }
        self.processes = processes;
        self.note_capacity(seen);
        self.previous = Some(seen.service);
        stops
    }

    /// Whether a good task leaves rotation in this observation because it must leave its node, and
    /// may be stopped without a replacement.
    fn loses_good_task_to_drain(&self, seen: &Observation) -> bool {
        let left = seen.processes.iter().filter(|it| it.version.is_good() && !it.is_in_rotation);
        left.filter_map(|it| self.of(it))
            .any(|was| was.rotation == Rotation::In && was.was_evicted && was.lacks_replacement)
    }

    fn note_unnoticed_members(&mut self, seen: &Observation) {
        let members = self.processes.iter().map(|(process, _)| process);
        // A service that is no group yet may be scaled up before the node timeout.
        let cut_off = members
            .filter(|it| seen.service.has_volume && it.is_in_rotation && !seen.is_connected(it));
        let unnoticed = &mut self.service.unnoticed_members;
        unnoticed.extend(cut_off.map(|it| (it.slot, it.node)));
        unnoticed.retain(|(slot, node)| {
            seen.processes.iter().all(|it| it.slot != *slot)
                && seen.nodes.iter().any(|it| it.number == *node && !it.is_declared_down)
        });
        unnoticed.sort_unstable();
        unnoticed.dedup();
    }

    fn has_only_unreachable_peers(&self, seen: &Observation, process: &Process) -> bool {
        let is_unreachable =
            |it: &Process| seen.node_of(it).is_some_and(|node| node.is_unreachable);
        let peers = seen.processes.iter().filter(|it| it.slot == process.slot && it.is_in_rotation);
        let mut peers = peers.peekable();
        process.serves()
            && !is_unreachable(process)
            && !seen.is_declared_down(process)
            && peers.peek().is_some()
            && peers
                .all(|it| is_unreachable(it) && self.of(it).is_none_or(|its| !its.was_reachable))
    }

    fn note_spec(&mut self, seen: &Observation) {
        let Some(previous) = self.previous else { return };
        let service = &mut self.service;
        if let (Mode::Replicated(before), Mode::Replicated(after)) =
            (previous.mode, seen.service.mode)
            && after < before
        {
            service.surplus += before - after;
            service.emptied_slots.clear();
            self.processes.iter_mut().for_each(|(_, history)| history.was_unwanted = true);
        }
        if previous.version != seen.service.version {
            if matches!(previous.rollout, Rollout::None | Rollout::Completed) {
                let number = previous.version.number;
                service.untried_fallback = service.is_version_untried.then_some(number);
            }
            service.ready_members = seen.service.is_group().then(|| {
                let ready = seen.processes.iter().filter(|it| it.is_in_rotation);
                ready.map(|it| it.slot).collect()
            });
            // An update does not wait for a slot whose node is down. If an earlier bad version has
            // taken that slot, it had no good task before the node failed.
            let is_pinned = previous.has_volume || previous.mode == Mode::Global;
            if is_pinned
                && service.has_run_bad_version
                && !previous.starts_first()
                && !seen.service.version.is_good()
                && seen.nodes.iter().any(|it| it.is_declared_down)
            {
                service.tried_slots = service.tried_slots.max(previous.parallelism);
            }
            service.has_version_served = false;
            service.is_version_untried =
                service.untried_fallback == Some(seen.service.version.number);
        }
        // An update of a service without replicas completes immediately, so its version counts as
        // untried.
        let was_due = previous.version != seen.service.version
            || !matches!(previous.rollout, Rollout::None | Rollout::Completed);
        service.is_version_untried |= was_due && seen.wanted() == 0;
    }

    /// Notes the processes that have stopped serving although the managers have not asked for it.
    fn note_losses(&mut self, seen: &Observation) {
        for index in 0..self.processes.len() {
            let (before, _) = self.processes[index];
            let phase = seen.processes.iter().find(|it| it.task == before.task).map(|it| it.phase);
            let is_kept =
                matches!(phase, Some(Phase::Serving | Phase::Stopping(StopCause::Requested)));
            if before.serves() && !is_kept {
                self.service.has_lost_good_task |= before.version.is_good();
                self.processes[index].1.is_failure_unseen = true;
                let same_slot = self
                    .processes
                    .iter_mut()
                    .filter(|(other, _)| other.slot == before.slot && other.task != before.task);
                same_slot.for_each(|(_, history)| history.lacks_replacement = true);
            }
        }
    }

    fn stop<'a>(
        &mut self,
        seen: &Observation,
        process: &'a Process,
        history: ProcessHistory,
    ) -> Stop<'a> {
        let service = &mut self.service;
        // Of several stops in one slot at one instant, only the last one empties it.
        let later = seen.processes.iter().skip_while(|it| it.task != process.task).skip(1);
        let served = |it: &Process| {
            self.processes.iter().any(|(was, _)| was.task == it.task && was.serves())
        };
        let mut peers =
            seen.processes.iter().filter(|it| it.serves()).chain(later.filter(|it| served(it)));
        let is_replaced = peers.any(|it| it.slot == process.slot);
        let is_loss = history.phase == Phase::Serving
            && history.rotation != Rotation::Never
            && !history.was_out_of_contact
            && !is_replaced;
        // A version that crashes can pass its readiness probe, and so take more slots than one.
        let wanted = [history.left_for, Some(seen.service.version.behavior)];
        if wanted.contains(&Some(Behavior::Crashes)) && process.version.is_good() {
            service.tried_slots += 1;
        }
        let is_surplus = is_loss && !history.lacks_replacement && service.surplus > 0;
        service.surplus -= u64::from(is_surplus);
        let empties_slot = is_loss && !is_surplus;
        service.emptied_slots.retain(|slot| *slot != process.slot);
        service.emptied_by_update.retain(|(slot, _)| service.emptied_slots.contains(slot));
        // A paused update does not block a node drain, so the slots that it emptied don't count
        // against the drain.
        let is_drained = history.was_evicted;
        let paused = service.emptied_by_update.iter().filter(|(_, paused)| is_drained && *paused);
        // The stop signals of the update and of the drain can arrive in either order, so handle the
        // reverse case too.
        let by_drain = service.emptied_slots.len() - service.emptied_by_update.len();
        let is_overtaken_by_drain = history.was_paused && !is_drained && by_drain > 0;
        let excused = if is_overtaken_by_drain { by_drain } else { paused.count() };
        let other_emptied_slots = (service.emptied_slots.len() - excused) as u64;
        if empties_slot && !history.lacks_replacement {
            service.emptied_slots.push(process.slot);
            service.emptied_slots.sort_unstable();
            let is_by_update =
                !is_drained || (process.version != seen.service.version && !history.left_paused);
            let slot = (process.slot, history.was_paused);
            service.emptied_by_update.extend(is_by_update.then_some(slot));
            service.emptied_by_update.sort_unstable();
        }
        Stop {
            process,
            history,
            is_surplus,
            empties_slot,
            other_emptied_slots,
            is_overtaken_by_drain,
        }
    }

    fn note_capacity(&mut self, seen: &Observation) {
        let service = &mut self.service;
        let serves = |slot: &u64| seen.processes.iter().any(|it| it.slot == *slot && it.serves());
        let (capacity, wanted) = (seen.slots_with(Process::serves_good_version), seen.wanted());
        // An update does not wait for a slot whose node is away, or that can't have a task.
        let is_awaited = seen.nodes.iter().all(|node| node.contact != Contact::Lost)
            && capacity < seen.attainable();
        let exists = |slot: &u64| {
            seen.service.mode != Mode::Global
                || seen.nodes.iter().any(|node| node.number == *slot && node.is_eligible)
        };
        service.emptied_slots.retain(|slot| is_awaited && exists(slot) && !serves(slot));
        // An update can take over a slot that a drain has emptied, and then pause because of it.
        let is_paused = seen.service.rollout.is_paused();
        let is_tried = |it: &&Process| it.version == seen.service.version && !it.version.is_good();
        for process in seen.processes.iter().filter(|it| is_paused && is_tried(it)) {
            let by_update = &mut service.emptied_by_update;
            if let Err(place) = by_update.binary_search_by_key(&process.slot, |(slot, _)| *slot) {
                by_update.insert(place, (process.slot, true));
            }
        }
        service.emptied_by_update.retain_mut(|(slot, was_paused)| {
            *was_paused |= is_paused;
            service.emptied_slots.contains(slot)
        });
        // Count only programs in rotation: one that gets no connections is not capacity that could
        // be lost or restored.
        let in_rotation = seen.slots_with(|it| it.serves_good_version() && it.is_in_rotation);
        service.peak_capacity = service.peak_capacity.max(in_rotation).min(wanted);
        service.tried_slots =
            service.tried_slots.min(service.peak_capacity.saturating_sub(capacity));
        service.has_lost_good_task &= in_rotation < wanted;
        service.has_version_served |= seen.processes.iter().any(|process| {
            process.serves()
                && process.version == seen.service.version
                && !seen.is_declared_down(process)
        });
        service.has_run_bad_version &= seen.service.rollout != Rollout::Completed;
        service.has_run_bad_version |= seen.processes.iter().any(|it| !it.version.is_good());
        let eligible = seen.nodes.iter().filter(|node| node.is_eligible).count();
        let is_pinned = seen.service.has_volume && seen.service.mode != Mode::Global;
        let has_no_node = eligible == 0 || (is_pinned && eligible < seen.nodes.len());
        service.is_version_untried |= (wanted == 0 || has_no_node)
            && !matches!(seen.service.rollout, Rollout::None | Rollout::Completed);
    }
}

fn updated(
    known: Option<ProcessHistory>,
    process: &Process,
    seen: &Observation,
    service: &ServiceHistory,
) -> ProcessHistory {
    let mut history = known.unwrap_or(ProcessHistory {
        phase: process.phase,
        rotation: Rotation::Never,
        was_unwanted: false,
        lacks_replacement: false,
        was_out_of_contact: false,
        was_declared_down: false,
        exceeds_budget: false,
        left_for: None,
        could_be_spared: false,
        was_paused: false,
        left_paused: false,
        was_evicted: false,
        is_failure_unseen: false,
        was_reachable: false,
        left_for_unreachable: false,
    });
    let is_down = seen.is_declared_down(process);
    history.phase = process.phase;
    history.was_reachable |=
        process.serves() && seen.node_of(process).is_some_and(|node| !node.is_unreachable);
    history.is_failure_unseen &= process.is_in_rotation && !process.serves();
    if process.is_in_rotation {
        history.rotation = Rotation::In;
        history.was_out_of_contact = false;
        (history.was_declared_down, history.exceeds_budget) = (false, false);
        (history.left_for, history.could_be_spared, history.left_paused) = (None, false, false);
    } else if history.rotation == Rotation::In {
        history.left_for = (!is_down).then_some(seen.service.version.behavior);
        history.left_paused = seen.service.rollout.is_paused();
        // Scaling to zero stops every task, even if the service is scaled up before they exit.
        history.could_be_spared = seen.wanted() > 0 && seen.can_spare_a_task(service.peak_capacity);
        history.rotation = if is_down { Rotation::GivenUp } else { Rotation::Left };
        let budget = seen.service.parallelism;
        let in_rotation = seen.processes.iter().filter(|it| it.is_in_rotation).map(|it| it.slot);
        let unnoticed = service.unnoticed_members.iter().map(|(slot, _)| *slot);
        let unreported = seen.unreported_exits.iter().copied();
        let available =
            BTreeSet::from_iter(in_rotation.chain(unnoticed).chain(unreported)).len() as u64;
        history.exceeds_budget =
            seen.service.is_group() && !is_down && budget > 0 && available + budget < seen.wanted();
    }
    if history.rotation == Rotation::Left && process.phase == Phase::Starting {
        history.rotation = Rotation::Never;
    }
    history.was_paused = history.rotation == Rotation::Left
        && (history.was_paused || seen.service.rollout.is_paused());
    history.was_out_of_contact |= is_down || !seen.is_connected(process);
    history.was_declared_down |= is_down;
    let must_leave = seen.node_of(process).is_none_or(|node| !node.is_eligible);
    history.was_evicted = must_leave || (history.was_evicted && !process.is_in_rotation);
    let is_rival = |it: &Process| it.slot == process.slot && it.task != process.task && it.serves();
    history.was_unwanted |= must_leave
        || process.version != seen.service.version
        || seen.processes.iter().any(is_rival);
    let is_overdue = seen.node_of(process).is_some_and(|node| node.is_drain_overdue);
    history.lacks_replacement |=
        must_leave && (seen.service.mode == Mode::Global || seen.attainable() == 0 || is_overdue);
    history
}
