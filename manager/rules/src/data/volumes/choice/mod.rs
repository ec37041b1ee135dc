//! Chooses which of a volume's backups a restore may use. Does no I/O.
//!
//! A repository's listing is untrusted. Unless the user chooses explicitly, only a backup in the
//! cluster's own catalog is used.

use shoal_model::volume::catalog::{Caveat, Maker};
use shoal_model::volume::feed::ListedBackup;
use shoal_model::volume::history::{BackupHistory, Evaluated, KnownBackup, SnapshotStatus};
use shoal_model::volume::restore::Pick;
use shoal_model::{OperationId, Timestamp, Volume};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

/// How far the clock of a node that made a backup may be ahead.
const CLOCK_ERROR_MAX: Duration = Duration::from_secs(5 * 60);

/// The most backups that a refusal lists.
const SHOWN_MAX: usize = 10;

/// The user's criteria for choosing a backup, and the time of the request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Criteria<'a> {
    pub(crate) pick: &'a Pick,
    pub(crate) until: Option<Timestamp>,
    /// When the backups were listed. The lists may lack backups that finished after this time.
    pub(crate) listed_at: Timestamp,
    pub(crate) now: Timestamp,
}

/// Why no backup was chosen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Objection {
    /// The user has to choose. The text lists the candidates.
    InDoubt(String),
    NoBackup(String),
}

/// The backup snapshots in a repository that have a given volume's name.
#[derive(Debug)]
pub(crate) struct Candidates<'a> {
    /// The evaluated snapshots, newest first.
    evaluated: Vec<Evaluated<'a>>,
    /// The volume's backup history, or `None` if the cluster has never had this volume's data.
    history: Option<BackupHistory>,
    /// The backup in progress, whose snapshot may appear in the repository before the leader is
    /// told about it.
    running: Option<OperationId>,
    /// The ids of the backup snapshots which suggest that the cluster was reverted to a VM or disk
    /// snapshot, or has a clone.
    unremembered: BTreeSet<&'a String>,
}

impl Criteria<'_> {
    /// Whether `at` is no later than the requested time. A time in whole seconds includes all of
    /// that second, because listings show whole seconds, and a time copied from a listing must
    /// select that backup.
    pub(crate) fn includes(&self, at: Timestamp) -> bool {
        self.until.is_none_or(|until| {
            let is_whole_second = until == Timestamp::from_seconds(until.seconds());
            at <= until || (is_whole_second && at.seconds() == until.seconds())
        })
    }

    fn is_future(&self, entry: &Evaluated<'_>) -> bool {
        entry.at > self.now.plus(CLOCK_ERROR_MAX)
    }
}

impl<'a> Candidates<'a> {
    /// Compares the snapshots with what the cluster knows about the volume.
    pub(crate) fn new(volume: Option<&Volume>, listed: &[&'a ListedBackup]) -> Self {
        let volume = volume.filter(|volume| volume.epoch > 1 || !volume.status.awaits_data);
        let history = volume.map(Volume::backup_history);
        let mut evaluated = match volume.zip(history.as_ref()) {
            Some((volume, history)) => history.evaluate(volume.id, listed),
            None => listed.iter().map(|backup| Evaluated::foreign(backup)).collect(),
        };
        evaluated.sort_by_key(|entry| Reverse(entry.at));
        let unremembered = evaluated
            .iter()
            .filter(|entry| volume.is_some_and(|volume| is_unremembered(volume, entry)))
            .map(|entry| &entry.backup.snapshot)
            .collect();
        let running = volume.and_then(|volume| volume.status.backups.wanted);
        Self { evaluated, history, running, unremembered }
    }

    /// Whether any of the snapshots claims to belong to this volume, rather than to another volume
    /// with the same name.
    pub(crate) fn has_own(&self) -> bool {
        self.evaluated.iter().any(|entry| entry.standing != SnapshotStatus::Foreign)
    }

    /// Returns the last backup of an earlier volume with this name, such as one that was removed or
    /// lost. That volume must have made no backup after `created_at`.
    pub(crate) fn predecessor(&self, created_at: Timestamp) -> Option<&Evaluated<'a>> {
        let foreign =
            || self.evaluated.iter().filter(|entry| entry.standing == SnapshotStatus::Foreign);
        let later = foreign().filter(|entry| entry.at > created_at);
        let living: BTreeSet<_> = later.map(|entry| entry.backup.volume_id).collect();
        foreign().find(|entry| !living.contains(&entry.backup.volume_id))
    }

