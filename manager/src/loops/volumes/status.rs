//! Updates a volume's record with what its nodes report and what its services declare.

use super::inputs::Inputs;
use shoal_model::cluster::level;
use shoal_model::volume::found::Doubt;
use shoal_model::volume::{Fate, Step};
use shoal_model::{NodeId, Volume};
use shoal_rules::Pass;
use shoal_rules::data::binds;
use shoal_rules::data::volumes::changes::{
    end_operation, forget_history, keep_snapshots, set_policy,
};
use shoal_rules::data::volumes::commands::is_declared_by_deployer;
use shoal_rules::data::volumes::markers::confirmed_epoch;
use shoal_rules::data::volumes::{group, protection, standby_images, terms};
use shoal_rules::task::in_rotation;
use shoal_rules::validate::preview;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a task must serve on moved data before the move counts as successful. Most programs
/// that can't use their files exit sooner.
const PROOF: Duration = Duration::from_secs(2);

/// The maximum number of entries of retained data. Older ones stay on their nodes as ordinary
/// volumes.
const FORMER_KEPT_MAX: usize = 16;

/// The maximum number of paths that a standby looks for.
const BINDS_MAX: usize = 32;

pub(super) fn take_reports(inputs: &Inputs<'_>, volume: &mut Volume) {
    // In the first epoch a node reports any directory with the volume's name as its data. Ignore
    // that report while a restore is about to replace the directory.
    let held = inputs.held(volume).filter(|_| volume.epoch > 1 || !volume.status.awaits_data);
    if let Some(held) = held {
        volume.materialized = true;
        volume.status.awaits_data = false;
        volume.status.layout = held.layout;
        volume.status.size_bytes = held.size_bytes.or(volume.status.size_bytes);
        if held.is_foreign {
            preview::note_foreign_data(inputs.state, volume);
        }
    }
    let mut copies = std::mem::take(&mut volume.status.copies);
    copies.retain(|copy| inputs.state.node(copy.node_id).is_some());
    for copy in &mut copies {
        let report = inputs.report(volume, copy.node_id);
        let own = report.and_then(|report| report.copy.as_ref());
        let mut problems = held.into_iter().flat_map(|it| &it.copy_problems);
        let sending =
            problems.find(|(id, _)| *id == copy.node_id).map(|(_, problem)| problem.clone());
        if let Some(own) = own {
            copy.as_of = own.as_of;
            copy.serial = own.serial;
            copy.images.clone_from(&own.images);
            copy.snapshots.clone_from(&own.snapshots);
            let fetching = own.as_of.and(report).and_then(|report| report.image_problem.clone());
            copy.problem = own.problem.clone().or(sending).or(fetching);
        } else if sending.is_some() {
            copy.problem = sending;
        }
    }
    volume.status.copies = copies;
    volume.status.images = standby_images::needed(inputs.state, volume);
    if inputs.state.feature_level() >= level::V0_2 {
        take_shortages(inputs, volume);
        take_damaged_copies(inputs, volume);
        take_missing_binds(inputs, volume);
        if volume.is_closed() || inputs.report(volume, volume.node_id).is_some() {
            volume.status.is_data_missing =
                volume.status.doubt.is_none() && inputs.is_missing(volume);
        }
    }
}

/// Records which of the primary node and the standbys lack disk space for the volume. A node that
/// has not reported to this leader keeps its stored entry.
fn take_shortages(inputs: &Inputs<'_>, volume: &mut Volume) {
    let shortage_of = |node_id: NodeId| match inputs.report(volume, node_id) {
        Some(report) => Some((node_id, report.shortage?)),
        None => volume.status.shortages.iter().find(|(known, _)| *known == node_id).copied(),
    };
    let standbys = volume.status.copies.iter().map(|copy| copy.node_id);
    let shortages =
        std::iter::once(volume.node_id).chain(standbys).filter_map(shortage_of).collect();
    volume.status.shortages = shortages;
}

