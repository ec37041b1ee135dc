//! Validates a node's reports about volumes. Only reports about its own role, in the current epoch,
//! are accepted.
//!
//! Values that differ only slightly from the stored ones are treated as unchanged, so that they
//! cause no write.

use shoal_model::cluster::level;
use shoal_model::primitives::error::{ReportedError, printable_bytes};
use shoal_model::volume::catalog::{Inventory, NOTED_MAX};
use shoal_model::volume::checks::CheckOutcome;
use shoal_model::volume::feed::{Held, Progress, VolumeReport};
use shoal_model::volume::found::{FOUND_MAX, FoundData, UNKNOWN_COPY_EPOCH};
use shoal_model::volume::restore_test::RestoreTestOutcome;
use shoal_model::volume::status::{MadeBackup, Serial, Shortage, StandbyCopy};
use shoal_model::{NodeId, OperationId, Timestamp, Volume, VolumeId};
use shoal_store::State;
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum length of a reason or a warning in bytes.
const TEXT_BYTES_MAX: usize = 1 << 10;

/// Maximum length of a snapshot id or a volume name in bytes.
const NAME_BYTES_MAX: usize = 300;

/// The largest size that is accepted from a node, because Docker's clients read sizes as signed
/// numbers.
const BYTES_MAX: u64 = u64::MAX >> 1;

/// A stored size is updated only when it has changed by this much, and also by a sixteenth.
const SIZE_STEP_BYTES: u64 = 64 << 10;

/// The assumed transit time of a report. It can only make a copy count as older, never as newer.
const REPORT_DELAY: Duration = Duration::from_millis(250);

/// The maximum difference assumed between two reports of the same copy's time.
const COPY_JITTER: Duration = Duration::from_secs(1);

/// The highest epoch accepted from a node. A volume's record may be raised to the epoch of a
/// generation marker, and must still be able to increment it without overflow.
const EPOCH_MAX: u64 = 1 << 48;

/// The maximum number of snapshots that are accepted from a standby's report: it keeps its copy and
/// that copy's parent.
const SNAPSHOTS_MAX: usize = 2;

/// The checked part of one [`VolumeReport`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckedReport {
    pub epoch: u64,
    pub held: Option<Held>,
    pub copy: Option<StandbyCopy>,
    pub operation: Option<(OperationId, Progress)>,
    pub former: Vec<(u64, Option<String>)>,
    pub restore_test: Option<(OperationId, RestoreTestOutcome)>,
    pub shortage: Option<Shortage>,
    pub missing_bind: Option<String>,
    pub is_copy_damaged: bool,
    pub image_problem: Option<String>,
    pub newer_copy: Option<NodeId>,
    /// The last transfer known to a primary node that was reverted to a snapshot.
    pub sent: Option<Serial>,
}

/// The latest reports of one node.
pub type NodeReports = BTreeMap<VolumeId, CheckedReport>;

/// Validates a list of volume reports that was received from `sender` at `now`.
pub fn volume_reports(
    state: &State,
    sender: NodeId,
    reports: Vec<VolumeReport>,
    now: Timestamp,
) -> NodeReports {
    let check = |report: VolumeReport| {
        let volume =
            state.volume(report.volume_id).filter(|volume| volume.epoch == report.epoch)?;
        let is_concerned = volume.node_id == sender || volume.guests().contains(&sender);
        is_concerned.then(|| (volume.id, checked_report(state, volume, sender, report, now)))
    };
    reports.into_iter().filter_map(check).collect()
}

/// Validates the data that a node reports having found on its disk. The names appear in commands
/// that people paste into a shell.
pub fn found_data(reported: Vec<FoundData>) -> Vec<FoundData> {
    let is_plausible = |FoundData { name, marker, is_retained }: &FoundData| {
        let epoch_min = if *is_retained { UNKNOWN_COPY_EPOCH } else { 1 };
        let is_plain = name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter));
        is_plain
            && name.len() <= NAME_BYTES_MAX
            && marker.is_none_or(|(_, epoch)| (epoch_min..=EPOCH_MAX).contains(&epoch))
    };
    reported.into_iter().take(FOUND_MAX).filter(is_plausible).collect()
}

