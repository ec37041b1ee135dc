//! When the leader suspends the deletion of backups, and how the operator resumes it.

use super::changes::update;
use crate::{Failure, no_cluster};
use shoal_model::control::request::AcceptBackups;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::volume::catalog::Hold;
use shoal_model::volume::status::Backups;
use shoal_model::{Cluster, Node, NodeId, Timestamp, Volume};
use shoal_store::State;
use std::time::Duration;

/// How long after a backup is due the original machine, if it is still running, is assumed to have
/// finished that backup. A clone of that machine then finds an unknown snapshot in the repository,
/// which keeps the clone from deleting backups from then on.
const ORIGINAL_WAIT: Duration = Duration::from_secs(24 * 3600);

/// Returns why no backup of the volume may be deleted. If `volume` is `None`, this applies to
/// backups of the cluster's state. The node that makes a backup adds further reasons from what it
/// finds in the repository.
pub fn hold(state: &State, volume: Option<&Volume>) -> Option<Hold> {
    let cluster = state.cluster()?;
    if let Some(at) = cluster.spec.restored_at() {
        return Some(Hold::Restored(at));
    }
    if holders(state, volume).any(Node::is_cloned) {
        return Some(Hold::Cloned);
    }
    let moved_at = last_move(state, volume)?;
    let (backups, schedule) = match volume {
        Some(volume) if volume.meta.created_at > moved_at => return None,
        Some(volume) => (&volume.status.backups, &volume.policy.backup.as_ref()?.schedule),
        None => (&cluster.backups, &cluster.backup_policy.as_ref()?.schedule),
    };
    let due = schedule.as_ref().and_then(|schedule| schedule.next_after(moved_at));
    awaits_original(backups, moved_at, due).then_some(Hold::Moved)
}

/// See [`shoal_model::NodeDescription::moved_at`].
pub fn moved_at(state: &State, node_id: NodeId) -> Option<Timestamp> {
    state.node(node_id)?.description.as_ref()?.moved_at
}

fn last_move(state: &State, volume: Option<&Volume>) -> Option<Timestamp> {
    holders(state, volume).filter_map(|node| moved_at(state, node.id)).max()
}

/// Returns the nodes that store the volume or, if `volume` is `None`, the cluster's state.
fn holders<'a>(state: &'a State, volume: Option<&'a Volume>) -> impl Iterator<Item = &'a Node> {
    let all = state.nodes().map(|node| &**node);
    all.filter(move |node| volume.map_or(node.manager.is_some(), |it| it.node_id == node.id))
}

/// Whether the original machine, if it is still running, may yet reveal itself by writing the next
/// `due` backup to the repository.
fn awaits_original(backups: &Backups, moved_at: Timestamp, due: Option<Timestamp>) -> bool {
    let until = due.unwrap_or(moved_at).plus(ORIGINAL_WAIT);
    backups.accepted_move != Some(moved_at)
        && backups.handled_until < until
        && backups.last_success.as_ref().is_none_or(|last| last.at < until)
}

/// Accepts a repository's current content. For a restored cluster, this instead marks the cluster
/// as production.
pub fn accept(
    state: &State,
    request: &AcceptBackups,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    if let Some(id) = request.volume_id {
        let stored = state.volume(id).ok_or_else(|| Failure::not_found("volume", id))?;
        let mut volume = Volume::clone(stored);
        accept_all(&mut volume.status.backups, now);
        volume.status.backups.accepted_move = last_move(state, Some(&volume));
        volume.status.reduced_from = None;
        volume.status.reduced_policy = None;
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
        cluster.backups.accepted_move = last_move(state, None);
    }
    actions.push(StoreAction::Update(Object::Cluster(Box::new(cluster))));
    Ok(actions)
}

/// Accepts all snapshots up to now, or up to the newest unknown snapshot if that is later, because
/// the clock of the node that made it may have been ahead.
fn accept_all(backups: &mut Backups, now: Timestamp) {
    backups.overlooked = None;
    let catalog = backups.catalog_mut();
    catalog.accept(catalog.inventory.unremembered().map_or(now, |found| found.newest_at.max(now)));
}

/// Accepts the backups that the lost cluster made before the restore. A later backup shows that the
/// original cluster is still running, so it remains unknown.
fn inherit(backups: &mut Backups, restored_at: Timestamp) {
    let catalog = backups.catalog_mut();
    catalog.accept(restored_at);
    catalog.inventory.restored_at = Some(restored_at);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moved_server_waits_until_a_day_after_its_originals_next_backup() {
        let hour = |count: i64| Timestamp::from_seconds(count * 3600);
        for (due, now, is_held) in
            [(None, 23, true), (None, 24, false), (Some(168), 168, true), (Some(168), 192, false)]
        {
            let backups = Backups { handled_until: hour(now), ..Backups::default() };
            assert_eq!(awaits_original(&backups, hour(0), due.map(hour)), is_held, "{now}");
        }
    }
}
