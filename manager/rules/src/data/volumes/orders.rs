//! The volume instructions sent to each node. Credentials are sent only to the node that needs
//! them, and only while it does.

use super::hold::{hold, moved_at};
use super::{commands, restore_test, standby_images};
use shoal_model::cluster::level;
use shoal_model::volume::feed::{GroupMember, Peer, VolumeOrder, VolumeOrders};
use shoal_model::volume::place::{RepositoryLocation, is_same_place};
use shoal_model::volume::{DataSource, Repository, Retention, Step, VolumePolicy};
use shoal_model::{NodeId, Volume};
use shoal_store::State;
use std::collections::BTreeSet;

/// Returns the node's instructions for all volumes that concern it.
pub fn orders(state: &State, node_id: NodeId) -> VolumeOrders {
    let local = state.volumes_concerning(node_id).filter(|volume| volume.has_local_data());
    let volumes = local.map(|volume| order(state, volume, node_id)).collect();
    VolumeOrders { version: state.version(), volumes }
}

/// Returns the primary node and the guests (the other nodes that receive instructions about the
/// volume).
pub fn parties(volume: &Volume) -> BTreeSet<NodeId> {
    let mut all = volume.guests();
    all.insert(volume.node_id);
    all
}

fn order(state: &State, volume: &Volume, node_id: NodeId) -> VolumeOrder {
    let peer = |id: NodeId| {
        let node = state.node(id).filter(|_| id != node_id)?;
        let addr = node.description.as_ref()?.bulk_addr?;
        Some(Peer { node_id: id, addr, key: Some(node.public_key_digest) })
    };
    let written = repository_in_use(volume).filter(|_| volume.node_id == node_id);
    let checked = volume.status.backups.checks.wanted.filter(|_| volume.node_id == node_id);
    let checked = checked.and(volume.policy.backup.as_ref()).map(|policy| &policy.repository);
    let staged = volume.status.operation.as_ref();
    let read = match staged
        .filter(|operation| operation.target == node_id && operation.step == Step::Staging)
        .map(|operation| &operation.source)
    {
        Some(DataSource::Backup { repository, .. }) => Some(repository),
        Some(DataSource::Holder | DataSource::Copy | DataSource::Empty | DataSource::Local(_))
        | None => None,
    };
    // The commands of a backup may hold passwords, so no node gets the declared policy, and only
    // the primary node gets the backup policy.
    let mut sent = Volume { declared: VolumePolicy::default(), ..volume.clone() };
    sent.policy.backup.take_if(|_| volume.node_id != node_id);
    sent.status.backups.wanted.take_if(|_| commands::check_backup(state, volume).is_err());
    // The history and the restore tests are not sent: only the leader needs them, and a failure
    // reason may contain the command's output.
    sent.status.history = Default::default();
    sent.status.restore_tests = Default::default();
    sent.status.backups.catalog.take_if(|_| written.or(checked).is_none());
    let backup_hold = written.or(checked).and_then(|_| hold(state, Some(volume)));
    // An older node does not support suspending deletions, but it deletes nothing if it has no
    // retention policy.
    if let Some(policy) = &mut sent.policy.backup
        && backup_hold.is_some()
        && state.feature_level() < level::V0_3
    {
        policy.keep = Retention::default();
    }
    VolumeOrder {
        backup_hold,
        moved_at: moved_at(state, node_id),
        restore_test: restore_test::order(state, volume, node_id).map(Box::new),
        volume: sent,
        registry_auths: standby_images::registry_auths(state, volume, node_id),
        peers: parties(volume).into_iter().filter_map(peer).collect(),
        backup_credentials: written.or(checked).and_then(|it| state.volume_credentials(it).ok()),
        may_create_repository: written
            .is_some_and(|repository| is_first_at(state, volume, &repository.location)),
        may_move_snapshots: state.feature_level() >= level::V0_2,
        restore_credentials: read.and_then(|read| state.volume_credentials(read).ok()),
        backup_group: written.map(|_| backup_group(state, volume)).unwrap_or_default(),
    }
}

fn backup_group(state: &State, volume: &Volume) -> Vec<GroupMember> {
    let others = volume.status.together.iter().filter_map(|id| state.volume(*id));
    let members = others.map(|other| GroupMember {
        id: other.id,
        name: other.name.clone(),
        has_backups: other.policy.backup.is_some(),
        takes_part: other.node_id == volume.node_id
            && other.status.backups.wanted == volume.status.backups.wanted,
    });
    members.collect()
}

fn repository_in_use(volume: &Volume) -> Option<&Repository> {
    volume.status.backups.wanted.and(volume.policy.backup.as_ref()).map(|it| &it.repository)
}

/// Whether no other backup to this location started earlier. For a directory, its node does the
/// locking.
fn is_first_at(state: &State, volume: &Volume, location: &str) -> bool {
    let turn = |volume: &Volume| (volume.status.backups.handled_until, volume.id);
    let is_before = |other: &Volume| {
        turn(other) < turn(volume)
            && repository_in_use(other)
                .is_some_and(|repository| is_same_place(&repository.location, location))
            && state.node(other.node_id).is_some_and(|node| !node.is_down())
    };
    matches!(RepositoryLocation::parse(location), Ok(RepositoryLocation::Directory(_)))
        || !state.volumes().any(|volume| is_before(volume))
}
