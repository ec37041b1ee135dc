//! Chooses the old backups to remove.
//!
//! The counts have the same meaning as in `restic forget`. That command is not used to choose,
//! because it evaluates each volume separately, relative to its newest snapshot. It could keep only
//! part of a consistency group's backup, and a wrong date could make it delete good backups.

use crate::counts::{CLOCK_ERROR_MAX, counted, day};
use crate::promise::{ADMIN, ASKED_BY, Made, Promises};
use crate::restic::{Restic, Snapshot};
use crate::review::{Obstacle, Review};
use shoal_model::Timestamp;
use shoal_model::primitives::error::chain;
use shoal_model::volume::Retention;
use shoal_model::volume::policy::KEEP_ALL_FOR_DEFAULT;
use shoal_model::volume::status::Backups;
use std::collections::BTreeSet;
use std::time::SystemTime;

/// The key of the tag that marks snapshots as captured together. Its value is the backup's id, and
/// all snapshots with the same value were captured at the same instant.
pub(crate) const INSTANT: &str = "instant";
/// The key of the tags with the names of the other volumes of the group.
pub(crate) const WITH: &str = "with";

/// The backups of one volume, or of the cluster's state.
pub(crate) struct Series<'a> {
    pub(crate) restic: &'a Restic,
    pub(crate) review: &'a Review,
    pub(crate) keep: Retention,
    pub(crate) promises: Promises,
    /// The state of the backups before the newest backup was made.
    pub(crate) earlier: &'a Backups,
    /// The ids, or id prefixes, of snapshots that are never removed.
    pub(crate) spared: Vec<String>,
    /// Whether the volume is read without a freeze, so that its backups are not captured at the
    /// same instant as the rest of its group.
    pub(crate) is_live: bool,
}

/// The removal work to carry out in a repository.
#[derive(Default)]
pub(crate) struct Removal {
    snapshots: Vec<String>,
    /// Whether the repository is also pruned, which frees the space of removed snapshots.
    prunes: bool,
    warnings: Vec<String>,
}

/// The snapshots of a [`Series`], as listed by its repository.
struct History<'a> {
    /// The snapshots of the series, the oldest first.
    entries: Vec<Entry>,
    keep: Retention,
    spared: &'a [String],
    promises: &'a Promises,
    is_live: bool,
}

struct Entry {
    id: String,
    at: Timestamp,
    /// Identifies the instant at which this snapshot was captured together with other volumes.
    instant: Option<String>,
    is_by_admin: bool,
}

/// Chooses the snapshots to remove from each series of a group. `leader_time` is a recent time from
/// a clock other than this node's.
pub(crate) fn choose(
    group: &[Series<'_>],
    is_whole_group: bool,
    leader_time: Timestamp,
) -> Vec<Removal> {
    let obstacles: Vec<_> = group.iter().map(|series| series.review.obstacle()).collect();
    // The volumes of a group are restored together, so an obstacle to removing one volume's backups
    // applies to all of them.
    if obstacles.iter().any(Option::is_some) {
        return obstacles.into_iter().map(put_off).collect();
    }
    let mut removals: Vec<_> = group.iter().map(|_| Removal::default()).collect();
    if group.iter().all(|series| series.keep.keeps_all()) {
        return removals;
    }
    let histories: Vec<_> = group.iter().map(Series::history).collect();
    let now = Timestamp::from(SystemTime::now());
    let unkept = unkept(&histories, is_whole_group, now, leader_time.min(now));
    for (index, (removal, snapshots)) in removals.iter_mut().zip(unkept).enumerate() {
        let future = histories[index].entries.last().filter(|entry| entry.is_from_future(now));
        removal.warnings.extend(future.map(|entry| {
            format!(
                "snapshot `{}` has a timestamp in the future: remove it with `restic forget`",
                entry.id
            )
        }));
        removal.prunes = group[index].is_pruning_due(now);
        removal.snapshots = snapshots;
    }
    removals
}

/// Returns a `Removal` that removes nothing, and reports the reason.
fn put_off(obstacle: Option<Obstacle>) -> Removal {
    let warning = obstacle.map(|why| format!("old backups are not removed: {why}"));
    Removal { warnings: Vec::from_iter(warning), ..Removal::default() }
}

impl Removal {
    /// Merges in another removal from the same repository.
    pub(crate) fn add(&mut self, other: Self) {
        self.snapshots.extend(other.snapshots);
        self.prunes |= other.prunes;
        self.warnings.extend(other.warnings);
        self.warnings.dedup();
    }

    /// Removes the snapshots. Failures are returned as warnings, because the new backup is good all
    /// the same.
    pub(crate) async fn carry_out(mut self, restic: &Restic) -> Vec<String> {
        let removed = restic.remove(&self.snapshots, self.prunes).await;
        self.warnings.extend(removed.err().map(|err| chain(&err)));
        self.warnings
    }
}

impl Series<'_> {
    fn history(&self) -> History<'_> {
        let entry = |snapshot: &Snapshot| Entry {
            instant: snapshot.tag(WITH).and(snapshot.tag(INSTANT)),
            is_by_admin: snapshot.tag(ASKED_BY).is_some_and(|who| who == ADMIN),
            at: snapshot.at,
            id: snapshot.id.clone(),
        };
        let entries = self.review.own().map(entry).collect();
        History {
            entries,
            keep: self.keep,
            spared: &self.spared,
            promises: &self.promises,
            is_live: self.is_live,
        }
    }

    /// Whether the repository should be pruned. Pruning reads all trees and blocks all writers, so
    /// it runs once a day, and again after a failure.
    fn is_pruning_due(&self, now: Timestamp) -> bool {
        let Some(last) = &self.earlier.last_success else { return false };
        let had_trouble = last.made.warning.is_some() && self.earlier.shrinkage.is_none();
        !self.keep.keeps_all() && (day(last.at) != day(now) || had_trouble)
    }
}

