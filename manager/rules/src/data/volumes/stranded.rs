//! Describes the consequences for a task's data when the node with its volume is down.

use super::failover::sound_copies;
use crate::data::replica_group;
use shoal_model::monitoring::sentence::Sentence;
use shoal_model::sentence;
use shoal_model::{NodeId, Task, Timestamp, Volume};
use shoal_store::{State, slot_of};

/// Describes the node that is down, the volume on it, and what would be lost with that node. Among
/// several volumes, it picks the one that would lose the most. The text uses timestamps instead of
/// ages, so it can be stored.
pub fn describe(state: &State, task: &Task) -> Option<(NodeId, Sentence)> {
    let is_stranded = |volume: &Volume| {
        task.spec.mount_of(&volume.name).is_some()
            && volume.has_local_data()
            && state.node(volume.node_id).is_some_and(|node| node.is_down())
            // Skip volumes whose data is already being recovered, or for which the user has to
            // choose which data to use.
            && volume.status.operation.is_none()
            && !volume.status.awaits_data
            && volume.status.doubt.is_none()
    };
    let stranded = state.volumes_bound_to(slot_of(task)).filter(|volume| is_stranded(volume));
    let volume = stranded.min_by_key(|volume| newest_elsewhere(volume))?;
    let loss = match newest_elsewhere(volume) {
        Some((at, what)) => {
            format!("you lose what was written since {what} {}", at.format("%F %T UTC"))
        }
        None if volume.whole_copies().next().is_some() => {
            "all that is left is a damaged standby copy".to_owned()
        }
        None => "you lose the data, because it has no backup and no standby copy".to_owned(),
    };
    // An approximate time is enough here, because it only decides which members have passed their
    // monitor windows.
    let loss = match replica_group::member_loss(state, volume, task.meta.updated_at) {
        Some(member) if member.is_declared => Sentence::unmarked(member.text),
        Some(member) => Sentence::unmarked(format!("{loss}. But {}", member.text)),
        None => Sentence::public(loss),
    };
    let words = sentence!(
        "node `{node}` is down, and stores its volume `{volume}`; if that node never comes back, \
         {loss}",
        node = Sentence::public(state.node_name(volume.node_id)),
        volume,
        loss
    );
    Some((volume.node_id, words))
}

/// Returns the time of the newest backup or intact standby copy, and the phrase that introduces it
/// in a message.
fn newest_elsewhere(volume: &Volume) -> Option<(Timestamp, &'static str)> {
    let copies = sound_copies(volume).map(|(_, as_of)| (as_of, "the standby copy of"));
    let backup = volume
        .status
        .backups
        .last_success
        .as_ref()
        .map(|backup| (backup.at, "the backup that ended at"));
    copies.chain(backup).max()
}
