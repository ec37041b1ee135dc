//! Asks the leader for a place in Raft, and notifies it when this manager's address has changed.

use crate::consensus::Leadership;
use crate::context::Context;
use crate::role_manager::RoleManager;
use shoal_model::control::{RaftJoinRequest, RaftJoinResponse};
use shoal_model::rpc::Method;
use shoal_model::session::ManagerPeer;
use shoal_model::{NodeId, RaftNodeId};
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

/// Why this node did not get a place.
#[derive(Debug, thiserror::Error)]
pub enum RaftJoinError {
    /// No manager is known.
    #[error("no known manager to request Raft membership from")]
    NobodyKnown,
    /// A manager that was able to decide has refused.
    #[error("the manager at {addr} refused")]
    Refused {
        addr: SocketAddr,
        #[source]
        err: CallError,
    },
    /// No manager could decide in time.
    #[error("no manager admitted this node to Raft within {} s; the last one tried was {addr}", PLACE_WAIT_MAX.as_secs())]
    TimedOut {
        /// The last manager that was asked.
        addr: SocketAddr,
        /// The manager's answer.
        #[source]
        err: CallError,
    },
}

/// Asks one manager after the other until the leader answers.
pub(super) async fn ask(
    connector: &dyn Connector,
    managers: &[ManagerPeer],
    advertise: SocketAddr,
    wait_max: Duration,
) -> Result<RaftNodeId, RaftJoinError> {
    let deadline = Instant::now() + wait_max;
    let request = RaftJoinRequest { addr: advertise };
    let mut last = RaftJoinError::NobodyKnown;
    loop {
        for peer in managers {
            let expect = Expect::exactly(peer);
            let addr = peer.addr;
            let answer: Result<RaftJoinResponse, _> =
                call(connector, addr, expect, Method::RaftJoin, &request, ASK_DEADLINE).await;
            match answer {
                Ok(response) => return Ok(response.raft_id),
                Err(err) if is_final(&err) => return Err(RaftJoinError::Refused { addr, err }),
                Err(err) => last = RaftJoinError::TimedOut { addr, err },
            }
        }
        if managers.is_empty() || Instant::now() >= deadline {
            return Err(last);
        }
        tokio::time::sleep(ROUND_PAUSE).await;
    }
}

/// Neither a conflict with a concurrently joining node nor a reply from a non-leader is a final answer.
fn is_final(err: &CallError) -> bool {
    use shoal_model::rpc::ErrorCode;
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

/// A running manager's membership in Raft, and what it takes to confirm or correct it.
pub(super) struct Membership<'a> {
    pub(super) node_id: NodeId,
    pub(super) raft_id: RaftNodeId,
    pub(super) advertise: SocketAddr,
    pub(super) context: &'a Context,
    pub(super) roles: &'a RoleManager,
    pub(super) connector: &'a dyn Connector,
}

impl Membership<'_> {
    /// Returns once the cluster reports a different place in Raft for this node than `raft_id`.
    pub(super) async fn superseded(&self, managers: impl Fn() -> Vec<ManagerPeer>) {
        let addr = self.advertise;
        loop {
            tokio::time::sleep(PLACE_CHECK_PAUSE).await;
            if self.context.consensus.leadership().borrow().is_leader() {
                return std::future::pending().await;
            }
            let others: Vec<_> =
                managers().into_iter().filter(|peer| peer.node_id != self.node_id).collect();
            match ask(self.connector, &others, addr, Duration::ZERO).await {
                Ok(place) if place != self.raft_id => return,
                Ok(_) => return std::future::pending().await,
                Err(err) => {
                    let err = err.to_string();
                    tracing::debug!(err, "no manager could confirm this manager's Raft membership");
                }
            }
        }
    }

    /// Sends this manager's address to the leader if the store has a different one.
    pub(super) async fn announce(&self) {
        let mut leadership = self.context.consensus.leadership();
        let known = leadership.wait_for(|now| match now {
            Leadership::Leader { .. } | Leadership::Follower { leader: Some(_) } => true,
            Leadership::Follower { leader: None } | Leadership::Stopped { .. } => false,
        });
        tokio::select! {
            known = known => if known.is_err() { return },
            () = self.context.cancel.cancelled() => return,
        }
        while !self.context.cancel.is_cancelled() && self.address_is_outdated() {
            if self.send_address().await {
                return;
            }
            tokio::select! {
                () = tokio::time::sleep(ROUND_PAUSE) => {}
                () = self.context.cancel.cancelled() => {}
            }
        }
    }

    fn address_is_outdated(&self) -> bool {
        let view = self.context.store.view();
        let stored = view.node(self.node_id).and_then(|node| node.manager.as_ref());
        stored.is_some_and(|manager| manager.addr != self.advertise)
    }

    async fn send_address(&self) -> bool {
        let addr = self.advertise;
        let leader = match &*self.context.consensus.leadership().borrow() {
            Leadership::Leader { .. } => None,
            Leadership::Follower { leader: Some(peer) } => Some(peer.clone()),
            Leadership::Follower { leader: None } | Leadership::Stopped { .. } => return false,
        };
        let sent = match leader {
            Some(leader) => ask(self.connector, &[leader], addr, Duration::ZERO)
                .await
                .map_err(|err| err.to_string()),
            None => self
                .roles
                .raft_join(self.node_id, &RaftJoinRequest { addr })
                .await
                .map(|response| response.raft_id)
                .map_err(|err| err.to_string()),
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
