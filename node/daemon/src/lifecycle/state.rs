//! The node's state. Readers see one consistent value and never block, because Raft's real-time
//! thread is one of the readers.
//!
//! ```text
//! Alone ──init, join──► Pending ──► Starting ──► Active ──leave──► Pending ──► Alone
//!                         ▲            │ resume failed
//! the daemon starts ──────┤            ▼
//! with a certificate      └──join── Stranded ──leave --force──► Alone
//! ```
//!
//! A failed `init` or `join` returns to the state in which it began. A starting or active node
//! becomes `KeptOut` if another machine is acting as this node, and `Pending` again if this machine
//! is chosen instead.

use super::record::NodeRecord;
use crate::machine::{KnownManagers, Overlay, Ports};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, select_all};
use shoal_agent::AgentHandle;
use shoal_agent::agent::SessionState;
use shoal_api::{LocalNode, LocalState};
use shoal_manager::ManagerHandle;
use shoal_model::Opaque;
use shoal_model::messages::session::ManagerPeer;
use shoal_model::rpc::{Access, ErrorCode, RpcError};
use shoal_model::{ClusterId, NodeId, NodeRole};
use shoal_transport::RpcHandler as _;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The error message for a node that has been removed from its cluster.
const REMOVED: &str = "this node was removed from the cluster, and its tasks were stopped: use `shoal leave \
     --force`, then `shoal join` to rejoin";

/// The error message for a machine that is kept out of the cluster because it is a clone.
pub(super) const KEPT_OUT: &str = "another machine has this node's identity (one of the two is a \
     clone), so this machine runs no tasks. Run `shoal leave --force` to make it a standalone \
     machine that keeps its volumes. To make it the node instead, run `shoal node choose` on a \
     manager, or `shoal init --force-new-cluster` here if the other machine was the only manager";

#[derive(Clone, Default)]
pub(crate) enum State {
    /// The node is in no cluster.
    #[default]
    Alone,
    /// The node is about to start or is stopping, and serves nothing.
    Pending,
    /// The ports are open. The manager serves Raft as soon as it runs, without waiting for the
    /// overlay and the agent. A stopping manager passes through this state again.
    Starting(Arc<dyn Ports>, Role),
    Active(Arc<Member>, Role),
    /// The node has a membership on disk, but can't resume it. The text is the reason.
    Stranded(String),
    /// The node's keys are sealed. It serves nothing until it is unlocked, and then resumes.
    Locked,
    /// Another machine is acting as this node. This machine only polls whether it has been chosen
    /// to replace that machine.
    KeptOut(Arc<dyn Ports>, Arc<NodeRecord>),
}

/// The role that the node performs. It follows the role in the certificate.
#[derive(Clone)]
pub(crate) enum Role {
    Worker,
    Manager(ManagerHandle),
    /// The manager should run, but does not. The text is the reason.
    FailedManager(String),
}

/// The components that a cluster member runs, whether it is a worker or a manager.
pub(crate) struct Member {
    pub(crate) node_id: NodeId,
    pub(super) cluster_id: ClusterId,
    pub(super) advertise: SocketAddr,
    /// The managers at the time of the join.
    pub(super) seeds: Vec<ManagerPeer>,
    pub(crate) ports: Arc<dyn Ports>,
    pub(super) agent: AgentHandle,
    pub(super) overlay: Arc<dyn Overlay>,
    pub(super) cancel: CancellationToken,
    pub(super) loops: TaskTracker,
}

/// A handle to the node's state. Clones of the handle share the same state.
#[derive(Clone, Default)]
pub(super) struct SharedState(Opaque<watch::Sender<Arc<State>>>);

impl State {
    pub(super) fn member(&self) -> Option<&Arc<Member>> {
        match self {
            Self::Active(member, _) => Some(member),
            Self::Alone
            | Self::Pending
            | Self::Starting(..)
            | Self::Stranded(_)
            | Self::Locked
            | Self::KeptOut(..) => None,
        }
    }

    pub(super) fn ports(&self) -> Option<&Arc<dyn Ports>> {
        match self {
            Self::Starting(ports, _) | Self::KeptOut(ports, _) => Some(ports),
            Self::Active(member, _) => Some(&member.ports),
            Self::Alone | Self::Pending | Self::Stranded(_) | Self::Locked => None,
        }
    }

    pub(super) fn role(&self) -> &Role {
        match self {
            Self::Starting(_, role) | Self::Active(_, role) => role,
            Self::Alone | Self::Pending | Self::Stranded(_) | Self::Locked | Self::KeptOut(..) => {
                &Role::Worker
            }
        }
    }

    pub(crate) fn require_member(&self) -> Result<Arc<Member>, RpcError> {
        let none = || RpcError::new(ErrorCode::Unavailable, "this node is not part of a cluster");
        self.member().cloned().ok_or_else(none)
    }