fn checked_report(
    state: &State,
    volume: &Volume,
    sender: NodeId,
    report: VolumeReport,
    now: Timestamp,
) -> CheckedReport {
    let stored = volume.status.copies.iter().find(|copy| copy.node_id == sender);
    let copy = stored.map(|stored| standby_copy(state, volume, stored, &report, now));
    let VolumeReport {
        volume_id: _,
        epoch,
        held,
        copy_age: _,
        copy_problem: _,
        operation,
        former,
        copy_snapshots: _,
        restore_test,
        shortage,
        copy_epoch: _,
        missing_bind,
        is_copy_damaged,
        copy_serial,
        newer_copy,
        images: _,
        image_problem,
    } = report;
    let status = &volume.status;
    let operation = operation.and_then(|(id, progress)| {
        let own = status.operation.as_ref().filter(|operation| operation.id == id)?;
        let is_target = own.target == sender;
        match progress {
            Progress::Failed(reason) => (is_target || volume.node_id == sender)
                .then(|| (id, Progress::Failed(text(&reason)))),
            Progress::Staged | Progress::Finished => is_target.then_some((id, progress)),
        }
    });
    let own_former =
        status.former.iter().filter(|former| former.node_id == sender).filter_map(|stored| {
            let (epoch, name) = former.iter().find(|(epoch, _)| *epoch == stored.epoch)?;
            Some((*epoch, name.as_ref().map(|name| printable_bytes(name, NAME_BYTES_MAX))))
        });
    let held = held.filter(|_| volume.node_id == sender).map(|it| holding(volume, it));
    let restore_test =
        restore_test.and_then(|(id, reported)| Some((id, outcome(volume, sender, id, reported)?)));
    let shortage = shortage.filter(|_| held.is_some() || copy.is_some());
    CheckedReport {
        epoch,
        held,
        copy,
        operation,
        former: own_former.collect(),
        restore_test,
        shortage,
        missing_bind: missing_bind.filter(|path| status.binds.contains(path)),
        is_copy_damaged,
        image_problem: image_problem.as_deref().map(text),
        sent: copy_serial.filter(|_| volume.node_id == sender),
        newer_copy: newer_copy.filter(|id| status.copies.iter().any(|copy| copy.node_id == *id)),
    }
}

fn standby_copy(
    state: &State,
    volume: &Volume,
    stored: &StandbyCopy,
    report: &VolumeReport,
    now: Timestamp,
) -> StandbyCopy {
    let has_v0_3 = state.feature_level() >= level::V0_3;
    let serial = report.copy_serial.filter(|serial| has_v0_3 && serial.epoch <= EPOCH_MAX);
    // If a standby's disk was reverted to a snapshot, the copy that the stored time refers to no
    // longer exists.
    let known = stored.as_of.filter(|_| serial >= stored.serial);
    let is_replaced =
        report.copy_epoch.is_some_and(|epoch| epoch < volume.status.history_first_epoch);
    // A copy that has a serial is compared by its epoch only. After a reboot with a wrong clock it
    // can look arbitrarily old, yet still be the newest data available.
    let began_at = volume.status.history_began_at;
    let is_of_history = |age: &Duration| serial.is_some() || ago(now, *age) >= began_at;
    let age = report.copy_age.filter(|age| !is_replaced && is_of_history(age));
    let as_of = age.and_then(|age| copy_time(volume, known, age, now));
    let is_stored = as_of.is_some() && state.feature_level() >= level::V0_2;
    let snapshots = report.copy_snapshots.iter().take(SNAPSHOTS_MAX).filter(|_| is_stored);
    let images = volume.status.images.iter().filter(|image| report.images.contains(image));
    StandbyCopy {
        node_id: stored.node_id,
        as_of,
        problem: standby_problem(report.copy_problem.as_deref(), report.is_copy_damaged),
        snapshots: snapshots.copied().collect(),
        serial,
        images: images.cloned().collect(),
    }
}

/// Returns the text of a standby's problem. Damage comes first, so that it is not hidden by a
/// problem that blocks new copies.
fn standby_problem(reported: Option<&str>, is_damaged: bool) -> Option<String> {
    let damage = "the standby copy is damaged, and some of its files can't be read; it is waiting \
         to be replaced; the standby node's disk may be failing";
    match (is_damaged, reported) {
        (false, _) => reported.map(text),
        (true, None) => Some(damage.to_owned()),
        (true, Some(reported)) => Some(text(&format!("{damage}; {reported}"))),
    }
}

fn outcome(
    volume: &Volume,
    sender: NodeId,
    id: OperationId,
    reported: RestoreTestOutcome,
) -> Option<RestoreTestOutcome> {
    let running = volume.status.restore_tests.running.as_ref()?;
    ((running.id, running.node_id) == (id, Some(sender))).then(|| match reported {
        RestoreTestOutcome::Passed(snapshot) => {
            RestoreTestOutcome::Passed(printable_bytes(&snapshot, NAME_BYTES_MAX))
        }
        RestoreTestOutcome::Failed(reason) => RestoreTestOutcome::Failed(text(&reason)),
        RestoreTestOutcome::Unfit(reason) => RestoreTestOutcome::Unfit(text(&reason)),
    })
}