/// Records which standby copies are damaged. A node that has not reported to this leader keeps its
/// stored entry.
fn take_damaged_copies(inputs: &Inputs<'_>, volume: &mut Volume) {
    let is_damaged = |node_id: &NodeId| match inputs.report(volume, *node_id) {
        Some(report) => report.is_copy_damaged,
        None => volume.status.damaged_copies.contains(node_id),
    };
    let standbys = volume.whole_copies().map(|(node_id, _)| node_id);
    volume.status.damaged_copies = standbys.filter(is_damaged).collect();
}

/// Tells the standbys which paths the volume's tasks need, and notes which of them they lack.
fn take_missing_binds(inputs: &Inputs<'_>, volume: &mut Volume) {
    let claimants = volume.failover_within().map(|_| inputs.state.volume_claimants(volume));
    let needed = claimants.into_iter().flatten().flat_map(|(_, task)| binds::sources(&task.spec));
    volume.status.binds =
        BTreeSet::from_iter(needed).into_iter().take(BINDS_MAX).cloned().collect();
    let status = &volume.status;
    let missing_on = |node_id: NodeId| match inputs.report(volume, node_id) {
        Some(report) => Some((node_id, report.missing_bind.clone()?)),
        None => status.missing_binds.iter().find(|(known, _)| *known == node_id).cloned(),
    };
    let missing = status.copies.iter().filter_map(|copy| missing_on(copy.node_id));
    volume.status.missing_binds = missing.filter(|(_, path)| status.binds.contains(path)).collect();
}

/// Marks the volume as conflicting if its primary node has found a newer copy of it, or of another
/// volume in its group. A running operation is aborted, because it was started without knowledge of
/// that copy.
pub(super) fn raise_doubt(inputs: &Inputs<'_>, volume: &mut Volume) {
    if volume.status.doubt.is_some() || inputs.state.feature_level() < level::V0_3 {
        return;
    }
    let others = volume.status.together.iter().filter_map(|id| inputs.state.volume(*id));
    let mut of_group = others
        .filter(|other| other.node_id == volume.node_id && other.status.doubt.is_none())
        .filter_map(|other| inputs.newer_copy(other))
        .filter(|standby| volume.whole_copy_on(*standby).is_some());
    let Some(standby) = inputs.newer_copy(volume).or_else(|| of_group.next()) else { return };
    volume.status.doubt = Some(Doubt::Reverted(standby));
    let why = "a standby copy has newer data than the volume's primary node; see `shoal status`";
    end_operation(volume, Some(why.to_owned()), inputs.now);
}

/// Clears the conflict that `raise_doubt` has raised, if the primary node's data is again at least
/// as new as the copy for the whole group. This happens, for example, when the original of a cloned
/// machine returns. Both the primary node and the standby must currently report this, because a
/// lost copy proves nothing.
pub(super) fn withdraw_doubt(inputs: &Inputs<'_>, volume: &mut Volume) {
    let is_level = |member: &Volume| {
        let Some(standby) = member.newer_copy() else { return true };
        let sent = inputs.report(member, member.node_id).and_then(|report| report.sent);
        let received =
            inputs.report(member, standby).and_then(|report| report.copy.as_ref()?.serial);
        member.status.operation.is_none() && received.is_some() && received <= sent
    };
    let mut others = volume.status.together.iter().filter_map(|id| inputs.state.volume(*id));
    // The conflict stays until the primary node answers, because a volume whose primary node still
    // counts as down would fail over at once.
    let is_due = volume.newer_copy().is_some() && inputs.answers(volume.node_id);
    if is_due && is_level(volume) && others.all(|other| is_level(other)) {
        volume.status.doubt = None;
    }
}

/// Clears the conflict on a recovered volume record, once the disks agree with it.
pub(super) fn settle_doubt(inputs: &Inputs<'_>, volume: &mut Volume) {
    let is_replaced =
        volume.status.operation.as_ref().is_some_and(|operation| operation.step < Step::Activating);
    let Some(epoch) = confirmed_epoch(inputs.state, volume).filter(|_| !is_replaced) else {
        return;
    };
    volume.status.doubt = None;
    if std::mem::replace(&mut volume.epoch, epoch) != epoch {
        // Discard the history, because the data may have been replaced in one of the epochs that
        // were skipped.
        forget_history(volume, epoch, inputs.now);
        preview::note_foreign_data(inputs.state, volume);
    }
}

