//! Asks the leader for Raft membership, and notifies it when this manager's address has changed.

use super::member::RecordError;
use crate::context::Context;
use crate::role_manager::RoleManager;
use serde::{Serialize, de::DeserializeOwned};
use shoal_model::control::request::GetNode;
use shoal_model::control::{
    ControlRequest, NodeView, RaftJoinRequest, RaftJoinResponse, RaftRejoinRequest, Response as _,
};
use shoal_model::messages::session::ManagerPeer;
use shoal_model::rpc::{ErrorCode, Method, RpcError};
use shoal_model::{NodeId, NodeRole, RaftNodeId};
use shoal_store::consensus::Leadership;
use shoal_transport::{CallError, Connector, Expect, call};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

/// How long a new manager keeps asking to join Raft.
pub(super) const PLACE_WAIT_MAX: Duration = Duration::from_secs(30);

/// How long one manager may take to answer.
const ASK_DEADLINE: Duration = Duration::from_secs(5);

/// The pause before each check of whether this manager is still a member of Raft.
const PLACE_CHECK_PAUSE: Duration = Duration::from_secs(2);

/// The pause between two rounds of asking all managers.
const ROUND_PAUSE: Duration = Duration::from_millis(200);

/// Why this node could not join Raft.
#[derive(Debug, thiserror::Error)]
pub enum RaftJoinError {
    /// No manager is known.
    #[error("no known manager to request Raft membership from")]
    NobodyKnown,
    /// A manager that was able to decide has refused.
    #[error("the manager at {addr} refused the request")]
    Refused {
        addr: SocketAddr,
        #[source]
        err: Box<CallError>,
    },
    /// No manager could decide in time.
    #[error("no leader has responded; one of the managers contacted was {addr}")]
    TimedOut {
        /// The manager with the most informative response.
        addr: SocketAddr,
        /// The manager's answer.
        #[source]
        err: Box<CallError>,
    },
    /// The answer about this node was of another type.
    #[error("failed to look this node up")]
    Answer(#[from] RpcError),
    /// The cluster's feature level is too low: the leader may be running version 0.1.0.
    #[error(
        "at feature level {level} the cluster can't replace a manager's Raft log automatically"
    )]
    OldCluster { level: u32 },
    #[error(transparent)]
    Record(#[from] RecordError),
}

/// Fetches this node's object from the leader.
pub(super) async fn look_up(
    connector: &dyn Connector,
    managers: &[ManagerPeer],
    node_id: NodeId,
    wait_max: Duration,
) -> Result<NodeView, RaftJoinError> {
    let request = ControlRequest::from(GetNode(node_id));
    let frame = call_leader(connector, managers, (Method::Control, &request), wait_max).await?;
    Ok(NodeView::from_frames(vec![frame])?)
}

/// Whether the cluster wants this node as a manager, but no longer as the member `own`.
pub(super) fn is_superseded(view: &NodeView, own: RaftNodeId) -> bool {
    view.node.spec.role == NodeRole::Manager
        && view.node.manager.as_ref().is_none_or(|manager| manager.raft_id != own)
}

/// Asks for this node's Raft id. It gets one if it has none.
pub(super) async fn ask(
    connector: &dyn Connector,
    managers: &[ManagerPeer],
    advertise: SocketAddr,
    wait_max: Duration,
) -> Result<RaftNodeId, RaftJoinError> {
    let request = RaftJoinRequest { addr: advertise };
    let answer: RaftJoinResponse =
        call_leader(connector, managers, (Method::RaftJoin, &request), wait_max).await?;
    Ok(answer.raft_id)
}

/// Asks the leader to replace this node's Raft id `old` with a new one.
pub(super) async fn replace(
    connector: &dyn Connector,
    managers: &[ManagerPeer],
    old: RaftNodeId,
    wait_max: Duration,
) -> Result<(), RaftJoinError> {
    let request = RaftRejoinRequest { old };
    match call_leader(connector, managers, (Method::RaftRejoin, &request), wait_max).await {
        Err(RaftJoinError::TimedOut { addr, err }) if is_not_now(&err) => {
            Err(RaftJoinError::Refused { addr, err })
        }
        answer => answer,
    }
}

/// Tries the managers one by one until the leader responds. A node whose manager is not running
/// rejects every request, so a rejection counts only once all managers were tried.
async fn call_leader<Req: Serialize + Sync, Resp: DeserializeOwned>(
    connector: &dyn Connector,
    managers: &[ManagerPeer],
    (method, request): (Method, &Req),
    wait_max: Duration,
) -> Result<Resp, RaftJoinError> {
    let deadline = Instant::now() + wait_max;
    loop {
        let mut failures = Vec::new();
        for peer in managers {
            let expect = Expect::exactly(peer);
            match call(connector, peer.addr, expect, method, request, ASK_DEADLINE).await {
                Ok(answer) => return Ok(answer),
                Err(err) => failures.push((peer.addr, err)),
            }
        }
        let telling = failures.into_iter().max_by_key(|(_, err)| (is_not_now(err), is_final(err)));
        let (addr, err) = telling.ok_or(RaftJoinError::NobodyKnown)?;
        let err = Box::new(err);
        if is_final(&err) {
            return Err(RaftJoinError::Refused { addr, err });
        }
        if Instant::now() >= deadline {
            return Err(RaftJoinError::TimedOut { addr, err });
        }
        tokio::time::sleep(ROUND_PAUSE).await;
    }
}

