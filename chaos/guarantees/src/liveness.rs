//! The liveness invariants. Each returns what is wrong, or `None` if its guarantee is kept.
//!
//! The first two describe a shortage that may last only for a limited time. The others are about a
//! service that has settled after all faults.

use crate::history::History;
use crate::observation::{FailureAction, Mode, Observation, Process, Rollout};

/// Whether some slots may rightly have a task of a bad version.
fn keeps_bad_version(seen: &Observation, history: &History) -> bool {
    !seen.service.version.is_good()
        || (seen.service.rollout.is_paused() && history.service.has_run_bad_version)
}

/// Reports slots that have no program. A bad version is exempt, because its tasks are retried with
/// a growing delay.
pub(crate) fn empty_slot_is_filled(seen: &Observation, history: &History) -> Option<String> {
    let (filled, wanted) = (seen.slots_with(|it| seen.is_connected(it)), seen.attainable());
    (!keeps_bad_version(seen, history) && filled < wanted)
        .then(|| format!("{filled} of {wanted} slots have a program"))
}

/// Reports when fewer slots serve a good version than before, not counting the slots that a
/// stop-first update may use to try its version.
pub(crate) fn failover_restores_capacity(seen: &Observation, history: &History) -> Option<String> {
    let service = &seen.service;
    let is_updating = service.rollout == Rollout::InProgress || service.rollout.is_paused();
    let on_trial = match service.parallelism {
        0 if is_updating => u64::MAX,
        _ if service.starts_first() || !is_updating => 0,
        parallelism => parallelism,
    };
    // A member that was not serving is replaced without waiting for its turn, so that a fix can
    // always be deployed.
    let out_of_turn = history.service.ready_members.as_ref().map_or(0, |ready| {
        seen.slots_with(|it| !it.version.is_good() && !ready.contains(&it.slot))
    });
    let on_trial = on_trial.max(out_of_turn);
    let before = history.service.peak_capacity - history.service.tried_slots;
    let wanted = seen.attainable().min(before).saturating_sub(on_trial);
    let serving = seen.slots_with(|it| it.serves_good_version() && seen.is_connected(it));
    (serving < wanted && !history.service.is_version_untried)
        .then(|| format!("{serving} of at least {wanted} slots serve a good version"))
}

pub(crate) fn replicas_converge(seen: &Observation, history: &History) -> Option<String> {
    if keeps_bad_version(seen, history) || seen.service.mode == Mode::Job {
        return None;
    }
    // A node drain is blocked while a replica group is missing as many members as its budget
    // allows, so a member may stay on an ineligible node.
    let is_held = seen.service.is_group()
        && seen.service.parallelism > 0
        && seen.slots_with(Process::serves) + seen.service.parallelism <= seen.wanted();
    let is_stray = |process: &&Process| {
        !process.serves()
            || !(is_held || seen.node_of(process).is_some_and(|node| node.is_eligible))
    };
    if let Some(process) = seen.processes.iter().find(is_stray) {
        return Some(format!("{process} still runs, and does not serve on an eligible node"));
    }
    if let Some((first, second)) = seen.overlaps().next() {
        return Some(format!("{first} still runs beside {second}"));
    }
    let (serving, wanted) = (seen.slots_with(Process::serves), seen.wanted());
    (!(seen.attainable()..=wanted).contains(&serving))
        .then(|| format!("{serving} slots serve, and {wanted} are wanted"))
}

pub(crate) fn update_ends(seen: &Observation) -> Option<String> {
    let service = &seen.service;
    match service.rollout {
        Rollout::InProgress => Some("the update is still in progress".to_owned()),
        Rollout::PausedByUser | Rollout::PausedByFailure => None,
        Rollout::None | Rollout::Completed => {
            let outdated = seen.processes.iter().find(|it| it.version != service.version)?;
            Some(format!("{outdated} still runs, and not version {}", service.version.number))
        }
    }
}

pub(crate) fn bad_version_is_rolled_back(seen: &Observation, history: &History) -> Option<String> {
    let service = &seen.service;
    let is_due = service.failure_action == FailureAction::Rollback
        && service.rollout != Rollout::PausedByUser
        && seen.attainable() > 0
        && !history.service.is_version_untried;
    (is_due && !service.version.is_good())
        .then(|| format!("version {} does not work, and is still wanted", service.version.number))
}
