//! Records the settings under which the earlier backups of a volume were made. Does no I/O.
//!
//! The primary node keeps each backup for as long as those settings require. A deployment never
//! shortens that, not even an admin's, because its file, or the version that it rolls back to, may
//! have been written by a deployer.

use shoal_model::primitives::schedule::Schedule;
use shoal_model::volume::policy::{CHECK_EVERY_DEFAULT, RetentionTerms};
use shoal_model::volume::{BackupPolicy, Protection, Retention, VolumePolicy};
use shoal_model::{Timestamp, Volume};
use shoal_store::State;
use std::time::Duration;

/// Maximum number of earlier backup settings that are recorded per volume.
const EARLIER_TERMS_MAX: usize = 32;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// How many times a schedule is sampled, at intervals of `SAMPLE_STEP`. The samples cover each hour
/// of the day and each day of the week, over several months.
const SAMPLES: u32 = 72;
const SAMPLE_STEP: Duration = Duration::from_secs(25 * 3600);

/// Records the volume's current retention terms as earlier terms, if the `new` policy replaces
/// them.
pub(super) fn remember(volume: &mut Volume, new: &VolumePolicy, now: Timestamp) {
    let Some(old) = volume.policy.backup.as_ref().map(RetentionTerms::of) else { return };
    if new.backup.as_ref().is_some_and(|new| RetentionTerms::of(new) == old) {
        return;
    }
    let earlier = &mut volume.status.earlier_terms;
    earlier.push(RetentionTerms { ended_at: Some(now), ..old });
    if earlier.len() > EARLIER_TERMS_MAX {
        // Frequent policy changes must not shorten a promised retention. So the two oldest sets of
        // settings are merged, and the remaining backups from their period are kept permanently.
        earlier.remove(0);
        earlier[0].keep = Retention::default();
    }
}

/// Lets an admin's command change the current backup settings in place, so that the change also
/// applies to backups already made under them. Earlier settings are kept, because the admin may not
/// know that they were replaced.
pub(crate) fn amend(stored: &Volume, changed: &mut Volume) {
    if let (Some(old), Some(new)) = (&stored.policy.backup, &changed.policy.backup)
        && old.repository.location == new.repository.location
    {
        changed.status.earlier_terms.clone_from(&stored.status.earlier_terms);
    }
}

/// Records that a deployer's `new` policy has weaker backups or none, or that such a reduction has
/// ended. An admin's change ends it only for the settings that it changes, because the admin may
/// not have noticed the others.
pub(super) fn note_reduction(
    volume: &mut Volume,
    new: &VolumePolicy,
    is_by_deployer: bool,
    now: Timestamp,
) {
    let (old, new) = (volume.policy.backup.as_ref(), new.backup.as_ref());
    if old == new {
        return;
    }
    let former = match (former_policy(volume, new), is_by_deployer) {
        (former, true) => former.or(old.cloned()),
        (former, false) => former.zip(old.zip(new)).map(|(it, (old, new))| agreed(it, old, new)),
    };
    let former = former.filter(|former| new.is_none_or(|new| !weaker(former, new, now).is_empty()));
    let status = &mut volume.status;
    let ended_at = status.reduced_from.as_ref().and_then(|terms| terms.ended_at).or(Some(now));
    status.reduced_from =
        former.as_ref().map(|it| Box::new(RetentionTerms { ended_at, ..RetentionTerms::of(it) }));
    status.reduced_policy = former.map(Box::new);
}

/// Returns the policy as it was before a deployer weakened it. If only its terms were stored, the
/// other settings come from the current policy, or else from `next`.
fn former_policy(volume: &Volume, next: Option<&BackupPolicy>) -> Option<BackupPolicy> {
    let RetentionTerms { keep, schedule, .. } = volume.status.reduced_from.as_deref()?.clone();
    let stored = volume.status.reduced_policy.as_deref();
    Some(BackupPolicy {
        keep,
        schedule,
        ..stored.or(volume.policy.backup.as_ref()).or(next)?.clone()
    })
}

/// How a deployer has weakened the volume's backups, as participles such as `made rarer`.
pub fn reductions(volume: &Volume, now: Timestamp) -> Vec<&'static str> {
    let Some(policy) = &volume.policy.backup else { return vec!["turned off"] };
    former_policy(volume, None).map(|former| weaker(&former, policy, now)).unwrap_or_default()
}

/// Returns `former`, updated with each setting that an admin has changed from `old` to `new`.
fn agreed(former: BackupPolicy, old: &BackupPolicy, new: &BackupPolicy) -> BackupPolicy {
    macro_rules! merged {
        ($($field:ident)*) => {
            BackupPolicy {
                $($field: if old.$field == new.$field { former.$field } else { Clone::clone(&new.$field) }),*
            }
        };
    }
    merged!(repository schedule keep pause_max before after verify verify_every check_every size_bytes_min)
}

