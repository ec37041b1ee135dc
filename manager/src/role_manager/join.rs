//! Handles the request of a node with a manager certificate to join Raft.

use super::RoleManager;
use shoal_model::cluster::node::ManagerStatus;
use shoal_model::control::{RaftJoinRequest, RaftJoinResponse};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{Cluster, Node, NodeId, NodeRole, RaftNodeId};
use shoal_rules::Failure;
use shoal_store::State;
use shoal_transport::{RpcStream, StreamError};

impl RoleManager {
    /// Serves [`shoal_model::rpc::Method::RaftJoin`] of the node `caller`.
    ///
    /// # Errors
    /// The stream broke; the caller is gone.
    pub async fn serve_raft_join(
        &self,
        caller: NodeId,
        mut stream: RpcStream,
    ) -> Result<(), StreamError> {
        let Some(request) = stream.recv::<RaftJoinRequest>().await? else {
            return Ok(());
        };
        stream.reply(&self.raft_join(caller, &request).await).await
    }

    /// Assigns `caller` a Raft id, which it keeps until it is demoted. The node is added as a
    /// member as soon as it responds to Raft. Only the leader can do this; other managers return
    /// [`ErrorCode::NotLeader`].
    ///
    /// # Errors
    /// The caller is not meant to be a manager, or the change could not be written.
    pub async fn raft_join(
        &self,
        caller: NodeId,
        request: &RaftJoinRequest,
    ) -> Result<RaftJoinResponse, RpcError> {
        self.place(caller, request).await.map_err(|failure| failure.error)
    }

    async fn place(
        &self,
        caller: NodeId,
        request: &RaftJoinRequest,
    ) -> Result<RaftJoinResponse, Failure> {
        let state = self.context.fresh_view().await?;
        let node = state.node(caller).ok_or_else(|| Failure::not_found("node", caller))?;
        if node.spec.role != NodeRole::Manager {
            return Err(Failure::new(
                ErrorCode::PermissionDenied,
                format!("node `{}` has the worker role: promote it first", node.display_name()),
            ));
        }
        let addr = request.addr;
        if addr.ip().is_unspecified() || addr.port() == 0 {
            return Err(Failure::invalid(format!(
                "`{addr}` is not an address that other managers can reach: start the node with \
                 `--advertise-addr`"
            )));
        }
        let raft_id = match &node.manager {
            Some(known) if known.addr == addr => return Ok(response(&state, known.raft_id)),
            Some(known) => {
                self.context.propose(vec![placed(node, known.raft_id, request)]).await?;
                known.raft_id
            }
            None => self.give_id(&state, node, request).await?,
        };
        Ok(response(&self.context.store.view(), raft_id))
    }

    async fn give_id(
        &self,
        state: &State,
        node: &Node,
        request: &RaftJoinRequest,
    ) -> Result<RaftNodeId, Failure> {
        let stored = state
            .cluster()
            .ok_or_else(|| Failure::new(ErrorCode::Unavailable, "the cluster is still starting"))?;
        let mut cluster = Cluster::clone(stored);
        cluster.last_raft_id += 1;
        let raft_id = RaftNodeId(cluster.last_raft_id);
        // The cluster's version makes the id unique: if two requests race, one is retried.
        let actions = vec![
            StoreAction::Update(Object::Cluster(Box::new(cluster))),
            placed(node, raft_id, request),
        ];
        self.context.propose(actions).await?;
        Ok(raft_id)
    }
}

fn placed(node: &Node, raft_id: RaftNodeId, request: &RaftJoinRequest) -> StoreAction {
    StoreAction::SetNodeRole {
        node_id: node.id,
        role: NodeRole::Manager,
        manager: Some(ManagerStatus { raft_id, addr: request.addr }),
    }
}

fn response(state: &State, raft_id: RaftNodeId) -> RaftJoinResponse {
    let members = state
        .nodes()
        .filter_map(|node| {
            let manager = node.manager.as_ref()?;
            Some((manager.raft_id, node.id, manager.addr))
        })
        .collect();
    RaftJoinResponse { raft_id, members }
}
