//! Moves nodes between worker and manager, in an order that never loses quorum.
//!
//! Promotion: the requested role is set in the node's spec. The node learns of it through its
//! session, renews its certificate, and asks to join Raft with the new role
//! ([`RoleManager::raft_join`]). The leader makes it a learner, then a voter. Demotion: the node is
//! first removed from Raft (a leader transfers leadership before that), and then gets a worker
//! certificate. Healing: a manager that has lost its log gets a new Raft id (`rejoin`); its old
//! member is removed, and then the new one is added as in a promotion. Every pass re-reads the
//! store and the membership and takes the next step for each node: no state is kept between passes.

mod join;
mod rejoin;
mod root;
#[cfg(test)]
mod tests;

use crate::context::Context;
use crate::runner::{self, Jobs, Reconciler};
use futures_util::FutureExt as _;
use shoal_model::cluster::level::{self, FEATURE_LEVEL};
use shoal_model::messages::session::ManagerPeer;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{Cluster, Node, NodeId, NodeRole, RaftNodeId};
use shoal_rules::cluster::quorum;
use shoal_rules::{IdSource, Moment, Pass};
use shoal_store::consensus::{Member, ProposeError};
use shoal_store::{Change, Entity, State};
use std::time::Duration;
use tokio::time::Instant;
use tracing::{debug, info, warn};

/// A step that failed is tried again after this time, even when nothing changes.
const RETRY_PERIOD: Duration = Duration::from_millis(500);

/// The managers that are members of Raft, for nodes to talk to. See [`ManagerPeer::key`].
pub(crate) fn manager_peers(state: &State) -> Vec<ManagerPeer> {
    let needs_keys = state.cluster().is_some_and(|cluster| !cluster.former_managers.is_empty());
    state.nodes_in_raft().filter_map(|node| as_peer(node, needs_keys)).collect()
}

fn as_peer(node: &Node, with_key: bool) -> Option<ManagerPeer> {
    let key = with_key.then_some(node.public_key_digest);
    Some(ManagerPeer { node_id: node.id, addr: node.manager.as_ref()?.addr, key })
}

/// Runs on every manager, but acts only while that manager is the leader.
#[derive(Clone)]
pub struct RoleManager {
    context: Context,
    node_id: NodeId,
}

impl std::fmt::Debug for RoleManager {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RoleManager").field("node_id", &self.node_id).finish_non_exhaustive()
    }
}

/// One change of Raft's membership or of its record in the store.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    /// Makes the node a voter, or gives a voter its new address or its key.
    Add { raft_id: RaftNodeId, peer: ManagerPeer },
    /// This manager is the leader and must leave Raft, so it transfers leadership first.
    HandOver,
    /// Removes the node from Raft.
    Remove { raft_id: RaftNodeId, node_id: NodeId },
    /// The node has left Raft. Once the store records that, the node may get a worker's
    /// certificate.
    Forget { node_id: NodeId, role: NodeRole },
    /// The node has to leave Raft, but the remaining members would have no quorum.
    Wait { node_id: NodeId, reason: String },
    /// Raises the feature level to this value, which every node supports.
    Raise(u32),
    /// Advances a root CA rotation, because every node has the roots that the current step
    /// requires.
    Rotate(Box<Cluster>),
}

impl RoleManager {
    pub(crate) fn new(context: Context, node_id: NodeId) -> Self {
        Self { context, node_id }
    }

    /// Acts while this manager leads, until its context is cancelled.
    pub async fn run(&self) {
        let lead = |term| runner::run(term, RoleLoop::new(self.clone())).boxed();
        runner::while_leading(&self.context, lead).await;
    }

    /// Takes the steps in order. One that fails is planned again by a later pass.
    async fn take_all(self, steps: Vec<Step>) {
        for step in steps {
            match self.take(&step).await {
                Ok(()) => {}
                Err(ProposeError::Membership { reason }) => {
                    warn!(reason, "a Raft membership change is waiting");
                }
                Err(err) => debug!(
                    ?step,
                    err = &err as &dyn std::error::Error,
                    "membership step failed; retrying"
                ),
            }
        }
    }

    async fn take(&self, step: &Step) -> Result<(), ProposeError> {
        let consensus = &self.context.consensus;
        match step {
            Step::Add { raft_id, peer } => {
                consensus.add_member(*raft_id, peer.clone()).await?;
                info!(node_id = %peer.node_id, %raft_id, "manager is a voter");
            }
            Step::HandOver => {
                consensus.transfer_leadership(None).await?;
                info!("leadership handed over before this node is demoted");
            }
            Step::Remove { raft_id, node_id } => {
                consensus.remove_member(*raft_id).await?;
                info!(%node_id, %raft_id, "manager removed from Raft");
            }
            Step::Forget { node_id, role } => {
                let action =
                    StoreAction::SetNodeRole { node_id: *node_id, role: *role, manager: None };
                // The manager join token is rotated only now, because the demoted node no longer
                // receives log entries and so can't learn the new token.
                let token = self.context.store.view().cluster().map(|stored| {
                    let mut cluster = Cluster::clone(stored);
                    cluster.manager_secret.secret = self.context.ids.secret();
                    StoreAction::Update(Object::Cluster(Box::new(cluster)))
                });
                consensus.propose(token.into_iter().chain([action]).collect()).await?;
            }
            Step::Wait { node_id, reason } => {
                warn!(%node_id, reason, "demotion is waiting");
            }
            Step::Raise(level) => {
                consensus.propose(vec![StoreAction::RaiseFeatureLevel(*level)]).await?;
                info!(level, "feature level raised");
            }
            Step::Rotate(cluster) => {
                let next = root::advanced(cluster, &*self.context.ids);
                let finished = next.root_rotation.is_none();
                consensus
                    .propose(vec![StoreAction::Update(Object::Cluster(Box::new(next)))])
                    .await?;
                info!(finished, "the rotation of the root certificate has advanced");
            }
        }
        Ok(())
    }
}