/// The ways in which `new` protects less than `old`.
fn weaker(old: &BackupPolicy, new: &BackupPolicy, now: Timestamp) -> Vec<&'static str> {
    let [old_pause, new_pause] = [old, new].map(|it| pause(it.schedule.as_ref(), now));
    // Zero stands for "only on request".
    let period = |every: Option<Duration>, default| match every {
        Some(Duration::ZERO) => Duration::MAX,
        every => every.unwrap_or(default),
    };
    let is_tested_less = old.verify.is_some()
        && (new.verify != old.verify
            || period(new.verify_every, DAY) > period(old.verify_every, DAY));
    // Setting a minimum size disables the size comparison with the previous backup.
    let is_checked_less = period(new.check_every, CHECK_EVERY_DEFAULT)
        > period(old.check_every, CHECK_EVERY_DEFAULT)
        || (old.size_bytes_min.is_none() && new.size_bytes_min.is_some())
        || new.size_bytes_min.unwrap_or(0) < old.size_bytes_min.unwrap_or(0);
    // Treat any change of the pre-backup command as weaker, because a command can put other files
    // into the backup and remove them afterwards.
    let is_inconsistent =
        (new.pause_max.is_zero() && !old.pause_max.is_zero()) || new.before != old.before;
    let ways = [
        (new_pause > old_pause, "made less frequent"),
        (keeps_less((old.keep, old_pause), (new.keep, new_pause)), "given a shorter retention"),
        (new.repository != old.repository, "sent to another repository"),
        (is_inconsistent, "given another pause or `before` command"),
        (is_tested_less || is_checked_less, "given weaker checks"),
    ];
    ways.into_iter().filter_map(|(holds, way)| holds.then_some(way)).collect()
}

/// Whether the `new` retention keeps fewer backups than the `old` one, or covers a shorter period.
/// Each is paired with the interval between backups, which determines the period that `last`
/// covers.
fn keeps_less(old: (Retention, Duration), new: (Retention, Duration)) -> bool {
    let counts = |it: Retention| [it.last, it.hourly, it.daily, it.weekly, it.monthly, it.yearly];
    let reach = |(keep, pause): (Retention, Duration)| {
        let steps = [pause, DAY / 24, DAY, DAY * 7, DAY * 30, DAY * 365];
        let spans = counts(keep).into_iter().zip(steps);
        spans
            .map(|(count, step)| step.saturating_mul(count.saturating_sub(1)))
            .max()
            .max(keep.all_for)
    };
    let has_fewer = counts(new.0).into_iter().zip(counts(old.0)).any(|(new, old)| new < old);
    // Without a schedule, the period covered by the last backups is unknown.
    let reaches_less = old.1 < Duration::MAX && reach(new) < reach(old);
    !new.0.keeps_all()
        && (old.0.keeps_all() || has_fewer || new.0.all_for < old.0.all_for || reaches_less)
}

/// Records a reduction if the first backup settings that a deployer has `declared` for a volume are
/// weaker than those of every backed-up volume in its stack, since the stack's data may go to this
/// volume from now on. Call this before the declaration is applied to the volume.
pub fn note_first_terms(
    state: &State,
    volume: &mut Volume,
    declared: &VolumePolicy,
    now: Timestamp,
) {
    let decides = |it: &VolumePolicy| it.backup.is_some() || it.off.contains(&Protection::Backups);
    let is_first = decides(declared) && !decides(&volume.declared) && !decides(&volume.policy);
    let Some(stack) = volume.stack().filter(|_| is_first && volume.has_local_data()) else {
        return;
    };
    let others = || state.volumes().filter(|it| it.stack() == Some(stack));
    // Skip a volume that only repeats an existing one, as when a global service creates the same
    // volume on each new node.
    if others().any(|it| it.name == volume.name && it.declared == *declared) {
        return;
    }
    // Volumes created by the same deployment don't replace each other, so compare only with volumes
    // from before the running deployment.
    let version = state.stack_by_name(stack).map(|it| &it.current);
    let began_at = version.filter(|it| it.state.is_running()).map(|it| it.created_at);
    let older = others().filter(|it| began_at.is_none_or(|at| it.meta.created_at < at));
    let rarest = older
        .filter_map(|it| it.policy.backup.as_ref())
        .map(|policy| (pause(policy.schedule.as_ref(), now), policy))
        .max_by_key(|(longest, _)| *longest);
    if let Some((longest, policy)) = rarest
        && declared.backup.as_ref().is_none_or(|own| pause(own.schedule.as_ref(), now) > longest)
    {
        // Only the schedule is compared, so record the volume's own retention. It then does not
        // count as a reduction.
        let keep = declared.backup.as_ref().map_or(policy.keep, |own| own.keep);
        let terms = RetentionTerms { ended_at: Some(now), keep, ..RetentionTerms::of(policy) };
        volume.status.reduced_from = Some(Box::new(terms));
    }
}

/// Returns the approximate longest gap between backups, which is unbounded without a schedule.
pub fn pause(schedule: Option<&Schedule>, now: Timestamp) -> Duration {
    schedule.and_then(|schedule| longest_pause(schedule, now)).unwrap_or(Duration::MAX)
}

