//! Keeps a standby copy that is newer than the primary node's data, whatever the operator chooses.

use super::failover::instant;
use super::markers;
use shoal_model::cluster::level;
use shoal_model::volume::status::FormerData;
use shoal_model::volume::{DataSource, Fate, Operation};
use shoal_model::{NodeId, Volume};
use shoal_store::State;

/// Returns the newer copy, if the operation continues with other data. The copy's node moves it to
/// a retained volume before it accepts another transfer. The copies in a consistency group are kept
/// at the same point in time. Only the node knows what it really has, so a copy is kept even if the
/// record does not list it as valid.
pub fn passed_over(state: &State, volume: &Volume, operation: &Operation) -> Option<FormerData> {
    let node_id = volume.newer_copy().or_else(|| copy_of_later_epoch(state, volume, operation))?;
    if operation.source == DataSource::Copy && operation.target == node_id {
        return None;
    }
    let common = instant(state, volume, node_id).map(|(snapshot, _)| snapshot);
    // The record may have been reverted along with the primary node's disk, so that its newest
    // snapshot is only the parent of the node's actual copy. A snapshot is therefore specified only
    // if this volume is ahead of its group.
    let newest = volume.whole_copy_on(node_id).and_then(|copy| copy.snapshots.first());
    let common = common.filter(|common| Some(common) != newest);
    Some(FormerData {
        node_id,
        epoch: volume.epoch,
        fate: Fate::Keep,
        retained_as: None,
        replaced_at: Some(operation.started_at),
        // If the node does not have this snapshot, it keeps its newest snapshot instead.
        copy_snapshot: Some(common.unwrap_or_default()),
    })
}

/// Returns the node with the best standby copy, if the primary node's disk was reverted to an
/// earlier epoch, so that its data counts as missing. Returns `None` for a failover, which bypasses
/// no copy in that case.
fn copy_of_later_epoch(state: &State, volume: &Volume, operation: &Operation) -> Option<NodeId> {
    let has_gone_back = markers::strays(state, state.node(volume.node_id)?).any(|found| {
        found.name == volume.name
            && markers::epoch_of(volume, found).is_some_and(|epoch| epoch < volume.epoch)
    });
    if !has_gone_back || operation.source == DataSource::Copy || state.feature_level() < level::V0_3
    {
        return None;
    }
    volume.whole_copies().map(|(id, _)| id).max_by_key(|id| volume.copy_rank(*id))
}
