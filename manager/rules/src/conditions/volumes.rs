//! The rules for volumes and their standby copies.

use super::backups;
use super::inputs::{About, Finding, GRACE, Inputs, Protected, volume_argument};
use crate::data::volumes::failover::sound_copies;
use crate::data::volumes::markers;
use shoal_model::Volume;
use shoal_model::monitoring::condition::{ConditionKind as Kind, Severity, Subject};
use shoal_model::monitoring::sentence::Sentence;
use shoal_model::sentence;
use std::time::Duration;

/// A copy is late once it is this many periods old, and at least [`COPY_AGE_MIN`].
const COPY_PERIODS_MAX: u32 = 5;
const COPY_AGE_MIN: Duration = Duration::from_secs(30);

pub(super) fn of(inputs: &Inputs<'_>, volume: &Volume) -> Vec<Option<Finding>> {
    let has_policy = volume.policy.backup.is_some() || volume.policy.copies.is_some();
    let has_news = volume.status.unseen_failover.is_some()
        || !volume.status.shortages.is_empty()
        || markers::warning(inputs.state, volume).is_some();
    let about = inputs.about(Subject::Volume(volume.id), &volume.name, volume.stack());
    let mut findings = vec![
        backups::not_backed_up(inputs, &about, volume),
        backups::reduced(inputs, &about, volume),
        missing_data(inputs, &about, volume),
    ];
    // Skip the remaining rules for a volume that no task has created yet, because it has no data to
    // lose.
    if !has_news && (!has_policy || !volume.materialized) {
        return findings;
    }
    let argument = volume_argument(inputs.state, volume);
    let what = sentence!(
        "volume `{volume}` on {place}",
        volume,
        place = Sentence::public(inputs.state.place(volume.node_id))
    );
    let command = sentence!("shoal volume backup {argument}", argument);
    let is_node_down = is_node_down(inputs, volume);
    let protected = Protected { about: &about, what: &what, command: &command, is_node_down };
    findings.extend(backups::of_volume(inputs, &protected, volume, &argument));
    let command = sentence!("shoal volume inspect --cluster {argument}", argument);
    findings.push(late_copies(inputs, &about, volume, (&what, &command)));
    findings.extend(super::failover::of(inputs, &about, volume, &argument));
    findings.push(low_capacity(inputs, &about, volume, &command));
    findings
}

/// Reports that a volume's data is missing, but only while a service needs it. Other data has
/// usually been removed on purpose.
fn missing_data(inputs: &Inputs<'_>, about: &About, volume: &Volume) -> Option<Finding> {
    if !volume.status.is_data_missing || inputs.state.volume_claimants(volume).is_empty() {
        return None;
    }
    // If a generation marker contradicts the record, another node has the data, and the condition
    // about that conflict has the better advice.
    if markers::warning(inputs.state, volume).is_some_and(|warning| warning.is_conflict) {
        return None;
    }
    let (way_out, verb) = if volume.whole_copies().next().is_some() {
        ("fail over to its standby copy", "failover")
    } else if volume.status.backups.last_success.is_some() {
        ("restore its backup", "restore")
    } else {
        ("adopt other data, or reset the volume", "inspect --cluster")
    };
    let reason = sentence!(
        "the data of volume `{volume}` is missing on {place}; unless its disk just needs to be \
         mounted, {way_out}",
        volume,
        place = Sentence::public(inputs.state.place(volume.node_id)),
        way_out
    );
    let command = sentence!(
        "shoal volume {verb} {argument}",
        verb,
        argument = volume_argument(inputs.state, volume)
    );
    let of_copy = volume.status.copies.iter().find_map(|copy| copy.problem.as_deref());
    let finding = about
        .warning(Kind::VolumeDataMissing, &reason, &command)
        .quoting(of_copy.unwrap_or_default());
    Some(finding.graded(Severity::Critical, true).after(GRACE))
}

fn is_node_down(inputs: &Inputs<'_>, volume: &Volume) -> bool {
    inputs.state.node(volume.node_id).is_none_or(|node| node.is_down())
}

/// Reports the first image that is low on space. The primary node's is checked before those of the
/// standbys.
fn low_capacity(
    inputs: &Inputs<'_>,
    about: &About,
    volume: &Volume,
    command: &Sentence,
) -> Option<Finding> {
    let (node_id, shortage) = volume.status.shortages.first()?;
    let trouble = shortage.describe(&inputs.state.node_name(*node_id));
    let reason = sentence!(
        "volume `{volume}` is low on space, as {trouble}",
        volume,
        trouble = Sentence::public(trouble)
    );
    Some(about.warning(Kind::VolumeRoomLow, &reason, command).after(GRACE))
}

fn late_copies(
    inputs: &Inputs<'_>,
    about: &About,
    volume: &Volume,
    (what, command): (&Sentence, &Sentence),
) -> Option<Finding> {
    let policy = volume.policy.copies.as_ref().filter(|_| volume.newer_copy().is_none())?;
    let status = &volume.status;
    let age_max = policy.every.saturating_mul(COPY_PERIODS_MAX).max(COPY_AGE_MIN);
    let recent = sound_copies(volume).filter(|(_, at)| inputs.now.since(*at) <= age_max).count();
    if recent >= usize::from(policy.count) {
        return None;
    }
    let of_copy = status.copies.iter().find_map(|copy| {
        let problem = copy.problem.as_ref()?;
        Some(format!("the copy on `{}`: {problem}", inputs.state.node_name(copy.node_id)))
    });
    let problem = status.problem.as_deref().or(of_copy.as_deref());
    // The first transfer has no time limit, since its duration depends on the amount of data.
    let is_down = is_node_down(inputs, volume);
    let is_first = problem.is_none() && volume.whole_copies().count() == recent && !is_down;
    let state = match (is_first, is_down) {
        (true, _) => "; the others are being created",
        (false, true) => ", because its node is down",
        (false, false) => "",
    };
    let reason = sentence!(
        "{what} has {recent} of {wanted} recent standby copies{state}",
        what,
        recent,
        wanted = policy.count,
        state
    );
    let finding =
        about.warning(Kind::CopyLate, &reason, command).quoting(problem.unwrap_or_default());
    let nodes = [volume.node_id].into_iter().chain(status.copies.iter().map(|copy| copy.node_id));
    Some(finding.caused_by(inputs.dead_node(nodes)).graded(Severity::Notice, is_first).after(GRACE))
}