/// Whether the leader has rejected the request because a precondition is not met at present.
fn is_not_now(err: &CallError) -> bool {
    matches!(err, CallError::Remote(error) if error.code == ErrorCode::FailedPrecondition)
}

/// Whether the error is a final answer. A conflict with a concurrently joining node is not, and
/// neither is a reply from a non-leader.
fn is_final(err: &CallError) -> bool {
    match err {
        CallError::Remote(error) => match error.code {
            ErrorCode::InvalidArgument | ErrorCode::PermissionDenied => true,
            ErrorCode::NotFound
            | ErrorCode::AlreadyExists
            | ErrorCode::Conflict
            | ErrorCode::FailedPrecondition
            | ErrorCode::ResourceExhausted
            | ErrorCode::Unavailable
            | ErrorCode::NotLeader
            | ErrorCode::Internal
            | ErrorCode::OutcomeUnknown => false,
        },
        CallError::Transport(_) | CallError::Stream { .. } | CallError::TimedOut { .. } => false,
    }
}

/// A running manager's Raft membership, with the handles that are needed to confirm or correct it.
pub(super) struct Membership<'a> {
    pub(super) node_id: NodeId,
    pub(super) raft_id: RaftNodeId,
    pub(super) advertise: SocketAddr,
    pub(super) context: &'a Context,
    pub(super) roles: &'a RoleManager,
    pub(super) connector: &'a dyn Connector,
}

impl Membership<'_> {
    /// Returns once the cluster reports a different Raft id for this node than `raft_id`.
    pub(super) async fn superseded(&self, managers: impl Fn() -> Vec<ManagerPeer>) {
        loop {
            tokio::time::sleep(PLACE_CHECK_PAUSE).await;
            if self.context.consensus.leadership().borrow().is_leader() {
                return std::future::pending().await;
            }
            let others: Vec<_> =
                managers().into_iter().filter(|peer| peer.node_id != self.node_id).collect();
            match look_up(self.connector, &others, self.node_id, Duration::ZERO).await {
                Ok(view) if is_superseded(&view, self.raft_id) => return,
                // A demoted node keeps asking, because it may be promoted again before it has a
                // worker's certificate.
                Ok(view) if view.node.spec.role != NodeRole::Manager => {}
                Ok(_) => return std::future::pending().await,
                Err(err) => {
                    let err = err.to_string();
                    tracing::debug!(err, "no manager could confirm this manager's Raft membership");
                }
            }
        }
    }

    /// Sends this manager's address to the leader if the cluster has a different one on record. The
    /// leader can't reach a manager whose address has changed, so this does not wait to be
    /// contacted first.
    pub(super) async fn announce(&self) {
        let announced = async {
            loop {
                let is_led = match *self.context.consensus.leadership().borrow() {
                    Leadership::Leader { .. } | Leadership::Follower { leader: Some(_) } => true,
                    Leadership::Follower { leader: None } => false,
                    Leadership::Stopped { .. } => return,
                };
                let is_done =
                    if self.address_is_outdated() { self.send_address().await } else { is_led };
                if is_done {
                    return;
                }
                tokio::time::sleep(ROUND_PAUSE).await;
            }
        };
        self.context.cancel.run_until_cancelled(announced).await;
    }

    /// Whether the cluster has an outdated address for this manager. Raft's member list is checked
    /// too, because the store may lack the last log entries until a leader has made contact.
    fn address_is_outdated(&self) -> bool {
        let view = self.context.store.view();
        let stored = view.node(self.node_id).and_then(|node| node.manager.as_ref());
        let members = self.context.consensus.members();
        stored.is_some_and(|manager| manager.addr != self.advertise)
            || members.iter().any(|it| it.raft_id == self.raft_id && it.addr != self.advertise)
    }

    fn other_members(&self) -> Vec<ManagerPeer> {
        let members = self.context.consensus.members().into_iter();
        let others = members.filter(|member| member.node_id != self.node_id);
        others.map(|it| ManagerPeer { node_id: it.node_id, addr: it.addr, key: it.key }).collect()
    }

    async fn send_address(&self) -> bool {
        let addr = self.advertise;
        let leads = self.context.consensus.leadership().borrow().is_leader();
        let sent = if leads {
            let joined = self.roles.raft_join(self.node_id, &RaftJoinRequest { addr }).await;
            joined.map(|response| response.raft_id).map_err(|err| err.to_string())
        } else {
            let others = self.other_members();
            ask(self.connector, &others, addr, Duration::ZERO).await.map_err(|err| err.to_string())
        };
        match sent {
            Ok(_) => {
                tracing::info!(%addr, "announced this manager's new address");
                true
            }
            Err(err) => {
                tracing::debug!(%addr, err, "failed to announce the new address; retrying");
                false
            }
        }
    }
}
