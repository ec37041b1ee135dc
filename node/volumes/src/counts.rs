//! Computes which backups the counts of a retention policy keep, with the same meaning as in
//! `restic forget`.

use shoal_model::Timestamp;
use shoal_model::volume::Retention;
use std::time::Duration;

/// The maximum tolerated clock skew: how far ahead the clock of the node that made an earlier
/// backup may be.
pub(crate) const CLOCK_ERROR_MAX: Duration = Duration::from_secs(5 * 60);
pub(crate) const DAY_SECONDS: i64 = 24 * 3600;

/// Returns the backups that the retention counts keep: the newest backup of each of the most recent
/// periods that contain a backup. Periods are in UTC.
pub(crate) fn counted<T: Copy>(
    newest_first: &[T],
    keep: Retention,
    time: impl Fn(T) -> Timestamp,
) -> Vec<T> {
    type Period = fn(Timestamp) -> String;
    let periods: [(u32, Period); 5] = [
        (keep.hourly, |at| at.format("%F %H")),
        (keep.daily, |at| at.format("%F")),
        // 1970 began on a Thursday, and weeks begin on Mondays.
        (keep.weekly, |at| (day(at) + 3).div_euclid(7).to_string()),
        (keep.monthly, |at| at.format("%Y-%m")),
        (keep.yearly, |at| at.format("%Y")),
    ];
    let mut kept = Vec::from_iter(newest_first.iter().copied().take(keep.last as usize));
    for (count, period) in periods {
        let runs =
            newest_first.chunk_by(|newer, older| period(time(*newer)) == period(time(*older)));
        kept.extend(runs.take(count as usize).map(|run| run[0]));
    }
    kept
}

pub(crate) fn day(time: Timestamp) -> i64 {
    time.seconds().div_euclid(DAY_SECONDS)
}