fn holding(volume: &Volume, reported: Held) -> Held {
    let Held {
        layout,
        size_bytes,
        is_fenced,
        backup,
        copy_problems,
        freeze_problem,
        check,
        is_foreign,
        listening,
    } = reported;
    let status = &volume.status;
    let size_bytes = size_bytes.map(|size| {
        let is_near = |stored: &u64| stored.abs_diff(size) < SIZE_STEP_BYTES.max(stored / 16);
        status.size_bytes.filter(is_near).unwrap_or(size.min(BYTES_MAX))
    });
    let backup = backup.filter(|(id, _)| status.backups.wanted == Some(*id));
    let backup = backup.map(|(id, outcome)| (id, outcome.map(made).map_err(error)));
    let check = check.filter(|(id, _)| status.backups.checks.wanted == Some(*id));
    let check = check.map(|(id, outcome)| (id, outcome.map(check_outcome).map_err(error)));
    let problems = status.copies.iter().filter_map(|copy| {
        let (node_id, problem) = copy_problems.iter().find(|(id, _)| *id == copy.node_id)?;
        Some((*node_id, text(problem)))
    });
    Held {
        layout,
        size_bytes,
        is_fenced,
        backup,
        copy_problems: problems.collect(),
        check,
        freeze_problem: freeze_problem.as_deref().map(text),
        is_foreign,
        listening,
    }
}

fn made(reported: MadeBackup) -> MadeBackup {
    let MadeBackup {
        snapshot,
        size_bytes,
        added_bytes,
        pause,
        warning,
        split,
        lacks_earlier,
        inventory,
        is_append_only,
        namesake,
    } = reported;
    MadeBackup {
        lacks_earlier,
        is_append_only,
        namesake,
        snapshot: printable_bytes(&snapshot, NAME_BYTES_MAX),
        size_bytes: size_bytes.min(BYTES_MAX),
        added_bytes: added_bytes.min(BYTES_MAX),
        pause: pause.min(Duration::from_nanos(BYTES_MAX)),
        warning: warning.as_deref().map(text),
        split: split.as_deref().map(text),
        inventory: inventory.filter(|found| is_bounded(found)),
    }
}

fn check_outcome(CheckOutcome { share, damage, inventory }: CheckOutcome) -> CheckOutcome {
    CheckOutcome {
        share: share.bounded(),
        damage: damage.as_deref().map(text),
        inventory: inventory.filter(|found| is_bounded(found)),
    }
}

fn is_bounded(inventory: &Inventory) -> bool {
    inventory.present.len().max(inventory.missing.len()) <= NOTED_MAX
}

/// Converts a copy's age to a timestamp on the leader's clock.
fn copy_time(
    volume: &Volume,
    stored: Option<Timestamp>,
    age: Duration,
    now: Timestamp,
) -> Option<Timestamp> {
    let as_of = ago(now, age.saturating_add(REPORT_DELAY));
    let step = COPY_JITTER.min(volume.policy.copies.as_ref()?.every / 2);
    // After a restart, a node knows only the time of its last transfer, not that the volume has
    // been idle since. A stored time in the future came from a wrong clock.
    let stays = |it: &Timestamp| as_of.since(*it) < step && *it <= now;
    Some(stored.filter(stays).unwrap_or(as_of))
}

fn ago(now: Timestamp, age: Duration) -> Timestamp {
    Timestamp::from_unix(now.since(Timestamp(0)).saturating_sub(age))
}

fn error(ReportedError { message }: ReportedError) -> ReportedError {
    ReportedError::new(text(&message))
}

fn text(reported: &str) -> String {
    printable_bytes(reported, TEXT_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::volume::CopyPolicy;

    #[test]
    fn a_copy_of_replaced_data_does_not_count_however_young_it_seems() {
        let standby = NodeId::from_bits(2);
        let mut volume =
            Volume::new(VolumeId::from_bits(1), "data".to_owned(), NodeId::from_bits(1));
        volume.policy.copies = Some(CopyPolicy {
            count: 1,
            every: Duration::from_secs(10),
            size_bytes: None,
            bytes_per_second_max: None,
            failover_within: None,
        });
        let copy = StandbyCopy {
            node_id: standby,
            as_of: None,
            problem: None,
            snapshots: Vec::new(),
            serial: None,
            images: Vec::new(),
        };
        volume.status.copies.push(copy);
        volume.status.history_first_epoch = 3;
        let counts = |copy_epoch| {
            let report = VolumeReport {
                volume_id: volume.id,
                epoch: 4,
                held: None,
                copy_age: Some(Duration::from_secs(1)),
                copy_problem: None,
                operation: None,
                former: Vec::new(),
                copy_snapshots: Vec::new(),
                restore_test: None,
                shortage: None,
                missing_bind: None,
                is_copy_damaged: false,
                copy_epoch,
                copy_serial: None,
                newer_copy: None,
                images: Vec::new(),
                image_problem: None,
            };
            let now = Timestamp::from_unix(Duration::from_secs(1_000));
            checked_report(&State::new(), &volume, standby, report, now)
                .copy
                .unwrap()
                .as_of
                .is_some()
        };
        assert_eq!([Some(2), Some(3), None].map(counts), [false, true, true]);
    }
}
