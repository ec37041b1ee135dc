//! The rule for the rehearsals of a volume's backups.

use super::inputs::{Finding, Inputs, volume_argument};
use shoal_model::Volume;
use shoal_model::condition::{ConditionKind, Subject};
use shoal_model::sentence;
use shoal_model::sentence::Sentence;
use std::time::Duration;

/// A proof is overdue after a quarter of its period, or twice the time that the last one took, and
/// at least this long.
const DELAY_MIN: Duration = Duration::from_secs(600);

pub(super) fn of(inputs: &Inputs<'_>, volume: &Volume) -> Option<Finding> {
    let period = volume.rehearsal_period()?;
    let rehearsals = &volume.status.rehearsals;
    let what = sentence!(
        "volume `{volume}` on {place}",
        volume,
        place = Sentence::public(inputs.state.place(volume.node_id))
    );
    let reason = if rehearsals.last_failure.is_some() {
        sentence!("the last rehearsal of a backup of {what} has failed", what)
    } else {
        let took = rehearsals.last_success.as_ref().map(|proof| proof.took).unwrap_or_default();
        let delay_max = DELAY_MIN.max(period / 4).max(took.saturating_mul(2));
        let due = rehearsals
            .due(period)
            .filter(|due| !period.is_zero() && inputs.now.since(*due) > delay_max)?;
        let state = if rehearsals.running.is_some() { "has not ended" } else { "has not begun" };
        sentence!(
            "the rehearsal of a backup of {what} that was due at {due} {state}",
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
    let why = rehearsals.last_failure.as_ref().map_or("", |failure| &failure.reason);
    Some(about.warning(ConditionKind::RehearsalFailed, &reason, &command).quoting(why))
}
