//! Computes when the next backup of a volume or of the cluster's state is due. Does no I/O.

use crate::CLOCK_SETBACK_MAX;
use shoal_model::primitives::schedule::Schedule;
use shoal_model::volume::status::Backups;
use shoal_model::{OperationId, Timestamp};
use std::time::Duration;

/// Minimum retry delay after a failed backup. Between this and `RETRY_MAX`, the delay equals how
/// long the backup is overdue, so it doubles with each failure.
const RETRY_MIN: Duration = Duration::from_secs(60);
pub(super) const RETRY_MAX: Duration = Duration::from_secs(3_600);

/// Resets the schedule after the clock was corrected. It would otherwise wait for the wrong date.
pub fn follow_clock(backups: &mut Backups, now: Timestamp) {
    if backups.handled_until.since(now) > CLOCK_SETBACK_MAX {
        backups.handled_until = now;
    }
}

/// Returns the next scheduled backup time, or the retry time of a failed backup if that is earlier.
pub fn due_at(backups: &Backups, schedule: Option<&Schedule>) -> Option<Timestamp> {
    let next = schedule?.next_after(backups.handled_until)?;
    let retry = backups.fault().map(|failure| {
        failure.at.plus(failure.at.since(backups.handled_until).clamp(RETRY_MIN, RETRY_MAX))
    });
    Some(retry.map_or(next, |retry| retry.min(next)))
}

/// Requests the backup `id`. This one backup covers all scheduled times that were missed.
pub fn begin(backups: &mut Backups, schedule: Option<&Schedule>, id: OperationId, now: Timestamp) {
    backups.wanted = Some(id);
    let next = schedule.and_then(|schedule| schedule.next_after(backups.handled_until));
    if next.is_some_and(|next| next <= now) {
        backups.handled_until = now;
    }
}