    /// Returns the newest backup of another volume with this name, as of the requested time.
    pub(crate) fn newest_foreign(&self, criteria: &Criteria<'_>) -> Option<Evaluated<'a>> {
        self.in_range(criteria).into_iter().find(|entry| entry.standing == SnapshotStatus::Foreign)
    }

    /// Returns the backups that may be restored, best first. On success, there is at least one.
    pub(crate) fn ranked(&self, criteria: &Criteria<'_>) -> Result<Vec<Evaluated<'a>>, Objection> {
        let Some(oldest) = self.evaluated.last() else {
            return Err(Objection::NoBackup("the repository has no backup of it".to_owned()));
        };
        if let Pick::Snapshot(start) = criteria.pick {
            return self.named(start).map(|entry| vec![entry]);
        }
        let in_range = self.in_range(criteria);
        if in_range.is_empty() {
            return Err(Objection::NoBackup(format!(
                "its oldest backup is from {}",
                time(oldest.at)
            )));
        }
        if let Some(doubt) = self.doubt(criteria) {
            return Err(Objection::InDoubt(doubt));
        }
        let mut ranked = self.acceptable(criteria);
        // A group may fall back to an older backup, which must not come from a recovery drill
        // either.
        ranked.retain(|entry| entry.index.is_some() || entry.backup.caveat.is_none());
        if ranked.is_empty() {
            let reason = "the backup catalog lists none of these backups for this volume";
            return Err(Objection::InDoubt(self.listing(reason, &in_range, criteria)));
        }
        Ok(ranked)
    }

    /// Returns why the best backup can't be used without the user's confirmation.
    pub(crate) fn doubt(&self, criteria: &Criteria<'_>) -> Option<String> {
        match criteria.pick {
            Pick::Snapshot(_) => None,
            Pick::Newest => self.caveat(criteria),
            Pick::Undisputed | Pick::Known => {
                self.dispute(criteria).or_else(|| self.caveat(criteria))
            }
        }
    }

    /// The caveat that was recorded with the best backup. A recovery drill, or a machine that was
    /// reverted to a snapshot, creates backups that are the newest but contain old data.
    fn caveat(&self, criteria: &Criteria<'_>) -> Option<String> {
        let acceptable = self.acceptable(criteria);
        let best = acceptable.first()?;
        let caveat = best.backup.caveat?;
        let may_be_stale = caveat == Caveat::Disputed
            && *criteria.pick == Pick::Newest
            && !self.unremembered.is_empty();
        if best.standing == SnapshotStatus::Known && !may_be_stale {
            return None;
        }
        let plain = acceptable.iter().filter(|entry| entry.backup.caveat.is_none());
        let shown = Vec::from_iter([best].into_iter().chain(plain).copied());
        let reason =
            "its newest backup may not have the newest data; choose a backup with `--snapshot`";
        Some(self.listing(reason, &shown, criteria))
    }

    /// Describes where the repository contradicts the backup catalog, or itself.
    fn dispute(&self, criteria: &Criteria<'_>) -> Option<String> {
        let mut shown = self.in_range(criteria);
        let Some(history) = &self.history else {
            let newest = shown.first()?;
            let is_mixed =
                shown.iter().any(|entry| entry.backup.volume_id != newest.backup.volume_id);
            let reason = if is_mixed {
                "several volumes of this name have backups in the repository"
            } else {
                criteria
                    .is_future(newest)
                    .then_some("its newest backup has a timestamp in the future")?
            };
            return Some(self.listing(reason, &shown, criteria));
        };
        let best = *self.acceptable(criteria).first().filter(|_| *criteria.pick != Pick::Known)?;
        shown.retain(|entry| {
            (entry.standing == SnapshotStatus::Unrecorded && entry.at > best.at)
                || (*entry != best && self.unremembered.contains(&entry.backup.snapshot))
        });
        let reason = if shown.is_empty() {
            let lost = lost_backup(history, &best, criteria)?;
            let id = short(&lost.snapshot);
            format!("its last backup ({id} of {}) is missing from the repository", time(lost.at))
        } else if shown.iter().all(|entry| entry.at <= best.at) {
            "a machine was reverted to a snapshot or cloned, so an earlier backup may have newer \
             data than the last one"
                .to_owned()
        } else {
            "the repository has newer backups of this volume that are not in the backup catalog"
                .to_owned()
        };
        shown.truncate(SHOWN_MAX - 1);
        shown.push(best);
        Some(self.listing(&reason, &shown, criteria))
    }

    /// Returns this volume's backup that is crash-consistent with another volume's backup. It must
    /// be at least as trusted as that backup.
    pub(crate) fn beside(
        &self,
        other: &Evaluated<'_>,
        criteria: &Criteria<'_>,
    ) -> Option<Evaluated<'a>> {
        let instant = other.backup.instant?;
        let worst = match (&self.history, criteria.pick) {
            (None, _) => SnapshotStatus::Foreign,
            (Some(_), Pick::Newest) => other.standing.max(SnapshotStatus::Unrecorded),
            (Some(_), _) => other.standing.max(SnapshotStatus::Older),
        };
        let same = self.evaluated.iter().filter(|entry| entry.backup.instant == Some(instant));
        let standing =
            same.clone().map(|entry| entry.standing).min().filter(|best| *best <= worst)?;
        only(same.filter(|entry| entry.standing == standing)).copied()
    }

    fn named(&self, start: &str) -> Result<Evaluated<'a>, Objection> {
        let matches =
            self.evaluated.iter().filter(|entry| entry.backup.snapshot.starts_with(start));
        if matches.clone().next().is_none() {
            return Err(Objection::NoBackup(format!("it has no snapshot `{start}`")));
        }
        only(matches)
            .copied()
            .ok_or_else(|| Objection::NoBackup(format!("several snapshots begin with `{start}`")))
    }