/// Stores the volume's group, so that its primary node knows it, and so that it is still known
/// after its services are removed.
pub(super) fn note_group(inputs: &Inputs<'_>, volume: &mut Volume) {
    if inputs.state.feature_level() >= level::V0_2 {
        let others = group::others(inputs.state, volume);
        volume.status.together = others.iter().map(|other| other.id).collect();
    }
}

/// Tracks the state of the volume's former data on the nodes, and allows them to remove the data
/// that a move has left behind.
pub(super) fn settle_former(inputs: &Inputs<'_>, volume: &mut Volume, pass: &mut Pass) {
    let mut former = std::mem::take(&mut volume.status.former);
    let has_run =
        former.iter().any(|it| it.fate == Fate::KeepUntilRun) && has_run(inputs, volume, pass);
    let mut is_seen = false;
    former.retain_mut(|data| {
        let was_aside = data.retained_as.is_some();
        if has_run && data.fate == Fate::KeepUntilRun {
            data.fate = Fate::Discard;
        }
        let mut reported =
            inputs.report(volume, data.node_id).into_iter().flat_map(|it| &it.former);
        match reported.find(|(epoch, _)| *epoch == data.epoch) {
            Some((_, name)) => {
                data.retained_as.clone_from(name);
                // Removing the data that a failover retained counts as acknowledging that failover.
                let was_removed = was_aside && name.is_none() && data.epoch + 1 == volume.epoch;
                is_seen |= was_removed;
                name.is_some()
            }
            None => inputs.state.node(data.node_id).is_some(),
        }
    });
    if former.len() > FORMER_KEPT_MAX
        && let Some(oldest) = former.iter().position(|it| it.retained_as.is_some())
    {
        former.remove(oldest);
    }
    volume.status.former = former;
    volume.status.unseen_failover.take_if(|_| is_seen);
}

/// Whether a task has served on the volume for `PROOF`, and the primary node answers. The time
/// counts from the last change of the task's record, which is when it began to serve.
fn has_run(inputs: &Inputs<'_>, volume: &Volume, pass: &mut Pass) -> bool {
    let serving =
        inputs.state.volume_tasks(volume.id).filter(|task| in_rotation(inputs.state, task));
    let now = inputs.moment.in_this_term();
    let left = serving.map(|task| PROOF.saturating_sub(now.age(task.serving_since()))).min();
    left.filter(|left| !left.is_zero()).into_iter().for_each(|left| pass.wake_after(left));
    left == Some(Duration::ZERO) && inputs.answers(volume.node_id)
}

/// Applies the changed parts of the volume's declarations in its services. Settings that they omit
/// are unchanged.
pub(super) fn follow_declaration(inputs: &Inputs<'_>, volume: &mut Volume) {
    let declared = protection::declared(inputs.state, volume);
    let Some(declared) = declared.filter(|declared| *declared != volume.declared) else { return };
    let mut policy = protection::followed(&volume.policy, &volume.declared, &declared);
    // Unless the primary node answers and has the data, the standby copies may be all that is left.
    // A declaration that changes them therefore waits, so that no stack file can remove them.
    let is_held = inputs.held(volume).is_some() && inputs.answers(volume.node_id);
    if policy.copies != volume.policy.copies && !is_held && volume.whole_copies().next().is_some() {
        return;
    }
    keep_snapshots(inputs.state, volume, &mut policy);
    let is_by_deployer = is_declared_by_deployer(inputs.state, volume);
    if is_by_deployer {
        terms::note_first_terms(inputs.state, volume, &declared, inputs.now);
    }
    volume.declared = declared;
    set_policy(volume, policy, is_by_deployer, inputs.now);
}