/// The leader's loop. A step may wait long for Raft, so the steps of a pass run as one job.
struct RoleLoop {
    roles: RoleManager,
    job: Jobs<(), ()>,
    /// A node or the cluster has changed since the last steps were planned.
    is_dirty: bool,
    /// Unless a node or the cluster changes, no steps are planned before this time.
    retry_at: Instant,
}

impl RoleLoop {
    fn new(roles: RoleManager) -> Self {
        Self { roles, job: Jobs::default(), is_dirty: true, retry_at: Instant::now() }
    }
}

impl Reconciler for RoleLoop {
    const NAME: &'static str = "roles";

    async fn wakeup(&mut self) {
        self.job.next_ended().await;
        self.retry_at = Instant::now() + RETRY_PERIOD;
    }

    fn ignores(&self, change: &Change, _: &State) -> bool {
        !matches!(change.newest(), Some(Entity::Node(_) | Entity::Cluster(_)))
    }

    fn reset(&mut self, _: &State) {
        self.is_dirty = true;
    }

    fn note(&mut self, _: &Change, _: &State) {
        self.is_dirty = true;
    }

    fn plan(&mut self, state: &State, _: Moment, _: &dyn IdSource) -> Pass {
        if self.job.contains(()) {
            return Pass::default();
        }
        let pause = self.retry_at.saturating_duration_since(Instant::now());
        if !std::mem::take(&mut self.is_dirty) && !pause.is_zero() {
            return Pass { actions: Vec::new(), wake_after: Some(pause) };
        }
        let members = self.roles.context.consensus.members();
        let steps = steps(state, &members, self.roles.node_id);
        if !steps.is_empty() {
            self.job.start((), self.roles.clone().take_all(steps).boxed());
        }
        Pass::default()
    }
}

/// Computes the next steps from the store and the membership alone. Plans at most one removal,
/// because the next removal must be decided from the resulting membership.
fn steps(state: &State, members: &[Member], own: NodeId) -> Vec<Step> {
    let mut steps: Vec<_> =
        state.nodes_in_raft().filter_map(|node| joining_step(node, members)).collect();
    steps.extend(leaving_step(state, members, own));
    steps.extend(raise_step(state, FEATURE_LEVEL));
    steps.extend(root::due(state).map(|cluster| Step::Rotate(Box::new(cluster.clone()))));
    steps
}

fn joining_step(node: &Node, members: &[Member]) -> Option<Step> {
    if node.spec.role != NodeRole::Manager {
        return None;
    }
    let raft_id = node.manager.as_ref()?.raft_id;
    // The node joins only once its replaced member has been removed. While that member counts for
    // the quorum, a new voter would raise the quorum and add nothing to it.
    if members.iter().any(|member| is_replaced(member, node)) {
        return None;
    }
    let peer = as_peer(node, true)?;
    let is_in_place = |member: &Member| {
        member.raft_id == raft_id
            && member.voter
            && member.addr == peer.addr
            && member.key.is_some()
    };
    (!members.iter().any(is_in_place)).then_some(Step::Add { raft_id, peer })
}

fn leaving_step(state: &State, members: &[Member], own: NodeId) -> Option<Step> {
    let wanted =
        |id: NodeId| state.node(id).is_some_and(|node| node.spec.role == NodeRole::Manager);
    // A replaced member is removed first, because a demotion may be waiting for that member's
    // successor to provide a quorum.
    let replaced = members
        .iter()
        .find(|member| state.node(member.node_id).is_some_and(|node| is_replaced(member, node)));
    if let Some(member) = replaced.or_else(|| members.iter().find(|member| !wanted(member.node_id)))
    {
        let node_id = member.node_id;
        if let Some(reason) = quorum::loss(members, node_id, |id| state.node_name(id)) {
            return Some(Step::Wait { node_id, reason });
        }
        if node_id == own {
            return Some(Step::HandOver);
        }
        let raft_id = member.raft_id;
        return Some(Step::Remove { raft_id, node_id });
    }
    state
        .nodes_in_raft()
        .find(|node| node.spec.role == NodeRole::Worker)
        .map(|node| Step::Forget { node_id: node.id, role: node.role })
}

/// Whether `member` is a former Raft member of `node`, which has a newer Raft id.
fn is_replaced(member: &Member, node: &Node) -> bool {
    member.node_id == node.id
        && node.manager.as_ref().is_some_and(|new| new.raft_id > member.raft_id)
}

/// Raises the level as far as all nodes and this binary, which supports up to `newest`, allow.
fn raise_step(state: &State, newest: u32) -> Option<Step> {
    if state.feature_level() >= newest {
        return None;
    }
    let agreed = level::allowed_by(state.nodes().map(|node| &**node)).min(newest);
    (agreed > state.feature_level()).then_some(Step::Raise(agreed))
}
