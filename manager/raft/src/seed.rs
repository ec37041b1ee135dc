//! Initialises a new log from an existing state: a single snapshot, with this manager as the only
//! member.

use super::crypt::RaftKey;
use super::disk::Disk;
use super::snapshot::{self, SnapshotWriter};
use super::types::{LeaderId, LogId, Membership, SnapshotMeta, StoredMembership};
use shoal_model::RaftNodeId;
use shoal_model::messages::session::ManagerPeer;
use shoal_store::State;
use shoal_store::snapshot::export;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// Writes the snapshot to `directory`, which no member has used.
pub fn seed(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    key: &RaftKey,
    (raft_id, own): (RaftNodeId, &ManagerPeer),
    state: &State,
) -> io::Result<()> {
    let members = BTreeMap::from([(raft_id, own.clone())]);
    let members =
        Membership::new(vec![BTreeSet::from([raft_id])], members).map_err(io::Error::other)?;
    // Term 0 comes before every vote, as it does for the first entry of a cluster.
    let leader_id = LeaderId { term: 0, node_id: RaftNodeId(0) };
    let last_log_id = Some(LogId { leader_id, index: state.version().0 });
    let meta =
        SnapshotMeta { last_log_id, last_membership: StoredMembership::new(last_log_id, members) };
    disk.create_dir_all(directory)?;
    let mut writer = SnapshotWriter::create(disk, directory, key, &meta)?;
    for page in export(state) {
        writer.page(&page.map_err(io::Error::other)?)?;
    }
    snapshot::adopt(&**disk, directory, &writer.finish()?)?;
    disk.sync_dir(directory.parent().unwrap_or(directory))
}
