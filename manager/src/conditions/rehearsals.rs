//! The rule for the rehearsals of a volume's backups.

use super::inputs::{Finding, Inputs};
use shoal_model::Volume;
use shoal_model::condition::{ConditionKind, Subject};
use shoal_rules::arguments;
use std::time::Duration;

/// A proof is overdue after a quarter of its period, or twice the time that the last one took, and at least this long.
const DELAY_MIN: Duration = Duration::from_secs(600);

pub(super) fn of(inputs: &Inputs<'_>, volume: &Volume) -> Option<Finding> {
    let period = volume.rehearsal_period()?;
    let rehearsals = &volume.status.rehearsals;
    let what = format!("volume `{}` on {}", volume.name, inputs.state.place(volume.node_id));
    let reason = if rehearsals.last_failure.is_some() {
        format!("the last rehearsal of a backup of {what} has failed")
    } else {
        let took = rehearsals.last_success.as_ref().map(|proof| proof.took).unwrap_or_default();
        let delay_max = DELAY_MIN.max(period / 4).max(took.saturating_mul(2));
        let due = rehearsals
            .due(period)
            .filter(|due| !period.is_zero() && inputs.now.since(*due) > delay_max)?;
        let state = if rehearsals.running.is_some() { "has not ended" } else { "has not begun" };
        format!(
            "the rehearsal of a backup of {what} that was due at {} {state}",
            due.format("%F %R UTC")
        )
    };
    let about = inputs.about(Subject::Volume(volume.id), &volume.name, volume.stack());
    let command = format!("shoal volume verify {}", arguments::volume(inputs.state, volume));
    let why = rehearsals.last_failure.as_ref().map_or("", |failure| &failure.reason);
    Some(about.warning(ConditionKind::RehearsalFailed, &reason, &command).quoting(why))
}