impl History<'_> {
    /// Returns the entries that are still protected by the retention in force when they were
    /// created. A volume without a schedule uses the schedule of the `group` member that was backed
    /// up at the same time.
    fn promised(&self, group: &[Self], now: Timestamp, recently: Timestamp) -> Vec<&Entry> {
        let real = self.entries.iter().filter(|entry| !entry.is_from_future(now));
        let made: Vec<_> =
            real.map(|entry| Made { at: entry.at, is_by_admin: entry.is_by_admin }).collect();
        let is_held = |entry: &&Entry| {
            let mut along = group.iter().filter(|other| {
                other.entries.binary_search_by_key(&entry.at, |theirs| theirs.at).is_ok()
            });
            let schedule = along.find_map(|other| other.promises.schedule_at(entry.at));
            self.promises.hold(entry.at, &made, schedule, recently)
        };
        self.entries.iter().filter(is_held).collect()
    }
}

impl Entry {
    fn is_from_future(&self, now: Timestamp) -> bool {
        self.at > now.plus(CLOCK_ERROR_MAX)
    }
}

/// Returns the ids of the snapshots to remove, for each history. Ages are measured relative to
/// `recently`.
///
/// If one volume keeps its snapshot from a joint capture, all volumes keep theirs. The retention
/// counts are also applied separately to the captures in which every volume was backed up, so that
/// partly failed backups don't displace the complete ones.
fn unkept(
    group: &[History<'_>],
    is_whole_group: bool,
    now: Timestamp,
    recently: Timestamp,
) -> Vec<Vec<String>> {
    let frozen = group.iter().filter(|history| !history.is_live);
    let instants: Vec<BTreeSet<_>> = frozen
        .map(|history| history.entries.iter().filter_map(|entry| entry.instant.as_ref()).collect())
        .collect();
    let is_whole = |entry: &&Entry| {
        let instant = entry.instant.as_ref().filter(|_| instants.len() > 1);
        instant.is_some_and(|instant| instants.iter().all(|known| known.contains(instant)))
    };
    let mut kept: Vec<&Entry> = Vec::new();
    for History { entries, keep, spared, .. } in group {
        let all_for = keep.all_for.unwrap_or(KEEP_ALL_FOR_DEFAULT);
        kept.extend(entries.iter().filter(|entry| {
            keep.keeps_all()
                || entry.is_from_future(now)
                || recently.since(entry.at) < all_for
                || spared.iter().any(|start| entry.id.starts_with(start))
                // If a volume of the group is missing, it is unknown which of the joint captures
                // that volume keeps. So all jointly captured snapshots are kept.
                || (!is_whole_group && entry.instant.is_some())
        }));
        let real = entries.iter().rev().filter(|entry| !entry.is_from_future(now));
        kept.extend(counted(&Vec::from_iter(real.clone()), *keep, |entry| entry.at));
        kept.extend(counted(&Vec::from_iter(real.filter(is_whole)), *keep, |entry| entry.at));
    }
    kept.extend(group.iter().flat_map(|history| history.promised(group, now, recently)));
    let kept_ids: BTreeSet<_> = kept.iter().map(|entry| &entry.id).collect();
    let kept_instants: BTreeSet<_> =
        kept.iter().filter_map(|entry| entry.instant.as_ref()).collect();
    let is_kept = |entry: &Entry| {
        kept_ids.contains(&entry.id)
            || entry.instant.as_ref().is_some_and(|instant| kept_instants.contains(instant))
    };
    let of_history = |history: &History<'_>| {
        let unkept = history.entries.iter().filter(|entry| !is_kept(entry));
        unkept.map(|entry| entry.id.clone()).collect()
    };
    group.iter().map(of_history).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::counts::DAY_SECONDS;
    use std::time::Duration;

    const COUNTS_ONLY: Retention = Retention {
        last: 0,
        hourly: 0,
        daily: 0,
        weekly: 0,
        monthly: 0,
        yearly: 0,
        all_for: Some(Duration::ZERO),
    };

    /// Returns the backups that are removed. Each volume's backups are written as their ages in
    /// minutes, oldest first. `*` marks a backup captured together with other volumes, and `!` a
    /// backup that is never removed. The current time is noon on a Thursday.
    fn removed(group: &[(Retention, &str)], is_whole_group: bool) -> Vec<String> {
        let now = Timestamp::from_seconds(700 * DAY_SECONDS + DAY_SECONDS / 2);
        let id = |volume: usize, word: &str| format!("{volume}:{word}");
        let mut spared = Vec::new();
        for (volume, (_, words)) in group.iter().enumerate() {
            spared.extend(
                words.split(' ').filter(|word| word.ends_with('!')).map(|word| id(volume, word)),
            );
        }
        let promises = &Promises::default();
        let mut histories = Vec::new();
        for (volume, (keep, words)) in group.iter().enumerate() {
            let entry = |word: &str| {
                let minutes: i64 = word.trim_end_matches(['*', '!']).parse().unwrap();
                let at = Timestamp::from_seconds(now.seconds() - minutes * 60);
                Entry {
                    id: id(volume, word),
                    at,
                    instant: word.contains('*').then(|| minutes.to_string()),
                    is_by_admin: false,
                }
            };
            let entries = words.split(' ').map(entry).collect();
            histories.push(History {
                entries,
                keep: *keep,
                spared: &spared,
                promises,
                is_live: false,
            });
        }
        let words = |ids: Vec<String>| Vec::from_iter(ids.iter().map(|id| &id[2..])).join(" ");
        unkept(&histories, is_whole_group, now, now).into_iter().map(words).collect()
    }

    #[test]
    fn the_last_day_is_kept_beside_the_counts() {
        let hourly = Retention { hourly: 24, ..Retention::default() };
        assert_eq!(removed(&[(hourly, "1490 1450 50 20 10")], true), ["1490"]);
        let hourly = Retention { hourly: 24, ..COUNTS_ONLY };
        assert_eq!(removed(&[(hourly, "1490 1450 50 20 10")], true), ["1490 50 20"]);
        assert_eq!(removed(&[(COUNTS_ONLY, "9000 10")], true), [""]);
    }

    #[test]
    fn a_week_begins_on_monday() {
        let weekly = Retention { weekly: 2, ..COUNTS_ONLY };
        assert_eq!(removed(&[(weekly, "20000 6000 5041 5039 10")], true), ["20000 6000 5039"]);
    }

    #[test]
    fn neither_a_wrong_date_nor_a_collapse_pushes_a_good_backup_out() {
        let last = Retention { last: 1, ..Retention::default() };
        assert_eq!(removed(&[(last, "2000 600 10 -9000000")], true), ["2000"]);
        let last = Retention { last: 1, ..COUNTS_ONLY };
        assert_eq!(removed(&[(last, "40 30! 20 10 -9000000")], true), ["40 20"]);
    }

    #[test]
    fn instants_stay_whole_and_older_backups_are_counted_with_them() {
        let one = Retention { last: 1, ..COUNTS_ONLY };
        let two = Retention { last: 2, ..COUNTS_ONLY };
        assert_eq!(
            removed(&[(one, "50 30* 20* 10*"), (two, "51 30* 20* 10*")], true),
            ["50 30*", "51 30*"]
        );
        // The last two backups of the second volume have failed.
        assert_eq!(removed(&[(one, "40* 30* 20* 10"), (one, "40* 30*")], true), ["40* 20*", "40*"]);
        assert_eq!(removed(&[(one, "40* 30* 20 10")], false), ["20"]);
        assert_eq!(removed(&[(one, "40* 30* 20 10")], true), ["40* 30* 20"]);
    }
}
