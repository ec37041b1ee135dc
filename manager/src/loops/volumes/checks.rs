//! Decides when a repository is checked. Among the volumes that are backed up to it, one volume's
//! primary node runs the check, and the other volumes copy the result.

use super::backups::{is_possible, outcome};
use super::inputs::Inputs;
use shoal_model::cluster::level;
use shoal_model::volume::checks::{BootCheck, CheckRecord, Checks};
use shoal_model::volume::place::{RepositoryLocation, is_same_place};
use shoal_model::{OperationId, Timestamp, Volume};
use shoal_rules::Pass;
use shoal_store::State;
use std::time::Duration;

/// How often a volume looks for the result of a check that another volume runs.
const TURN_PERIOD: Duration = Duration::from_secs(60);

/// A result that is dated further in the future than this came from a wrong clock.
const CLOCK_ERROR_MAX: Duration = Duration::from_secs(3_600);

/// The maximum number of attempts to check a repository after the primary node has booted, when the
/// repository may still be out of reach. If all fail, the next backup compares the repository with
/// the cluster's record.
const BOOT_ATTEMPTS_MAX: u8 = 10;
const BOOT_RETRY_PERIOD: Duration = Duration::from_secs(60);

pub(super) fn plan(inputs: &Inputs<'_>, volume: &mut Volume, pass: &mut Pass) {
    let policy = volume.policy.backup.as_ref();
    let Some(policy) = policy.filter(|_| inputs.state.feature_level() >= level::V0_2) else {
        return;
    };
    if let Some(id) = checks(volume).wanted {
        let reported = inputs.held(volume).and_then(|held| held.check.as_ref());
        if let Some(outcome) = outcome(inputs, volume, (id, reported), &policy.repository, pass) {
            volume.status.backups.end_check(id, outcome, inputs.now);
        }
        return;
    }
    if let Some(id) = attempt_after_boot(inputs, volume, pass) {
        volume.status.backups.checks.wanted = Some(id);
        return;
    }
    let others = sharers(inputs.state, volume);
    take_newest_outcome(volume, &others, inputs.now);
    let Some(due) = due_at(inputs, volume) else { return };
    if due > inputs.now {
        return pass.wake_after(due.since(inputs.now));
    }
    let goes_first = |other: &&Volume| {
        let is_due = due_at(inputs, other).is_some_and(|due| due <= inputs.now);
        checks(other).wanted.is_some() || (is_due && other.id < volume.id)
    };
    if others.iter().any(goes_first) {
        return pass.wake_after(TURN_PERIOD);
    }
    volume.status.backups.checks.wanted = Some(inputs.new_id());
}

/// Follows the primary node's boots, and returns the id of a [`BootCheck`] that is to begin now.
fn attempt_after_boot(
    inputs: &Inputs<'_>,
    volume: &mut Volume,
    pass: &mut Pass,
) -> Option<OperationId> {
    if inputs.state.feature_level() < level::V0_3 {
        return None;
    }
    let node_id = volume.node_id;
    let boot = inputs.state.node(node_id)?.description.as_ref()?.boot?;
    let is_ready = is_possible(inputs, volume) && inputs.held(volume).is_some();
    let stored = &mut volume.status.backups.checks.after_boot;
    let earlier = stored.take_if(|check| (check.node_id, check.boot) != (node_id, boot));
    let has_rebooted = earlier.is_some_and(|check| check.node_id == node_id);
    let attempts_left = if has_rebooted { BOOT_ATTEMPTS_MAX } else { 0 };
    let check = stored
        .get_or_insert_with(|| Box::new(BootCheck { node_id, boot, attempts_left, attempt: None }));
    if check.attempts_left == 0 || !is_ready {
        return None;
    }
    let due = check.attempt.map_or(inputs.now, |(_, at)| at.plus(BOOT_RETRY_PERIOD));
    if due > inputs.now {
        pass.wake_after(due.since(inputs.now));
        return None;
    }
    let id = inputs.new_id();
    check.attempts_left -= 1;
    check.attempt = Some((id, inputs.now));
    Some(id)
}

/// Returns the other volumes that are backed up to the same repository. The same local path on two
/// nodes may be two different repositories.
pub(super) fn sharers<'a>(state: &'a State, volume: &Volume) -> Vec<&'a Volume> {
    let Some(own) = location(volume) else { return Vec::new() };
    let is_directory =
        matches!(RepositoryLocation::parse(own), Ok(RepositoryLocation::Directory(_)));
    let sharing = state.volumes().filter(|other| {
        other.id != volume.id
            && (!is_directory || other.node_id == volume.node_id)
            && location(other).is_some_and(|theirs| is_same_place(theirs, own))
    });
    sharing.map(|other| &**other).collect()
}

fn take_newest_outcome(volume: &mut Volume, others: &[&Volume], now: Timestamp) {
    let is_plausible = |record: &&CheckRecord| record.at.since(now) < CLOCK_ERROR_MAX;
    let theirs = others.iter().filter_map(|other| checks(other).last.as_ref());
    let Some(newest) = theirs.filter(is_plausible).max_by_key(|record| record.at) else { return };
    let own = &mut volume.status.backups.checks;
    if own.last.as_ref().filter(is_plausible).is_none_or(|last| last.at < newest.at) {
        own.last = Some(newest.clone());
        own.last_failure.take_if(|failure| failure.at < newest.at);
    }
}

fn due_at(inputs: &Inputs<'_>, volume: &Volume) -> Option<Timestamp> {
    let policy = volume.policy.backup.as_ref()?;
    let is_ready = volume.status.backups.last_success.is_some() && is_possible(inputs, volume);
    checks(volume).due_at(policy.check_every, inputs.now).filter(|_| is_ready)
}

fn location(volume: &Volume) -> Option<&str> {
    Some(&volume.policy.backup.as_ref()?.repository.location)
}

const fn checks(volume: &Volume) -> &Checks {
    &volume.status.backups.checks
}
