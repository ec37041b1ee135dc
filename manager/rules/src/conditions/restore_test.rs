//! The rule for the restore tests of a volume's backups.

use super::inputs::{Finding, Inputs, volume_argument};
use shoal_model::Volume;
use shoal_model::monitoring::condition::{ConditionKind, Subject};
use shoal_model::monitoring::sentence::Sentence;
use shoal_model::sentence;
use std::time::Duration;

/// A restore test is overdue after a quarter of its period, or twice the duration of the last test,
/// but never sooner than this.
const DELAY_MIN: Duration = Duration::from_secs(600);

pub(super) fn of(inputs: &Inputs<'_>, volume: &Volume) -> Option<Finding> {
    let period = volume.restore_test_period()?;
    let restore_tests = &volume.status.restore_tests;
    let what = sentence!(
        "volume `{volume}` on {place}",
        volume,
        place = Sentence::public(inputs.state.place(volume.node_id))
    );
    let reason = if restore_tests.last_failure.is_some() {
        sentence!("the last restore test of {what} has failed", what)
    } else {
        let took = restore_tests.last_success.as_ref().map(|proof| proof.took).unwrap_or_default();
        let delay_max = DELAY_MIN.max(period / 4).max(took.saturating_mul(2));
        let due = restore_tests
            .due(period)
            .filter(|due| !period.is_zero() && inputs.now.since(*due) > delay_max)?;
        let state =
            if restore_tests.running.is_some() { "has not finished" } else { "has not started" };
        sentence!(
            "the restore test of {what} that was due at {due} {state}",
            what,
            due = Sentence::public(due.format("%F %R UTC")),
            state
        )
    };
    let about = inputs.about(Subject::Volume(volume.id), &volume.name, volume.stack());
    let command = sentence!(
        "shoal volume verify {argument}",
        argument = volume_argument(inputs.state, volume)
    );
    let why = restore_tests.last_failure.as_ref().map_or("", |failure| &failure.reason);
    Some(about.warning(ConditionKind::RehearsalFailed, &reason, &command).quoting(why))
}
