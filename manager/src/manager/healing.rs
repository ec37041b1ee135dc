//! Makes sure that a manager without an intact log starts as a new Raft member, which has never
//! voted or acknowledged anything.
//!
//! An empty directory does not prove that a node is new, so the cluster is asked first. If it has a
//! Raft id for the node already, the leader replaces that id. Only then is the old log moved aside.
//! The file `joining` lets an attempt that was interrupted go on with the id that it has got.

use super::member::{self, Joining, MemberRecord};
use super::place::{self, RaftJoinError};
use futures_util::future::BoxFuture;
use shoal_model::NodeId;
use shoal_model::cluster::level;
use shoal_model::messages::session::ManagerPeer;
use shoal_raft::Disk;
use shoal_transport::Connector;
use std::path::Path;
use std::time::Duration;

/// A manager that does not run, and needs a new log.
pub struct Newcomer<'a> {
    pub disk: &'a dyn Disk,
    /// The manager's own directory.
    pub data_dir: &'a Path,
    pub node_id: NodeId,
    pub connector: &'a dyn Connector,
    /// The other managers.
    pub managers: &'a [ManagerPeer],
}

impl Newcomer<'_> {
    /// Gives up a damaged log and its Raft id. The next start joins as a new member.
    ///
    /// # Errors
    /// The others have no quorum, or their leader refuses. The log is then as it was.
    pub fn give_up_log(&self) -> BoxFuture<'_, Result<(), RaftJoinError>> {
        Box::pin(self.prepare(Duration::ZERO))
    }

    /// Afterwards the directory has no membership record, and the cluster's Raft id for this node,
    /// if any, has never been used.
    pub(super) async fn prepare(&self, wait_max: Duration) -> Result<(), RaftJoinError> {
        let Self { disk, data_dir, node_id, connector, managers } = *self;
        let view = place::look_up(connector, managers, node_id, wait_max).await?;
        let recorded = MemberRecord::load(disk, data_dir).ok().flatten().map(|it| it.raft_id);
        let noted = Joining::load(disk, data_dir);
        let used = view.node.manager.map(|manager| manager.raft_id).filter(|id| {
            recorded == Some(*id) || noted.is_none_or(|noted| noted.spent == Some(*id))
        });
        if used.is_some() && view.cluster_level < level::V0_2 {
            return Err(RaftJoinError::OldCluster { level: view.cluster_level });
        }
        let joining = Joining { spent: used.or(noted.and_then(|noted| noted.spent)) };
        if noted != Some(joining) {
            joining.save(disk, data_dir)?;
        }
        if let Some(old) = used {
            place::replace(connector, managers, old, wait_max).await?;
            tracing::warn!(raft_id = %old, "this manager has lost its Raft log, and joins as a new \
                 Raft member");
        }
        Ok(member::set_aside(disk, data_dir, joining.spent.or(recorded))?)
    }
}
