//! Decides how a deployment handles existing backups that have the same name as one of its new
//! volumes. Does no I/O.
//!
//! A new volume gets a new id, and old backups are deleted by volume id. So no decision here can
//! cause a backup to be deleted.

use super::choice::{Candidates, Criteria, short, time};
use shoal_model::Timestamp;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::volume::feed::ListedBackup;
use shoal_model::volume::history::Evaluated;
use shoal_model::volume::restore::Pick;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of earlier volumes with the same name that are shown.
const SHOWN_MAX: usize = 10;

/// The result of looking up a new volume's name in a repository.
#[derive(Clone, Copy)]
pub(crate) struct Finding<'a> {
    pub(crate) name: &'a str,
    pub(crate) location: &'a str,
    pub(crate) list: &'a Result<Vec<ListedBackup>, RpcError>,
    /// Whether a restore of this volume has already failed, which shows that it has had backups.
    pub(crate) was_tried: bool,
}

/// The decision about existing backups of new volumes. The deployment continues only if there are
/// no `objections`.
#[derive(Debug, Default)]
pub(crate) struct BackupDecision<'a> {
    /// The backups to restore, by the name of the volume.
    pub(crate) chosen: BTreeMap<&'a str, &'a ListedBackup>,
    pub(crate) warnings: Vec<String>,
    pub(crate) objections: Vec<String>,
}

/// Returns the decision for a user who has not yet said whether to restore the existing backups.
pub(crate) fn offer<'a>(findings: &[Finding<'a>], now: Timestamp) -> BackupDecision<'a> {
    let mut decision = BackupDecision::default();
    let criteria = Criteria { pick: &Pick::Undisputed, until: None, listed_at: now, now };
    for finding in findings {
        let name = finding.name;
        match finding.error() {
            Some(err) if err.code == ErrorCode::Unavailable && !finding.was_tried => {
                decision.warnings.push(format!(
                    "volume `{name}` starts empty, and it is not known whether it has backups: \
                     {err}; check later with `shoal volume backups {name}`"
                ));
            }
            None if finding.backups().is_empty() && !finding.was_tried => {}
            None if finding.candidates().doubt(&criteria).is_some() => {
                decision.objections.push(finding.describe_choice());
            }
            _ => decision.objections.push(finding.describe()),
        }
    }
    decision
}

/// Like [`offer`], for a request that can't restore anything itself. `empty` tells the user how to
/// start the volume without data.
pub(crate) fn offer_command<'a>(
    findings: &[Finding<'a>],
    empty: &str,
    now: Timestamp,
) -> BackupDecision<'a> {
    let mut decision = BackupDecision::default();
    for finding in findings {
        let Finding { name, location, .. } = finding;
        let own = offer(&[*finding], now);
        decision.warnings.extend(own.warnings);
        if !own.objections.is_empty() {
            decision.objections.push(format!(
                "{}. To restore that data, first run `shoal volume restore {name} --from \
                 {location} --secret SECRET` as an admin. To start empty, {empty}",
                finding.describe()
            ));
        }
    }
    decision
}

/// Returns the decision for a user who wants to restore the data, and may have specified some
/// `snapshots`.
pub(crate) fn choose<'a>(
    findings: &[Finding<'a>],
    snapshots: &[String],
    now: Timestamp,
) -> BackupDecision<'a> {
    let mut decision = BackupDecision::default();
    let named = |finding: &Finding<'_>| snapshots.iter().find(|start| finding.has(start)).cloned();
    let has_any = findings.iter().any(|finding| !finding.backups().is_empty());
    // Specifying a snapshot also selects the backups of the volumes that were backed up with it.
    let mut ordered = findings.to_vec();
    ordered.sort_by_key(|finding| named(finding).is_none());
    for finding in &ordered {
        let pick = named(finding).map_or(Pick::Undisputed, Pick::Snapshot);
        if pick == Pick::Undisputed && decision.chosen.contains_key(finding.name) {
            continue;
        }
        let criteria = Criteria { pick: &pick, until: None, listed_at: now, now };
        let text = finding.describe();
        match finding.candidates().ranked(&criteria) {
            Ok(ranked) => decision.take(finding.name, &ranked, findings, &criteria),
            Err(_) if !finding.backups().is_empty() => {
                decision.objections.push(finding.describe_choice());
            }
            Err(_) if has_any && finding.error().is_none() => {
                decision.warnings.push(format!("{text}, and begins empty"));
            }
            Err(_) => decision.objections.push(text),
        }
    }
    for start in snapshots {
        if !decision.chosen.values().any(|backup| backup.snapshot.starts_with(start)) {
            decision
                .objections
                .push(format!("snapshot `{start}` can't be restored to any new volume"));
        }
    }
    decision.warnings.extend(split_warning(&decision.chosen));
    decision
}