    fn in_range(&self, criteria: &Criteria<'_>) -> Vec<Evaluated<'a>> {
        let is_running = |entry: &Evaluated<'_>| {
            entry.index.is_none()
                && self.running.is_some()
                && entry.backup.backup_id == self.running
        };
        let finished = self.evaluated.iter().filter(|entry| !is_running(entry));
        finished.filter(|entry| criteria.includes(entry.at)).copied().collect()
    }

    fn acceptable(&self, criteria: &Criteria<'_>) -> Vec<Evaluated<'a>> {
        let mut found = self.in_range(criteria);
        found.retain(|entry| entry.standing == SnapshotStatus::Known || !criteria.is_future(entry));
        if self.history.is_none() {
            let newest = found.first().map(|entry| entry.backup.volume_id);
            found.retain(|entry| Some(entry.backup.volume_id) == newest);
        } else if *criteria.pick == Pick::Newest {
            found.retain(|entry| entry.standing <= SnapshotStatus::Unrecorded);
        } else {
            found.retain(|entry| entry.standing <= SnapshotStatus::Older);
            // Sort by the order that the leader recorded, which is correct even if a primary node's
            // clock was wrong.
            found.sort_by_key(|entry| Reverse(entry.index));
        }
        found
    }

    fn listing(&self, reason: &str, entries: &[Evaluated<'_>], criteria: &Criteria<'_>) -> String {
        let mut text = format!("{reason}:");
        for entry in entries.iter().take(SHOWN_MAX) {
            let ListedBackup { snapshot, host, volume_id, .. } = entry.backup;
            let id = volume_id.map_or("no id".to_owned(), |id| id.to_string());
            let remark = match entry.standing {
                SnapshotStatus::Known => "known to the cluster".to_owned(),
                SnapshotStatus::Older => "older than the backup catalog".to_owned(),
                SnapshotStatus::Unrecorded => "not in the backup catalog".to_owned(),
                SnapshotStatus::Foreign if self.history.is_some() => {
                    format!("of another volume ({id})")
                }
                SnapshotStatus::Foreign => format!("of volume {id}"),
            };
            let future = if criteria.is_future(entry) { ", from the future" } else { "" };
            text += &format!(
                "\n  {}  {}  made on {host}, {remark}{future}",
                short(snapshot),
                time(entry.at)
            );
            text.extend(entry.backup.caveat.map(|caveat| format!(", {}", caveat.describe())));
        }
        text
    }
}

/// Whether a snapshot is unknown: either the primary node's disk has no record of it, or the
/// cluster has neither requested nor accepted it. The listing may come from an earlier repository,
/// whose old snapshots are not in the catalog.
fn is_unremembered(volume: &Volume, entry: &Evaluated<'_>) -> bool {
    let (Some(catalog), Some(seen)) = (&volume.status.backups.catalog, entry.backup.seen()) else {
        return false;
    };
    if catalog.inventory.forgotten.is_some_and(|found| found.newest == seen.snapshot) {
        return true;
    }
    let was_found = catalog.inventory.unknown.is_some_and(|found| found.newest == seen.snapshot);
    entry.backup.volume_id == Some(volume.id)
        && (was_found || entry.standing == SnapshotStatus::Unrecorded)
        && catalog.maker_of(&seen) == Maker::Unknown
}

/// Returns the last backup in the history if it is newer than the `best` one in the repository.
/// This is not checked for a restore to a given time, since retention removes older backups on
/// purpose.
fn lost_backup<'a>(
    history: &'a BackupHistory,
    best: &Evaluated<'_>,
    criteria: &Criteria<'_>,
) -> Option<&'a KnownBackup> {
    let last = history.known.iter().rposition(|known| known.at <= criteria.listed_at)?;
    history.known.get(last).filter(|_| criteria.until.is_none() && best.index < Some(last))
}

fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}

/// Shortens a snapshot id to the length that restic displays.
pub(crate) fn short(snapshot: &str) -> String {
    snapshot.chars().take(8).collect()
}

pub(crate) fn time(at: Timestamp) -> String {
    at.format("%F %T UTC")
}

#[cfg(test)]
mod tests;
