//! What the invariants need to know about earlier observations.
//!
//! A stop takes effect some time after the managers have decided on it, and can't be taken back. So
//! a fact that justifies a stop is remembered, even if it no longer holds when the signal arrives.

use crate::observation::{
    Behavior, Contact, Mode, Observation, Phase, Process, Rollout, Service, StopCause,
};
use std::time::Duration;

/// What is remembered about one process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct ProcessHistory {
    pub(crate) phase: Phase,
    pub(crate) rotation: Rotation,
    /// Its version was not the wanted one, its node was not eligible, another task has served in
    /// its slot, or the service was scaled down.
    pub(crate) was_unwanted: bool,
    /// No replacement can be expected to serve at its stop: the replacement has served and was
    /// lost, or the task had to leave its node when no other could take it.
    pub(crate) lacks_replacement: bool,
    /// Its node has had a fault since the process was last seen in rotation without one.
    pub(crate) was_out_of_contact: bool,
    /// Its node was declared down since the process was last in rotation.
    pub(crate) was_declared_down: bool,
    /// When it left rotation, so did or had more members of its group than the budget allows.
    pub(crate) exceeds_budget: bool,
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

/// A stop signal that the managers have asked for, seen for the first time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stop<'a> {
    pub(crate) process: &'a Process,
    pub(crate) history: ProcessHistory,
    /// The service was scaled down, and this stop accounts for one of the replicas that it lost.
    pub(crate) is_surplus: bool,
    /// The stop takes a serving task from its slot, and neither scaling nor a fault explains that.
    pub(crate) empties_slot: bool,
    /// How many other slots had been emptied like this, and have not served since.
    pub(crate) other_emptied_slots: u64,
}

/// What is remembered about the service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct ServiceHistory {
    /// The slots whose serving task was stopped, and that have not served since. Sorted.
    emptied_slots: Vec<u64>,
    /// The replicas that were scaled away, and whose tasks have not been stopped yet.
    surplus: u64,
    /// A fault has ended a serving task of a good version, and the service has not recovered yet.
    pub(crate) has_lost_good_task: bool,
    /// The most slots that have served a good version at once, up to the wanted number.
    pub(crate) peak_capacity: u64,
    /// How many of those were stopped for a version that crashes, and have not recovered.
    pub(crate) tried_slots: u64,
    /// The wanted version has served since it became the wanted one.
    pub(crate) has_version_served: bool,
    /// The wanted version could not be tried, because there was nowhere to run it.
    pub(crate) is_version_untried: bool,
    /// A bad version has run since an update was last complete. A pause leaves its tasks in place.
    pub(crate) has_run_bad_version: bool,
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

/// The memory of one service and its processes.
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
        let mut stops = Vec::new();
        let mut processes = Vec::with_capacity(seen.processes.len());
        for process in &seen.processes {
            let known = self.of(process);
            if known.is_none() && seen.service.mode == Mode::Job {
                self.service.job_runs = (self.service.job_runs + 1).min(2);
            }
            let history = updated(known, process, seen);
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
            (service.has_version_served, service.is_version_untried) = (false, false);
        }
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
        if seen.service.version.behavior == Behavior::Crashes && process.version.is_good() {
            service.tried_slots += 1;
        }
        let is_surplus = is_loss && service.surplus > 0;
        service.surplus -= u64::from(is_surplus);
        let empties_slot = is_loss && !is_surplus;
        service.emptied_slots.retain(|slot| *slot != process.slot);
        let other_emptied_slots = service.emptied_slots.len() as u64;
        if empties_slot && !history.lacks_replacement {
            service.emptied_slots.push(process.slot);
            service.emptied_slots.sort_unstable();
        }
        Stop { process, history, is_surplus, empties_slot, other_emptied_slots }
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
        service.peak_capacity = service.peak_capacity.max(capacity).min(wanted);
        service.tried_slots =
            service.tried_slots.min(service.peak_capacity.saturating_sub(capacity));
        service.has_lost_good_task &= capacity < wanted;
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

fn updated(known: Option<ProcessHistory>, process: &Process, seen: &Observation) -> ProcessHistory {
    let mut history = known.unwrap_or(ProcessHistory {
        phase: process.phase,
        rotation: Rotation::Never,
        was_unwanted: false,
        lacks_replacement: false,
        was_out_of_contact: false,
        was_declared_down: false,
        exceeds_budget: false,
    });
    let is_down = seen.is_declared_down(process);
    history.phase = process.phase;
    if process.is_in_rotation {
        history.rotation = Rotation::In;
        history.was_out_of_contact = false;
        (history.was_declared_down, history.exceeds_budget) = (false, false);
    } else if history.rotation == Rotation::In {
        history.rotation = if is_down { Rotation::GivenUp } else { Rotation::Left };
        let budget = seen.service.parallelism;
        history.exceeds_budget = seen.service.is_group()
            && !is_down
            && budget > 0
            && seen.slots_with(|other| other.is_in_rotation) + budget < seen.wanted();
    }
    if history.rotation == Rotation::Left && process.phase == Phase::Starting {
        history.rotation = Rotation::Never;
    }
    history.was_out_of_contact |= is_down || !seen.is_connected(process);
    history.was_declared_down |= is_down;
    let must_leave = seen.node_of(process).is_none_or(|node| !node.is_eligible);
    let is_rival = |it: &Process| it.slot == process.slot && it.task != process.task && it.serves();
    history.was_unwanted |= must_leave
        || process.version != seen.service.version
        || seen.processes.iter().any(is_rival);
    history.lacks_replacement |=
        must_leave && (seen.service.mode == Mode::Global || seen.attainable() == 0);
    history
}