/// Describes a backup, as in "snapshot 1a2b3c4d of 2026-03-01 14:00:00 UTC, made on server1".
pub(crate) fn describe(backup: &ListedBackup) -> String {
    let ListedBackup { snapshot, at, host, caveat, .. } = backup;
    let caveat = caveat.map(|caveat| format!(", {}", caveat.describe())).unwrap_or_default();
    format!("snapshot {} of {}, made on {host}{caveat}", short(snapshot), time(*at))
}

fn split_warning(chosen: &BTreeMap<&str, &ListedBackup>) -> Option<String> {
    chosen.iter().find_map(|(name, backup)| {
        let mut others = backup.with.iter().filter_map(|other| chosen.get(other.as_str()));
        let other = others.find(|it| it.instant.is_none() || it.instant != backup.instant)?;
        Some(format!(
            "a task has written to both volumes `{name}` and `{}`, but their backups are not from \
             the same instant: check the data",
            other.volume
        ))
    })
}

impl<'a> BackupDecision<'a> {
    /// Selects the best of the `ranked` backups for which the task's other volumes have a
    /// crash-consistent backup, together with those backups. If there is none, selects the best
    /// backup alone.
    fn take(
        &mut self,
        name: &'a str,
        ranked: &[Evaluated<'a>],
        findings: &[Finding<'a>],
        criteria: &Criteria<'_>,
    ) {
        let Some(best) = ranked.first() else { return };
        let fellows = findings.iter().filter(|other| {
            best.backup.with.iter().any(|name| name == other.name) && !other.backups().is_empty()
        });
        let fellows: Vec<_> = fellows.map(|other| (other.name, other.candidates())).collect();
        let whole = ranked.iter().find_map(|entry| {
            let beside = fellows.iter().map(|(name, candidates)| {
                Some((*name, candidates.beside(entry, criteria)?.backup))
            });
            Some((entry.backup, beside.collect::<Option<Vec<_>>>()?))
        });
        let (own, others) = whole.unwrap_or((best.backup, Vec::new()));
        if own != best.backup {
            self.warnings.push(format!(
                "volume `{name}` is not restored from {}, because the other volumes of its task \
                 have no backup from that instant",
                describe(best.backup)
            ));
        }
        self.chosen.insert(name, own);
        for (name, backup) in others {
            self.chosen.entry(name).or_insert(backup);
        }
    }
}

impl<'a> Finding<'a> {
    /// Returns the error from listing the repository, if any. A repository that does not exist yet
    /// is not an error.
    fn error(&self) -> Option<&'a RpcError> {
        self.list.as_ref().err().filter(|err| err.code != ErrorCode::NotFound)
    }

    fn backups(&self) -> Vec<&'a ListedBackup> {
        self.list.iter().flatten().filter(|backup| backup.volume == self.name).collect()
    }

    fn has(&self, start: &str) -> bool {
        self.backups().iter().any(|backup| backup.snapshot.starts_with(start))
    }

