//! The safety invariants. Each returns what is wrong, or `None` if its guarantee is kept.

use crate::history::{History, Rotation, Stop};
use crate::observation::{Behavior, Mode, Node, Observation, Phase, Process, Rollout};

pub(crate) fn fenced_slot_runs_once(seen: &Observation) -> Option<String> {
    seen.overlaps().next().filter(|_| seen.service.is_fenced).map(runs_twice)
}

pub(crate) fn volume_has_one_writer(seen: &Observation) -> Option<String> {
    seen.overlaps().next().filter(|_| seen.service.has_volume).map(runs_twice)
}

pub(crate) fn job_runs_at_most_once(history: &History) -> Option<String> {
    (history.service.job_runs > 1).then(|| "the job's program has started again".to_owned())
}

/// Reports two versions that run at once in a stop-first slot, and whether this follows a fault of
/// either node. After a fault, the managers are allowed a short time to stop one of the two.
pub(crate) fn stop_first_does_not_overlap(
    seen: &Observation,
    history: &History,
) -> Option<(String, bool)> {
    let had_fault = |process| history.of(process).is_some_and(|it| it.was_out_of_contact);
    let is_due = |it: &Process| seen.has_leader && seen.is_connected(it) && !it.is_stopping();
    let mut overlaps = seen.overlaps().filter(|_| !seen.service.starts_first());
    overlaps.find_map(|(first, second)| {
        let follows_fault = had_fault(first) || had_fault(second);
        let counts = !follows_fault || (is_due(first) && is_due(second));
        (first.version != second.version && counts)
            .then(|| (runs_twice((first, second)), follows_fault))
    })
}

/// Reports a task that was given up while its node was down, and still serves after the node has
/// returned. The managers are allowed a short time to stop it.
pub(crate) fn given_up_task_stops(seen: &Observation, history: &History) -> Option<String> {
    let (process, _) = history.processes.iter().find(|(process, history)| {
        history.rotation == Rotation::GivenUp
            && process.serves()
            && seen.has_leader
            && seen.is_connected(process)
            && !seen.is_declared_down(process)
    })?;
    Some(format!("{process} was given up, and runs on although its node is back"))
}

/// Reports a task that is stopped while a node still sends it new connections. A program that is
/// still starting is exempt, because it accepts no connections.
pub(crate) fn connections_drain_before_stop(stop: &Stop<'_>) -> Option<String> {
    let accepts = stop.process.gets_connections && stop.history.phase != Phase::Starting;
    let is_given_up = match stop.history.rotation {
        Rotation::GivenUp => true,
        // A node that has rebooted restarts its tasks before it learns that they were given up.
        Rotation::Never => stop.history.was_declared_down,
        Rotation::In | Rotation::Left => false,
    };
    (accepts && !is_given_up)
        .then(|| format!("{} is stopped while a node sends it new connections", stop.process))
}

pub(crate) fn open_requests_finish(stop: &Stop<'_>) -> Option<String> {
    (stop.process.has_open_request && !stop.history.was_declared_down)
        .then(|| format!("{} is stopped while it has an open request", stop.process))
}

pub(crate) fn no_needless_stop(stop: &Stop<'_>) -> Option<String> {
    (stop.empties_slot && !stop.history.was_unwanted && !stop.history.lacks_replacement)
        .then(|| format!("{} is stopped, although it serves and is wanted", stop.process))
}

pub(crate) fn planned_work_keeps_capacity(seen: &Observation, stop: &Stop<'_>) -> Option<String> {
    if !stop.empties_slot || stop.history.lacks_replacement {
        return None;
    }
    let (process, others) = (stop.process, stop.other_emptied_slots);
    if seen.service.starts_first() {
        return Some(format!("{process} is stopped before a replacement serves"));
    }
    (seen.service.parallelism > 0 && others >= seen.service.parallelism)
        .then(|| format!("{process} is stopped while {others} other slots wait for a replacement"))
}

/// Reports an update to a bad version that stops the last good task. The managers decide on a stop
/// when they take the task out of rotation, so the decision is checked against what they could know
/// at that time.
pub(crate) fn bad_version_spares_last_good_task(
    seen: &Observation,
    history: &History,
    stop: &Stop<'_>,
) -> Option<String> {
    let service = &seen.service;
    let can_spare = stop.history.could_be_spared
        && stop.history.left_for.is_some_and(|wanted| wanted != Behavior::Good)
        && seen.can_spare_a_task(history.service.peak_capacity);
    let is_last = stop.process.version.is_good()
        && stop.history.phase == Phase::Serving
        && stop.history.rotation != Rotation::Never
        && !seen.processes.iter().any(Process::serves_good_version);
    // A stop after a node fault, or without a replacement, never sets `is_surplus`, but may still
    // be caused by a scale-down.
    let may_be_surplus = history.service.surplus > 0
        && (stop.history.was_out_of_contact || stop.history.lacks_replacement);
    let is_by_update = seen.wanted() > 0
        && !stop.is_surplus
        && !may_be_surplus
        && !stop.is_overtaken_by_drain
        && !stop.history.was_evicted
        && !history.service.has_lost_good_task;
    (!service.version.is_good() && can_spare && is_last && is_by_update)
        .then(|| format!("{} was the last good task, and is stopped", stop.process))
}

pub(crate) fn group_keeps_quorum(stop: &Stop<'_>) -> Option<String> {
    (stop.empties_slot && stop.history.exceeds_budget)
        .then(|| format!("{} is stopped while another member is unavailable", stop.process))
}

pub(crate) fn reachable_task_stays(stop: &Stop<'_>) -> Option<String> {
    (stop.history.left_for_unreachable && !stop.history.lacks_replacement)
        .then(|| format!("{} is stopped for a task that no other node has reached", stop.process))
}

/// Checks the moment at which an update is reported as complete.
pub(crate) fn reported_outcome_is_true(
    seen: &Observation,
    history: &History,
    rollout_before: Option<Rollout>,
) -> Option<String> {
    let service = &seen.service;
    let is_news = rollout_before.is_some_and(|before| before != Rollout::Completed);
    if service.rollout != Rollout::Completed || !is_news || service.mode == Mode::Job {
        return None;
    }
    let number = service.version.number;
    // The managers can't know at once that a task has died with its node, or is being fenced.
    let is_unnoticed = |node: &Node| !node.is_connected() && !node.is_declared_down;
    let is_loss_unknown = history.service.has_lost_good_task
        && (!seen.nodes.iter().any(|it| it.is_declared_down)
            || seen.nodes.iter().any(is_unnoticed)
            || seen.processes.iter().any(|it| it.is_in_rotation && it.is_stopping()));
    let outdated = history.processes.iter().find(|(process, history)| {
        process.version != service.version && process.is_in_rotation && !history.was_out_of_contact
    });
    // The managers also can't know that a task kept by a rollback is hanging until a probe has
    // failed.
    let is_loss_unknown = is_loss_unknown
        || history
            .processes
            .iter()
            .any(|(it, its)| it.version == service.version && its.is_failure_unseen);
    let why = match outdated {
        Some((process, _)) => format!("{process} is still in rotation"),
        None if history.service.is_version_untried || seen.wanted() == 0 => return None,
        None if !service.version.is_good() => "that version does not work".to_owned(),
        None if history.service.has_version_served || is_loss_unknown => return None,
        None => "that version has not served".to_owned(),
    };
    Some(format!("the change to version {number} is reported as complete, but {why}"))
}

fn runs_twice((first, second): (&Process, &Process)) -> String {
    format!("{first} runs beside {second}")
}
