//! Handles the request for a new Raft id from a manager whose log is damaged or missing.
//!
//! The leader only writes the new id into the node object. The role manager's passes then remove
//! the old member and add the new one, so a new leader can resume from any step.

use super::RoleManager;
use shoal_model::cluster::level;
use shoal_model::cluster::node::ManagerStatus;
use shoal_model::control::RaftRejoinRequest;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{Cluster, Node, NodeId, NodeRole, RaftNodeId, Timestamp};
use shoal_rules::{Failure, level_refusal, no_cluster};
use shoal_store::State;
use shoal_store::consensus::Member;
use shoal_transport::{RpcStream, StreamError};
use std::time::Duration;

/// The maximum number of log replacements per node within [`REPLACEMENTS_PERIOD`]. A disk that
/// keeps losing the log needs an operator's attention.
const REPLACEMENTS_MAX: usize = 3;
const REPLACEMENTS_PERIOD: Duration = Duration::from_secs(24 * 3_600);

/// The maximum time for which a manager that is still catching up on its new log blocks another
/// manager's log replacement.
const TURN_MAX: Duration = Duration::from_secs(600);

impl RoleManager {
    /// Serves [`shoal_model::rpc::Method::RaftRejoin`] of the node `caller`.
    ///
    /// # Errors
    /// The stream broke; the caller is gone.
    pub async fn serve_raft_rejoin(
        &self,
        caller: NodeId,
        mut stream: RpcStream,
    ) -> Result<(), StreamError> {
        let Some(RaftRejoinRequest { old }) = stream.recv().await? else {
            return Ok(());
        };
        stream.reply(&self.rejoin(caller, old).await.map_err(|failure| failure.error)).await
    }

    async fn rejoin(&self, caller: NodeId, old: RaftNodeId) -> Result<(), Failure> {
        let context = &self.context;
        let state = context.fresh_view().await?;
        let members = context.consensus.members();
        let actions = replacement(&state, &members, (caller, old), context.clock.now())?;
        if !actions.is_empty() {
            context.propose(actions).await?;
            tracing::warn!(node_id = %caller, raft_id = %old, "a manager has lost its Raft log, \
                 and is assigned a new Raft id");
        }
        Ok(())
    }
}

/// The writes that give `caller` a new id in place of `old`. There are none if it no longer has
/// that id.
pub(super) fn replacement(
    state: &State,
    members: &[Member],
    (caller, old): (NodeId, RaftNodeId),
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    let stored = state.node(caller).ok_or_else(|| Failure::not_found("node", caller))?;
    let Some(place) = stored.manager.as_ref().filter(|place| place.raft_id == old) else {
        return Ok(Vec::new());
    };
    let name = stored.display_name();
    if stored.spec.role != NodeRole::Manager {
        return Err(Failure::precondition(format!("node `{name}` is being demoted")));
    }
    // A leader running version 0.1.0 would add the new member, but never remove the old one.
    if state.feature_level() < level::V0_2 {
        return Err(level_refusal(state, "replacing a manager's log", level::V0_2).into());
    }
    let is_healing = |node: &Node| {
        let is_recent = node.logs_replaced_at.last().is_some_and(|at| now.since(*at) < TURN_MAX);
        node.id != caller && is_recent && !node.is_down() && !votes(node, members)
    };
    if let Some(other) = state.nodes_in_raft().find(|node| is_healing(node)) {
        let other = other.display_name();
        return Err(Failure::precondition(format!(
            "the Raft log of `{other}` must be replaced first"
        )));
    }
    let mut node = Node::clone(stored);
    // An id that was never a voter is left over from an interrupted join, so it is no sign of a bad
    // disk.
    if votes(stored, members) {
        node.logs_replaced_at.retain(|at| now.since(*at) < REPLACEMENTS_PERIOD);
        if node.logs_replaced_at.len() >= REPLACEMENTS_MAX {
            return Err(Failure::precondition(format!(
                "the Raft log of `{name}` was replaced {REPLACEMENTS_MAX} times within a day, so \
                 its disk should be replaced"
            )));
        }
        node.logs_replaced_at.push(now);
    }
    let mut cluster = Cluster::clone(state.cluster().ok_or_else(no_cluster)?);
    cluster.last_raft_id += 1;
    node.manager = Some(ManagerStatus { raft_id: RaftNodeId(cluster.last_raft_id), ..*place });
    // If two requests race, the version check on the cluster object lets only one succeed.
    Ok(vec![
        StoreAction::Update(Object::Cluster(Box::new(cluster))),
        StoreAction::Update(Object::Node(Box::new(node))),
    ])
}

/// Whether the node's present Raft id is that of a voter.
fn votes(node: &Node, members: &[Member]) -> bool {
    let id = node.manager.as_ref().map(|manager| manager.raft_id);
    members.iter().any(|member| member.voter && Some(member.raft_id) == id)
}