    fn candidates(&self) -> Candidates<'a> {
        Candidates::new(None, &self.backups())
    }

    fn describe_choice(&self) -> String {
        let newest = self.backups().into_iter().max_by_key(|it| (it.caveat.is_none(), it.at));
        let id = newest.map(|backup| short(&backup.snapshot)).unwrap_or_default();
        format!(
            "{}. To restore, specify the right backup, for example --restore={id}",
            self.describe()
        )
    }

    /// Describes the last backup of each volume that has had this name. The newest one overall may
    /// come from a volume that was started empty by mistake, or from a recovery drill.
    fn describe(&self) -> String {
        let Self { name, location, .. } = self;
        if let Some(err) = self.error() {
            return format!(
                "volume `{name}` is new, and may have backups that can't be read: {err}. Fix that \
                 first if you want to restore them"
            );
        }
        let mut last = self.backups();
        last.sort_by_key(|backup| Reverse(backup.at));
        let mut seen = BTreeSet::new();
        // If a newer backup has a caveat, the last backup without one is listed after it.
        last.retain(|backup| {
            !seen.contains(&(backup.volume_id, false))
                && seen.insert((backup.volume_id, backup.caveat.is_some()))
        });
        let volumes: BTreeSet<_> = last.iter().map(|backup| backup.volume_id).collect();
        let shown: Vec<_> = last.into_iter().take(SHOWN_MAX).map(describe).collect();
        let what = match volumes.len() {
            0 => return format!("volume `{name}` has no backups in `{location}`"),
            1 => "of a volume with that name. The latest is",
            _ => "of several volumes with that name. The latest of each are",
        };
        format!("volume `{name}` is new, but `{location}` has backups {what} {}", shown.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::{OperationId, VolumeId};

    /// Builds the result of a listing from `words`, which is either the name of an error or a list
    /// of backups. For example, `a2` is a backup of the earlier volume `a` at time 2.
    fn list(name: &str, other: &str, words: &str) -> Result<Vec<ListedBackup>, RpcError> {
        let backup = |word: &str| {
            let instant: u8 = word[1..].parse().unwrap();
            ListedBackup {
                snapshot: format!("{name}-{word}"),
                at: Timestamp::from_seconds(instant.into()),
                volume: name.to_owned(),
                volume_id: Some(VolumeId::from_bits(word.as_bytes()[0].into())),
                host: "old".to_owned(),
                backup_id: None,
                caveat: None,
                with: vec![other.to_owned()],
                instant: Some(OperationId::from_bits(instant.into())),
            }
        };
        match words {
            "none" => Err(RpcError::new(ErrorCode::NotFound, words)),
            "silent" => Err(RpcError::new(ErrorCode::Unavailable, words)),
            "password" => Err(RpcError::new(ErrorCode::FailedPrecondition, words)),
            _ => Ok(words.split_whitespace().map(backup).collect()),
        }
    }

    /// Checks the decision for the volumes `db` and `wal`. `expected` is `stop`, or the chosen
    /// snapshots with a `!` for each warning.
    #[track_caller]
    fn check([db, wal]: [&str; 2], restore: Option<&str>, expected: &str) {
        let lists = [("db", list("db", "wal", db)), ("wal", list("wal", "db", wal))];
        let findings = lists.each_ref().map(|(name, list)| Finding {
            name,
            location: "/r",
            list,
            was_tried: false,
        });
        let decision = match restore {
            Some(ids) => {
                let ids = Vec::from_iter(ids.split_whitespace().map(str::to_owned));
                choose(&findings, &ids, Timestamp::from_seconds(100))
            }
            None => offer(&findings, Timestamp::from_seconds(100)),
        };
        let chosen = Vec::from_iter(decision.chosen.values().map(|it| it.snapshot.as_str()));
        let outcome = chosen.join(" ") + &"!".repeat(decision.warnings.len());
        let outcome = if decision.objections.is_empty() { outcome.as_str() } else { "stop" };
        assert_eq!(outcome, expected, "{decision:?}");
    }

    #[test]
    fn backups_and_a_wrong_password_stop_a_deployment_but_silence_is_a_warning() {
        check(["none", ""], None, "");
        check(["", "a1"], None, "stop");
        check(["password", ""], None, "stop");
        check(["silent", ""], None, "!");
    }

    #[test]
    fn a_user_who_expects_data_never_gets_only_empty_volumes() {
        check(["none", ""], Some(""), "stop");
        check(["a1", "silent"], Some(""), "stop");
        check(["a1", "a1"], Some("typo"), "stop");
        check(["a1", ""], Some(""), "db-a1!");
    }

    #[test]
    fn the_volumes_of_a_task_get_one_instant() {
        check(["a1 a2", "a1 a2"], Some(""), "db-a2 wal-a2");
        check(["a1 a2", "a1"], Some(""), "db-a1 wal-a1!");
        check(["a2", "a1"], Some(""), "db-a2 wal-a1!");
        check(["a1 a2", "a1 a2"], Some("db-a1 wal-a2"), "db-a1 wal-a2!");
    }

    #[test]
    fn the_user_chooses_between_earlier_volumes() {
        check(["a1 b2", "a1 b2"], Some(""), "stop");
        check(["a1 b2", "a1 b2"], Some("wal-a1"), "db-a1 wal-a1");
    }
}