/// Returns the approximate longest gap between backups in the coming months, or `None` if the
/// schedule ends.
fn longest_pause(schedule: &Schedule, now: Timestamp) -> Option<Duration> {
    (0..SAMPLES).try_fold(Duration::ZERO, |longest, index| {
        let at = now.plus(SAMPLE_STEP * index);
        let next = schedule.next_after(at)?;
        Some(longest.max(next.since(at)).max(schedule.next_after(next)?.since(next)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::primitives::schedule::Overlap;
    use shoal_model::primitives::zone::Zone;
    use shoal_model::volume::Repository;
    use shoal_model::{NodeId, VolumeId};

    fn keeping(last: u32) -> BackupPolicy {
        BackupPolicy {
            repository: Repository { location: "/b".to_owned(), secret: "key".to_owned() },
            schedule: None,
            keep: Retention { last, ..Retention::default() },
            pause_max: Duration::ZERO,
            before: None,
            after: None,
            verify: None,
            verify_every: None,
            check_every: None,
            size_bytes_min: None,
        }
    }

    /// Applies the changes, and returns the `--keep-last` counts of the recorded earlier terms.
    /// Each change sets `--keep-last`, or turns backups off if it is `None`.
    fn remembered(changes: impl IntoIterator<Item = Option<u32>>) -> Vec<u32> {
        let mut volume = Volume::new(VolumeId::MIN, "data".to_owned(), NodeId::MIN);
        for last in changes {
            let backup = last.map(keeping);
            let policy = VolumePolicy { backup, ..VolumePolicy::default() };
            remember(&mut volume, &policy, Timestamp(1));
            volume.policy = policy;
        }
        volume.status.earlier_terms.iter().map(|terms| terms.keep.last).collect()
    }

    #[test]
    fn only_a_deployers_step_to_rarer_backups_is_noted() {
        for (changes, is_by_deployer, is_noted) in [
            ("@daily,off", true, true),
            ("@daily,off", false, false),
            ("@daily,manual", true, true),
            ("@daily,* * 1 1 *", true, true),
            ("@daily,off,@weekly", true, true),
            ("@daily,off,30 4 * * *", true, false),
            ("manual,@daily,@hourly", true, false),
        ] {
            let mut volume = Volume::new(VolumeId::MIN, "data".to_owned(), NodeId::MIN);
            for times in changes.split(',') {
                let schedule = (times != "manual").then(|| Schedule {
                    times: times.to_owned(),
                    zone: Zone::named(""),
                    overlap: Overlap::Skip,
                });
                let backup = (times != "off").then(|| BackupPolicy { schedule, ..keeping(1) });
                let policy = VolumePolicy { backup, ..VolumePolicy::default() };
                note_reduction(&mut volume, &policy, is_by_deployer, Timestamp(1));
                volume.policy = policy;
            }
            assert_eq!(volume.status.reduced_from.is_some(), is_noted, "{changes}");
        }
    }

    #[test]
    fn every_weakening_by_a_deployer_is_noted_until_it_is_undone() {
        type Change = fn(&mut BackupPolicy);
        let changes: [(Change, &[&str]); 8] = [
            (|it| it.size_bytes_min = Some(1), &["given weaker checks"]),
            (|it| it.keep.last = 1, &["given a shorter retention"]),
            (|it| it.keep = Retention::default(), &[]),
            (|it| it.keep.last = 20, &[]),
            (|it| it.repository.location = "/c".to_owned(), &["sent to another repository"]),
            (|it| it.verify = Some("true".to_owned()), &["given weaker checks"]),
            (|it| it.check_every = Some(Duration::ZERO), &["given weaker checks"]),
            (|it| it.before = None, &["given another pause or `before` command"]),
        ];
        let commands = (Some("dump".to_owned()), Some("check".to_owned()));
        let good = BackupPolicy { before: commands.0, verify: commands.1, ..keeping(14) };
        for (change, expected) in changes {
            let mut volume = Volume::new(VolumeId::MIN, "data".to_owned(), NodeId::MIN);
            let mut set = |backup: &BackupPolicy, is_by_deployer| {
                let policy = VolumePolicy { backup: Some(backup.clone()), ..Default::default() };
                note_reduction(&mut volume, &policy, is_by_deployer, Timestamp(1));
                volume.policy = policy;
                reductions(&volume, Timestamp(1))
            };
            set(&good, false);
            let mut changed = good.clone();
            change(&mut changed);
            assert_eq!(set(&changed, true), expected);
            // The reduction is still reported after an admin changes an unrelated setting.
            changed.after = Some("true".to_owned());
            assert_eq!(set(&changed, false), expected);
            assert!(!set(&good, true).iter().any(|way| expected.contains(way)));
        }
    }

    #[test]
    fn neither_a_pause_nor_many_changes_end_a_promise() {
        assert_eq!(remembered([Some(9), Some(9), None, Some(1)]), [9]);
        let worn = remembered((1..100).rev().map(Some));
        assert_eq!((worn.len(), worn[0]), (EARLIER_TERMS_MAX, 0));
    }
}
