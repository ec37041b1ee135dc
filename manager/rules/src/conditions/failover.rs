//! The rules for the failover of volumes, and for data that the cluster has lost track of.

use super::inputs::{About, Finding, GRACE, Inputs, MINUTE, listed_names};
use crate::data::volumes::{failover, group, markers};
use shoal_model::Volume;
use shoal_model::monitoring::condition::{ConditionKind as Kind, Severity};
use shoal_model::monitoring::sentence::{Sentence, ToSentence as _};
use shoal_model::sentence;
use std::time::Duration;

/// How long a standby may take to get a release's images before that is reported.
const IMAGES_GRACE: Duration = Duration::from_secs(5 * 60);

/// Returns the failover findings of a volume. `argument` is how suggested commands refer to the
/// volume.
pub(super) fn of(
    inputs: &Inputs<'_>,
    about: &About,
    volume: &Volume,
    argument: &Sentence,
) -> [Option<Finding>; 4] {
    let look = sentence!("shoal volume inspect --cluster {argument}", argument);
    [
        split_copies(inputs, about, volume, &look),
        not_armed(inputs, about, volume, &look),
        writes_set_aside(inputs, about, volume, argument),
        in_doubt(inputs, about, volume),
    ]
}

fn in_doubt(inputs: &Inputs<'_>, about: &About, volume: &Volume) -> Option<Finding> {
    let warning =
        markers::warning(inputs.state, volume).filter(|_| volume.status.operation.is_none())?;
    let is_held = volume.status.doubt.is_some();
    let effect = if is_held { ", so its tasks are neither started nor stopped" } else { "" };
    let reason = sentence!(
        "{doubt}{effect}; {fix}",
        doubt = Sentence::unmarked(&warning.reason),
        effect,
        fix = Sentence::unmarked(&warning.fix)
    );
    let finding =
        about.warning(Kind::VolumeInDoubt, &reason, &Sentence::public("shoal volume ls --cluster"));
    // Use a grace period, because the nodes of a recovered cluster need a moment to find their
    // manager. A conflict that blocks tasks is reported at once.
    let grace = if warning.is_conflict && is_held { Duration::ZERO } else { GRACE };
    let tasks_wait = is_held || volume.status.is_data_missing;
    Some(finding.graded(Severity::Critical, tasks_wait && warning.is_conflict).after(grace))
}

/// Reports a consistency group whose volumes a failover would not recover to the same point in
/// time. The group gets one condition, on its first volume that has copies.
fn split_copies(
    inputs: &Inputs<'_>,
    about: &About,
    volume: &Volume,
    command: &Sentence,
) -> Option<Finding> {
    let others = group::others(inputs.state, volume);
    let has_copies = |member: &Volume| member.policy.copies.is_some();
    let is_first =
        has_copies(volume) && !others.iter().any(|other| other.id < volume.id && has_copies(other));
    if !is_first || others.is_empty() {
        return None;
    }
    let names = listed_names([volume].iter().chain(&others).map(|member| member.to_sentence()));
    let start = sentence!(
        "a task writes the volumes {names} together, and a failover would not recover them from \
         the same instant",
        names
    );
    if let Some(bare) = others.iter().find(|other| !has_copies(other)) {
        let reason = sentence!("{start}, as {why}", start, why = failover::lacks_copies(bare));
        return Some(about.warning(Kind::CopiesSplit, &reason, command).after(GRACE));
    }
    // A volume without any complete copy gets a separate condition.
    let is_copied =
        others.iter().chain([&volume]).all(|member| member.whole_copies().next().is_some());
    let has_instant =
        volume.whole_copies().any(|(id, _)| failover::instant(inputs.state, volume, id).is_some());
    let reason = sentence!(
        "{start}, as no node has standby copies of all of them from the same instant",
        start
    );
    (is_copied && !has_instant)
        .then(|| about.warning(Kind::CopiesSplit, &reason, command).after(MINUTE))
}

/// Reports a volume in use that can't fail over automatically. That is expected during an operation
/// and before the first copy is complete, so those cases are not reported. A primary node that was
/// reverted to a snapshot has its own condition.
fn not_armed(
    inputs: &Inputs<'_>,
    about: &About,
    volume: &Volume,
    command: &Sentence,
) -> Option<Finding> {
    volume.failover_within().filter(|_| volume.newer_copy().is_none())?;
    let is_in_use = !inputs.state.volume_claimants(volume).is_empty();
    if !is_in_use || volume.status.operation.is_some() || volume.whole_copies().next().is_none() {
        return None;
    }
    let why = failover::automatic(inputs.state, volume, inputs.now).err()?;
    let grace = if why.awaits_images() { IMAGES_GRACE } else { GRACE };
    let reason =
        sentence!("volume `{volume}` would not fail over automatically: {why}", volume, why);
    let nodes = [volume.node_id].into_iter().chain(volume.whole_copies().map(|(id, _)| id));
    let finding = about.warning(Kind::FailoverNotArmed, &reason, command);
    Some(finding.caused_by(inputs.dead_node(nodes)).after(grace))
}

fn writes_set_aside(
    inputs: &Inputs<'_>,
    about: &About,
    volume: &Volume,
    argument: &Sentence,
) -> Option<Finding> {
    let failover = volume.status.unseen_failover.as_ref()?;
    let lost = match failover.as_of {
        Some(as_of) => sentence!(
            "what was written after {time}",
            time = Sentence::public(as_of.format("%F %T UTC"))
        ),
        None => Sentence::public("all its data"),
    };
    let reason = sentence!(
        "volume `{volume}` failed over at {time}, and {lost} is only on {node}",
        volume,
        time = Sentence::public(failover.at.format("%F %T UTC")),
        lost,
        node = Sentence::public(inputs.state.node_in_words(failover.from))
    );
    let command = sentence!("shoal volume acknowledge {argument}", argument);
    let finding = about.warning(Kind::WritesSetAside, &reason, &command);
    // This condition is linked to no cause, because the user must acknowledge it separately, even
    // when the node is back.
    Some(finding.graded(Severity::Notice, true))
}
