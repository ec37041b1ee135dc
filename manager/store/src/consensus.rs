//! The interface between manager logic and Raft: propose facts, wait for linearizable reads, follow
//! leadership, change members.
//!
//! `shoal_raft::RaftHandle` is the real implementation. This module does not depend on a particular
//! Raft library, and never reads the system clock: the clock is injected.

use async_trait::async_trait;
use shoal_model::cluster::node::KeyDigest;
use shoal_model::messages::session::ManagerPeer;
use shoal_model::store::command::{Rejection, StoreAction};
use shoal_model::{Author, NodeId, RaftNodeId, Timestamp, Version};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::watch;

/// Wall-clock time for display, history and expiry. Simulation injects its own.
pub trait WallClock: Send + Sync + 'static {
    /// The time now.
    fn now(&self) -> Timestamp;

    /// The time that is known to have passed while the monotonic clock was stopped. Always zero
    /// outside a simulation.
    fn skipped(&self) -> std::time::Duration {
        std::time::Duration::ZERO
    }
}

/// This manager's view of the leadership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Leadership {
    /// This manager leads, and its store holds everything committed before its term.
    Leader {
        /// The Raft term. It serves as the fencing token for all work started during the term.
        term: u64,
    },
    /// Another manager leads, or no leader is known.
    Follower {
        /// The leader, if one is known.
        leader: Option<ManagerPeer>,
    },
    /// This manager has stopped permanently: it was shut down, was removed, or hit a fatal error.
    Stopped {
        /// A user-facing explanation.
        reason: String,
    },
}

impl Leadership {
    /// Whether this manager leads.
    pub const fn is_leader(&self) -> bool {
        matches!(self, Self::Leader { .. })
    }
}

/// A manager in Raft's membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Raft's own id.
    pub raft_id: RaftNodeId,
    pub node_id: NodeId,
    /// The address of the member's control port.
    pub addr: SocketAddr,
    /// The key that the member must present.
    pub key: Option<KeyDigest>,
    /// Whether the member counts for the quorum. Otherwise it only receives the log.
    pub voter: bool,
    /// Whether this manager considers the member the leader.
    pub leader: bool,
    /// Whether the member responds to the leader. Only the leader knows this for all members; other
    /// managers report only on themselves and the leader.
    pub reachable: bool,
}

/// Why a proposal, a barrier or a membership change had no known effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The entry was committed, and every manager refused it in the same way.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// Another manager is the leader; retry there. Nothing was written.
    #[error("this manager is not the leader{}", leader_text(.leader))]
    NotLeader {
        /// The leader, if one is known.
        leader: Option<ManagerPeer>,
    },
    /// This manager can't reach enough of the others. Nothing was written.
    #[error("no quorum: {reason}")]
    NoQuorum {
        /// Which managers answer and which do not.
        reason: String,
        /// Whether some managers are known to be unreachable. If false, a retry may succeed in a
        /// moment.
        is_lasting: bool,
    },
    /// The entry exceeds the log's size limit. Nothing was written.
    #[error("the change is {bytes} bytes; the limit per entry is {bytes_max}")]
    TooLarge { bytes: usize, bytes_max: usize },
    /// The entry exceeds the limit on the number of actions. Nothing was written.
    #[error("the change has {actions} actions; the limit per entry is {actions_max}")]
    TooManyActions { actions: usize, actions_max: usize },
    /// The entry needs a store feature level that the cluster has not reached. Nothing was written.
    #[error(
        "the change needs feature level {needed}, but the cluster is at {agreed}: upgrade every node"
    )]
    FeatureLevel { needed: u32, agreed: u32 },
    /// The membership can't change like this: the reason says what to do. Nothing was written.
    #[error("{reason}")]
    Membership {
        /// A user-facing explanation.
        reason: String,
    },
    /// This manager has stopped. Nothing was written.
    #[error("this manager has stopped: {reason}")]
    Shutdown {
        /// Why it stopped.
        reason: String,
    },
    /// The entry was sent, but this manager can't tell whether it will be committed. Read the state
    /// before retrying.
    #[error("the outcome of the change is unknown: {reason}")]
    Unknown {
        /// What interrupted the proposal.
        reason: String,
    },
}

