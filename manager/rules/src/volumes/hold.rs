//! When the leader lets no backup be removed, and how the operator ends that.

use super::changes::update;
use crate::{Failure, no_cluster};
use shoal_model::command::{Object, StoreAction};
use shoal_model::control::request::AcceptBackups;
use shoal_model::volume::ledger::Hold;
use shoal_model::volume::status::Backups;
use shoal_model::{Cluster, Node, Timestamp, Volume};
use shoal_store::State;

/// Why no backup of the volume may be removed, or without one, no backup of the cluster's state.
/// The node that makes a backup adds what it finds in the repository.
pub fn hold(state: &State, volume: Option<&Volume>) -> Option<Hold> {
    if let Some(at) = state.cluster()?.spec.restored_at() {
        return Some(Hold::Restored(at));
    }
    let has_data =
        |node: &Node| volume.map_or(node.manager.is_some(), |volume| volume.node_id == node.id);
    state.nodes().any(|node| has_data(node) && node.is_cloned()).then_some(Hold::Cloned)
}

/// Takes a repository as it is now. A restored cluster becomes the real one instead.
pub fn accept(
    state: &State,
    request: &AcceptBackups,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    if let Some(id) = request.volume_id {
        let stored = state.volume(id).ok_or_else(|| Failure::not_found("volume", id))?;
        let mut volume = Volume::clone(stored);
        accept_all(&mut volume.status.backups, now);
        return Ok(vec![update(volume)]);
    }
    let mut cluster = Cluster::clone(state.cluster().ok_or_else(no_cluster)?);
    let mut actions = Vec::new();
    if let Some(restored_at) = cluster.spec.restored_at() {
        cluster.spec.set_restored_at(None);
        inherit(&mut cluster.backups, restored_at);
        for stored in state.volumes().filter(|volume| volume.policy.backup.is_some()) {
            let mut volume = Volume::clone(stored);
            inherit(&mut volume.status.backups, restored_at);
            actions.push(update(volume));
        }
    } else {
        accept_all(&mut cluster.backups, now);
    }
    actions.push(StoreAction::Update(Object::Cluster(Box::new(cluster))));
    Ok(actions)
}

/// The maker of an unknown snapshot may have had a clock that was ahead.
fn accept_all(backups: &mut Backups, now: Timestamp) {
    backups.overlooked = None;
    let ledger = backups.ledger_mut();
    ledger.accept(ledger.inventory.unremembered().map_or(now, |found| found.newest_at.max(now)));
}

/// Takes over what the lost cluster has made. A backup from after the restore shows that it is not
/// lost, and stays unknown.
fn inherit(backups: &mut Backups, restored_at: Timestamp) {
    let ledger = backups.ledger_mut();
    ledger.accept(restored_at);
    ledger.inventory.restored_at = Some(restored_at);
}
