//! Keeps each backup for the retention period that applied when it was created, even if a deployer
//! changes the settings later. Pure functions.
//!
//! A retention policy counts backups, so a deployer could shorten that period in two ways: by
//! lowering the counts, or by creating more backups. To prevent the first, each backup is also
//! evaluated under its volume's earlier settings. To prevent the second, a later backup is counted
//! only if the schedule in those settings called for it, or if an admin requested it. After
//! settings have been replaced, a backup is assumed to exist at each time that their schedule would
//! have created one.

use shoal_model::primitives::schedule::Schedule;
use shoal_model::volume::policy::{KEEP_ALL_FOR_DEFAULT, RetentionTerms};
use shoal_model::{Timestamp, Volume};
use std::time::Duration;

/// The key and the value of the tag on a backup that an admin has asked for.
pub(crate) const ASKED_BY: &str = "asked-by";
pub(crate) const ADMIN: &str = "admin";

/// Retention settings also cover the backups made up to this long after they were replaced, because
/// the leader's clock dates the change and a node's clock dates the backups.
const OVERLAP: Duration = Duration::from_secs(5 * 60);
/// The maximum number of later backups that are examined for one retention count. If they don't
/// settle the decision, the backup is kept.
const STEPS_MAX: usize = 100_000;
const HOUR_SECONDS: i64 = 3_600;
const DAY_SECONDS: i64 = 24 * HOUR_SECONDS;

/// The retention that applied to a volume's backups when they were made. The default protects no
/// backup.
#[derive(Default)]
pub(crate) struct Promises {
    /// The retention settings that the volume has had, the oldest first and the present ones last.
    terms: Vec<RetentionTerms>,
    /// When the volume was created. Older backups belong to an earlier volume with the same id,
    /// whose settings are unknown. Ids can recur, because the request for a restore chooses the id
    /// of the volume that it creates.
    created_at: Timestamp,
}

/// A backup in the repository.
#[derive(Clone, Copy)]
pub(crate) struct Made {
    pub(crate) at: Timestamp,
    pub(crate) is_by_admin: bool,
}

/// The later backups that count against an earlier backup's retention, under one set of retention
/// settings.
struct Successors<'a> {
    /// All backups of the volume, the oldest first.
    made: &'a [Made],
    schedule: Option<&'a Schedule>,
    ended_at: Option<Timestamp>,
    now: Timestamp,
}

impl Promises {
    /// Returns the retention guarantees that the volume's pending backup must respect when it
    /// removes old backups.
    pub(crate) fn of(volume: &Volume) -> Self {
        let request = volume.status.backups.wanted_by_admin();
        // These guarantees protect backups against deployers. A volume outside a stack needs none,
        // because only admins can access it.
        if volume.stack().is_none() || request.is_some_and(|request| request.applies_to_earlier) {
            return Self::default();
        }
        let mut terms = volume.status.earlier_terms.clone();
        terms.extend(volume.policy.backup.as_ref().map(RetentionTerms::of));
        Self { terms, created_at: volume.meta.created_at }
    }

    /// The schedule that the volume had at that time.
    pub(crate) fn schedule_at(&self, at: Timestamp) -> Option<&Schedule> {
        self.terms_since(at).next()?.schedule.as_ref()
    }

    /// Whether the backup made at `at` must be kept. `made` lists all backups of the volume, oldest
    /// first. A volume without a schedule of its own is backed up on its `group_schedule`.
    pub(crate) fn hold(
        &self,
        at: Timestamp,
        made: &[Made],
        group_schedule: Option<&Schedule>,
        now: Timestamp,
    ) -> bool {
        let keeps = |terms: &RetentionTerms| {
            let keep = terms.keep;
            let schedule = terms.schedule.as_ref().or(group_schedule);
            let later = Successors { made, schedule, ended_at: terms.ended_at, now };
            let periods = [
                (keep.hourly, "%F %H", HOUR_SECONDS),
                (keep.daily, "%F", DAY_SECONDS),
                (keep.weekly, "%G %V", DAY_SECONDS),
                (keep.monthly, "%Y-%m", DAY_SECONDS),
                (keep.yearly, "%Y", DAY_SECONDS),
            ];
            keep.keeps_all()
                || now.since(at) < keep.all_for.unwrap_or(KEEP_ALL_FOR_DEFAULT)
                || later.are_fewer_than(keep.last, at)
                || periods.into_iter().any(|period| later.leave_in_period(period, at))
        };
        at < self.created_at || self.terms_since(at).any(keeps)
    }

    fn terms_since(&self, at: Timestamp) -> impl Iterator<Item = &RetentionTerms> {
        let all = self.terms.iter();
        all.filter(move |terms| terms.ended_at.is_none_or(|end| at <= end.plus(OVERLAP)))
    }
}