impl ProposeError {
    /// Whether the same call may succeed later, or on another manager. False for [`Self::Unknown`],
    /// because that call may have succeeded already.
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::NotLeader { .. } | Self::NoQuorum { .. } => true,
            Self::Rejected(_)
            | Self::TooLarge { .. }
            | Self::TooManyActions { .. }
            | Self::FeatureLevel { .. }
            | Self::Membership { .. }
            | Self::Shutdown { .. }
            | Self::Unknown { .. } => false,
        }
    }
}

fn leader_text(leader: &Option<ManagerPeer>) -> String {
    match leader {
        Some(peer) => format!("; the leader is node `{}` at {}", peer.node_id, peer.addr),
        None => ", and no leader is known".to_owned(),
    }
}

/// Agreement between managers.
#[async_trait]
pub trait Consensus: Send + Sync + 'static {
    /// Commits `actions` as one entry, timestamped with the injected wall clock, and returns once
    /// the entry is applied on this manager.
    ///
    /// # Errors
    /// See [`ProposeError`]; all but [`ProposeError::Unknown`] mean that nothing changed.
    async fn propose_as(
        &self,
        author: Option<Arc<Author>>,
        actions: Vec<StoreAction>,
    ) -> Result<Version, ProposeError>;

    /// Like [`Self::propose_as`], for a change that no user has asked for.
    ///
    /// # Errors
    /// The same.
    async fn propose(&self, actions: Vec<StoreAction>) -> Result<Version, ProposeError> {
        self.propose_as(None, actions).await
    }

    /// Waits until the store here holds every write that was acknowledged anywhere before the call.
    ///
    /// # Errors
    /// [`ProposeError::NotLeader`], [`ProposeError::NoQuorum`] or [`ProposeError::Shutdown`].
    async fn read_barrier(&self) -> Result<(), ProposeError>;

    /// Watches the leadership. The first value is available at once.
    fn leadership(&self) -> watch::Receiver<Leadership>;

    /// The time since this manager last received a heartbeat or entries from a leader. `None` if it
    /// never has.
    fn leader_silence(&self) -> Option<std::time::Duration> {
        None
    }

    /// How stale this manager's store may be: the time since the last leader message whose commit
    /// index this manager has applied by now. `None` if no such message is remembered.
    fn staleness(&self) -> Option<std::time::Duration> {
        None
    }

    /// The time since this leader sent the newest message that a majority has acknowledged. No
    /// other manager was elected before that message was sent. `None` if this manager is not the
    /// leader, or has no such acknowledgement yet.
    fn majority_silence(&self) -> Option<std::time::Duration> {
        self.leadership().borrow().is_leader().then_some(std::time::Duration::ZERO)
    }

    /// Adds a node as a member: it first catches up as a learner, and then becomes a voter. If the
    /// member already exists with a different address or key, those are updated.
    ///
    /// # Errors
    /// [`ProposeError::Membership`] if the node can't be reached or another node uses the id. Other
    /// errors are as for `propose`.
    async fn add_member(&self, raft_id: RaftNodeId, peer: ManagerPeer) -> Result<(), ProposeError>;

    /// Removes a member. Refused when the remaining members would have no quorum of reachable
    /// managers.
    ///
    /// # Errors
    /// [`ProposeError::Membership`] with the reason; the rest as `propose`.
    async fn remove_member(&self, raft_id: RaftNodeId) -> Result<(), ProposeError>;

    /// All members, in order of their Raft ids.
    fn members(&self) -> Vec<Member>;

    /// Transfers leadership to `to`, or else to the most up-to-date member, and waits until this
    /// manager is no longer the leader.
    ///
    /// # Errors
    /// [`ProposeError::Membership`] when there is no successor; [`ProposeError::NotLeader`].
    async fn transfer_leadership(&self, to: Option<RaftNodeId>) -> Result<(), ProposeError>;
}
