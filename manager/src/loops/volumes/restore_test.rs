//! When a restore test is due, which node runs it, and what its result is.

use super::inputs::Inputs;
use shoal_model::volume::restore_test::{
    FailedRehearsal, Proof, RestoreTest, RestoreTestOutcome, RestoreTests,
};
use shoal_model::{NodeState, Timestamp, Volume};
use shoal_rules::Pass;
use shoal_rules::data::volumes::group;
use shoal_rules::data::volumes::restore_test::{RestoreTestError, Setup};
use std::time::Duration;

/// How long the first restore test waits for a backup to be requested. The command that sets
/// `--verify` also requests a backup.
const FIRST_DELAY: Duration = Duration::from_secs(3);

/// The minimum retry delay after a failure. The delay equals the time by which a successful test is
/// overdue, so it doubles with each failure, up to the test period.
const RETRY_MIN: Duration = Duration::from_secs(60);

/// How often to recheck a restore test that is waiting for a backup or for a node.
const WAIT_PERIOD: Duration = Duration::from_secs(2);

/// How long a restore test without a node waits for the nodes whose state a new leader does not
/// know yet.
const NODES_WAIT_MAX: Duration = Duration::from_secs(60);

pub(super) fn plan(inputs: &Inputs<'_>, volume: &mut Volume, pass: &mut Pass) {
    let Some(period) = volume.restore_test_period() else {
        volume.status.restore_tests = RestoreTests::default();
        return;
    };
    if volume.status.backups.last_success.is_some() {
        volume.status.restore_tests.since.get_or_insert(inputs.now);
    }
    if volume.status.restore_tests.running.is_none() && is_due(inputs, volume, period, pass) {
        volume.status.restore_tests.running = Some(RestoreTest::new(inputs.new_id(), inputs.now));
    }
    let Some(mut running) = volume.status.restore_tests.running.clone() else { return };
    let outcome = advance(inputs, volume, &mut running, pass).transpose();
    let id = running.id;
    let restore_tests = &mut volume.status.restore_tests;
    restore_tests.running = outcome.is_none().then_some(running);
    match outcome {
        Some(Ok(proof)) => {
            restore_tests.last_success = Some(proof);
            restore_tests.last_failure = None;
        }
        Some(Err(err)) => {
            let reason = err.to_string();
            restore_tests.last_failure = Some(FailedRehearsal { id, at: inputs.now, reason });
        }
        None => {}
    }
}

fn is_due(inputs: &Inputs<'_>, volume: &Volume, period: Duration, pass: &mut Pass) -> bool {
    let restore_tests = &volume.status.restore_tests;
    let Some(next) = next_time(restore_tests, period) else { return false };
    // A time that is further in the future than the longest wait came from a wrong clock.
    let wait = next.since(inputs.now);
    if !wait.is_zero() && wait <= period + FIRST_DELAY {
        pass.wake_after(wait);
        return false;
    }
    if is_scaled_away(inputs, volume) {
        pass.wake_after(WAIT_PERIOD);
        return false;
    }
    let is_first = restore_tests.last_success.is_none() && restore_tests.last_failure.is_none();
    let is_busy = |member: &Volume| member.status.backups.wanted.is_some();
    let waits = is_first
        && (is_busy(volume) || group::others(inputs.state, volume).into_iter().any(is_busy));
    if waits {
        pass.wake_after(WAIT_PERIOD);
    }
    !waits && volume.status.operation.is_none()
}

/// Whether a service mounts the volume but has no task for it now. That is no failure of a backup,
/// so the restore test waits.
fn is_scaled_away(inputs: &Inputs<'_>, volume: &Volume) -> bool {
    let mut services =
        volume.bound_slots.iter().filter_map(|slot| inputs.state.service(slot.service_id));
    services.any(|service| {
        !service.pending_delete && service.spec.task.mount_of(&volume.name).is_some()
    }) && inputs.state.volume_claimants(volume).is_empty()
}

fn next_time(restore_tests: &RestoreTests, period: Duration) -> Option<Timestamp> {
    let due = restore_tests.due(period).filter(|_| !period.is_zero())?;
    Some(match (&restore_tests.last_failure, &restore_tests.last_success) {
        (Some(failure), _) => failure.at.plus(failure.at.since(due).max(RETRY_MIN).min(period)),
        (None, Some(_)) => due,
        (None, None) => due.plus(FIRST_DELAY),
    })
}

/// Returns the restore test's result once it has succeeded, or why it has failed.
fn advance(
    inputs: &Inputs<'_>,
    volume: &Volume,
    running: &mut RestoreTest,
    pass: &mut Pass,
) -> Result<Option<Proof>, RestoreTestError> {
    let state = inputs.state;
    if let Some(node_id) = running.node_id {
        let reported =
            inputs.report(volume, node_id).and_then(|report| report.restore_test.as_ref());
        let unfit = match reported.filter(|(id, _)| *id == running.id).map(|(_, outcome)| outcome) {
            Some(RestoreTestOutcome::Passed(snapshot)) => {
                let took = inputs.now.since(running.started_at);
                let snapshot = snapshot.clone();
                return Ok(Some(Proof { id: running.id, at: inputs.now, snapshot, node_id, took }));
            }
            Some(RestoreTestOutcome::Failed(why)) => {
                return Err(RestoreTestError::Failed {
                    node: state.node_name(node_id),
                    why: why.clone(),
                });
            }
            Some(RestoreTestOutcome::Unfit(why)) => why.clone(),
            None if state.node(node_id).is_none_or(|node| node.is_down()) => {
                "it does not respond".to_owned()
            }
            None => return Setup::of(state, volume).map(|_| None),
        };
        running.unfit.push((node_id, unfit));
        running.node_id = None;
    }
    let is_unsettled = state.nodes().any(|node| node.status.state == NodeState::Unknown)
        && inputs.now.since(running.started_at) < NODES_WAIT_MAX;
    match Setup::of(state, volume)?.next_node(state, running) {
        Ok(node_id) => running.node_id = Some(node_id),
        Err(_) if is_unsettled => pass.wake_after(WAIT_PERIOD),
        Err(why) => return Err(why),
    }
    Ok(None)
}