    /// Returns the running manager and this node's id, or an error if no manager runs.
    pub(crate) fn require_manager(&self) -> Result<(ManagerHandle, NodeId), RpcError> {
        let node_id = self.require_member()?.node_id;
        let text = match self.role() {
            Role::Manager(manager) => return Ok((manager.clone(), node_id)),
            Role::FailedManager(why) => format!("the manager of this node is not running: {why}"),
            Role::Worker => "this node is not a manager".to_owned(),
        };
        Err(RpcError::new(ErrorCode::Unavailable, text))
    }

    /// Converts the state to the form that the API reports.
    pub(super) fn local(&self) -> LocalNode {
        let state = match self {
            Self::Alone => LocalState::Inactive,
            Self::Locked => LocalState::Locked,
            Self::Pending | Self::Starting(..) => LocalState::Pending,
            Self::KeptOut(..) => LocalState::Error(KEPT_OUT.to_owned()),
            Self::Stranded(reason) => LocalState::Error(reason.clone()),
            Self::Active(member, role) => return member.local(role),
        };
        LocalNode { state, is_kept_out: matches!(self, Self::KeptOut(..)), ..LocalNode::default() }
    }
}

impl Member {
    pub(super) fn certified_role(&self) -> NodeRole {
        self.ports.identity().current().map(|identity| identity.role()).unwrap_or_default()
    }

    /// Returns the managers to call, with the last known leader first. The agent's own list is
    /// empty until its first session.
    pub(super) fn managers(&self) -> Vec<ManagerPeer> {
        let known = self.agent.managers();
        if known.is_empty() { self.seeds.clone() } else { known }
    }

    /// Returns the leader's address while this node has a session with it.
    pub(super) fn leader_addr(&self) -> Option<SocketAddr> {
        let session = *self.agent.session_state().borrow();
        if let SessionState::Open { addr, .. } = session { Some(addr) } else { None }
    }

    fn local(&self, role: &Role) -> LocalNode {
        let removed = *self.agent.session_state().borrow() == SessionState::Removed;
        LocalNode {
            state: if removed { LocalState::Error(REMOVED.to_owned()) } else { LocalState::Active },
            node_id: Some(self.node_id),
            cluster_id: Some(self.cluster_id),
            role: self.certified_role(),
            control_available: matches!(role, Role::Manager(_)),
            manager_fault: match role {
                Role::FailedManager(why) => Some(why.clone()),
                Role::Worker | Role::Manager(_) => None,
            },
            advertise_addr: Some(self.advertise.ip()),
            managers: self.managers(),
            ..LocalNode::default()
        }
    }
}

impl SharedState {
    pub(super) fn get(&self) -> Arc<State> {
        Arc::clone(&self.0.borrow())
    }

    pub(super) fn set(&self, state: State) {
        self.0.send_replace(Arc::new(state));
    }

    /// Changes the role of a starting or active node.
    pub(super) fn set_role(&self, role: Role) {
        self.0.send_modify(|state| {
            if let State::Starting(_, old) | State::Active(_, old) = Arc::make_mut(state) {
                *old = role;
            }
        });
    }

    pub(super) fn manager(&self) -> Option<ManagerHandle> {
        match self.get().role() {
            Role::Manager(manager) => Some(manager.clone()),
            Role::Worker | Role::FailedManager(_) => None,
        }
    }

    /// Returns a future that completes when the state changes after this call.
    pub(super) fn changed(&self) -> BoxFuture<'static, ()> {
        let mut states = self.0.subscribe();
        Box::pin(async move { drop(states.changed().await) })
    }

    /// Returns a future that completes when the node's state, its manager's view of access rights,
    /// or its list of managers changes after this call.
    pub(super) fn rights_changed(&self, held: Access) -> BoxFuture<'static, ()> {
        let own = self.changed();
        let of_manager = self.manager().map(|manager| manager.rights_changed(held));
        let of_agent = self.get().member().map(|member| member.agent.managers_changed());
        select_all([own].into_iter().chain(of_manager).chain(of_agent)).map(drop).boxed()
    }

    /// The managers to call: see [`Member::managers`].
    pub(super) fn known_managers(&self) -> KnownManagers {
        let state = self.clone();
        Arc::new(move || state.get().member().map(|member| member.managers()).unwrap_or_default())
    }

    /// Returns the managers whose calls this node accepts: those on the list that the agent has
    /// received from a manager.
    pub(super) fn trusted_managers(&self) -> KnownManagers {
        let state = self.clone();
        Arc::new(move || {
            state.get().member().map(|member| member.agent.managers()).unwrap_or_default()
        })
    }
}