impl Successors<'_> {
    fn are_fewer_than(&self, count: u32, at: Timestamp) -> bool {
        let later = std::iter::successors(self.after(at), |time| self.after(*time));
        later.take(STEPS_MAX.min(count as usize)).count() < count as usize
    }

    /// Whether the backup made at `at` is the last in its period, and fewer than `count` later
    /// periods contain a backup. Two times are in the same period if they format identically with
    /// `pattern`. A period is a whole number of steps of `step_seconds`.
    fn leave_in_period(
        &self,
        (count, pattern, step_seconds): (u32, &'static str, i64),
        at: Timestamp,
    ) -> bool {
        if count == 0 {
            return false;
        }
        let first = self.after(at);
        let mut period = at.format(pattern);
        if first.is_some_and(|first| first.format(pattern) == period) {
            return false;
        }
        let later = std::iter::successors(first, |time| {
            let next_step = (time.seconds().div_euclid(step_seconds) + 1) * step_seconds;
            self.after(Timestamp(Timestamp::from_seconds(next_step).0 - 1))
        });
        let mut new_periods = later.take(STEPS_MAX).filter(|time| {
            let before = std::mem::replace(&mut period, time.format(pattern));
            before != period
        });
        new_periods.nth(count as usize - 1).is_none()
    }

    /// Returns the time of the first backup after `time` that counts towards the retention limits.
    /// The backup may be real, or assumed from the schedule.
    fn after(&self, time: Timestamp) -> Option<Timestamp> {
        let scheduled_after = |time| self.schedule?.next_after(time);
        let due = scheduled_after(time);
        let mut later = self.made[self.made.partition_point(|made| made.at <= time)..].iter();
        let real = later.find(|made| made.is_by_admin || due.is_some_and(|due| due <= made.at));
        let assumed = self.ended_at.and_then(|end| scheduled_after(end.max(time)));
        real.map(|made| made.at).into_iter().chain(assumed.filter(|at| *at <= self.now)).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::primitives::schedule::Overlap;
    use shoal_model::primitives::zone::Zone;
    use shoal_model::volume::Retention;

    fn hour(number: i64) -> Timestamp {
        Timestamp::from_seconds(700 * DAY_SECONDS + number * HOUR_SECONDS)
    }

    fn last(last: u32) -> Retention {
        Retention { last, all_for: Some(Duration::ZERO), ..Retention::default() }
    }

    fn terms(keep: Retention, times: &str, ended_at: Option<i64>) -> RetentionTerms {
        let schedule =
            Schedule { times: times.to_owned(), zone: Zone::named("UTC"), overlap: Overlap::Skip };
        RetentionTerms { keep, schedule: Some(schedule), ended_at: ended_at.map(hour) }
    }

    /// Returns the backups that must be kept. Each backup is written as the hours since midnight on
    /// a Thursday, and `!` marks a backup that an admin requested. The last backup was just made.
    fn held(terms: &[RetentionTerms], backups: &str) -> String {
        let read = |word: &str| Made {
            at: hour(word.trim_end_matches('!').parse().unwrap()),
            is_by_admin: word.ends_with('!'),
        };
        let made: Vec<_> = backups.split(' ').map(read).collect();
        let promises = Promises { terms: terms.to_vec(), created_at: hour(0) };
        let now = made.last().unwrap().at;
        let held = backups.split(' ').filter(|word| promises.hold(read(word).at, &made, None, now));
        Vec::from_iter(held).join(" ")
    }

    #[test]
    fn a_shorter_retention_leaves_each_backup_its_time_and_no_more() {
        let short = terms(last(1), "@hourly", None);
        let daily = [terms(Retention { daily: 3, ..last(0) }, "@daily", Some(50)), short.clone()];
        assert_eq!(held(&daily, "0 24 48 51 71"), "0 24 48 71");
        assert_eq!(held(&daily, "0 24 48 72"), "24 48 72");
        assert_eq!(held(&daily, "48 119"), "48 119");
        assert_eq!(held(&daily, "48 120"), "120");
        let weekly = [terms(Retention { weekly: 2, ..last(0) }, "@daily", Some(73)), short.clone()];
        assert_eq!(held(&weekly, "48 72 263"), "72 263");
        assert_eq!(held(&weekly, "72 264"), "264");
        let a_day = terms(Retention { all_for: None, ..last(1) }, "@hourly", Some(2));
        assert_eq!(held(&[a_day, short.clone()], "0 1 3 24"), "1 24");
        assert_eq!(held(&[terms(last(0), "@daily", Some(1)), short], "0 2 9000"), "0 9000");
    }

    #[test]
    fn a_flood_pushes_nothing_out_unless_it_is_an_admins() {
        let two = [terms(last(2), "@daily", None)];
        assert_eq!(held(&two, "0 24 25 26"), "0 24 25 26");
        assert_eq!(held(&two, "0 24 25 26 48 72"), "48 72");
        assert_eq!(held(&two, "0 24 25! 26!"), "25! 26!");
        assert_eq!(held(&[terms(last(1), "@never", None)], "0! 900 901"), "0! 900 901");
        let daily = [terms(Retention { daily: 2, ..last(0) }, "@daily", None)];
        assert_eq!(held(&daily, "0 5 24"), "0 5 24");
        let faster = [terms(last(2), "@daily", Some(24)), terms(last(2), "@hourly", None)];
        assert_eq!(held(&faster, "0 24 25 26 27"), "0 24 26 27");
    }

    #[test]
    fn scheduled_backups_are_held_no_longer_than_their_counts_keep_them() {
        let usual = [terms(Retention { hourly: 2, daily: 2, ..last(0) }, "@hourly", None)];
        assert_eq!(held(&usual, "23 46 47 48 49 50"), "47 49 50");
    }

    #[test]
    fn a_new_volume_with_an_old_id_removes_nothing_of_the_old_one() {
        assert_eq!(held(&[terms(last(1), "@hourly", None)], "-5 1 2"), "-5 2");
    }
}
