//! Nodes: list, labels, availability, role, removal.

use super::forward::ControlApi;
use super::handler::{Call, Handler};
use crate::context::Context;
use crate::write_budget::Lane;
use shoal_model::cluster::level;
use shoal_model::control::request::{ChooseMachine, GetNode, ListNodes, RemoveNode, UpdateNode};
use shoal_model::control::{LeaveRequest, NodeView};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::store::command::{ACTIONS_PER_COMMAND_MAX, Object, ObjectKey, StoreAction};
use shoal_model::{Availability, Node, NodeId, NodeRole, NodeState, NodeStatus};
use shoal_rules::Failure;
use shoal_rules::cluster::{clones, quorum};
use shoal_rules::requests::node::{check_removal, check_remover, orphan_tasks, removal, update};
use shoal_store::State;
use shoal_store::consensus::Member;
use shoal_transport::{RpcStream, StreamError};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The total time that a node's removal waits for its demotion and for its tasks to stop. It must
/// be shorter than the timeout of a manager that has forwarded the request.
const REMOVAL_WAIT_MAX: Duration = Duration::from_secs(15);
/// The part of `REMOVAL_WAIT_MAX` that the node's demotion may take.
const DEMOTION_WAIT_MAX: Duration = Duration::from_secs(10);
/// How often the store is checked while the removal of a node waits for its demotion or for its
/// tasks to stop.
const REMOVAL_PERIOD: Duration = Duration::from_millis(50);

/// The timeout of the drain before a node leaves. The node waits twice as long for its tasks to
/// end.
const LEAVE_DRAIN_TIMEOUT_MS: u64 = 30_000;

impl Handler for ListNodes {
    async fn handle(self, call: Call<'_>) -> Result<Vec<NodeView>, Failure> {
        let Call { context, state, .. } = call;
        let members = context.consensus.members();
        let views = state.nodes().map(|node| view(state, node, &members));
        Ok(views.collect())
    }
}

impl Handler for GetNode {
    async fn handle(self, call: Call<'_>) -> Result<NodeView, Failure> {
        let Self(id) = self;
        let Call { context, state, .. } = call;
        let node = state.node(id).ok_or_else(|| Failure::not_found("node", id))?;
        Ok(view(state, node, &context.consensus.members()))
    }
}

impl Handler for UpdateNode {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Call { context, state, repeated, .. } = call;
        let is_current =
            |stored| context.store.same_spec(ObjectKey::Node(self.id), self.version, stored);
        let decide = |state: &State| {
            Ok((
                update(
                    state,
                    &self,
                    repeated,
                    &is_current,
                    &context.consensus.members(),
                    context.clock.now(),
                    &*context.ids,
                )?,
                (),
            ))
        };
        context.propose_decided(state, decide).await
    }
}

impl Handler for ChooseMachine {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let decide = |state: &State| Ok((clones::choose(state, &self)?, ()));
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for RemoveNode {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self { id, force } = self;
        let Call { context, state, caller, repeated, .. } = call;
        check_remover(state, id, caller)?;
        let end = Instant::now() + REMOVAL_WAIT_MAX;
        let state = context.after_demotion(id).await?;
        let Some(node) = state.node(id) else {
            if repeated {
                return Ok(());
            }
            return Err(Failure::not_found("node", id));
        };
        let up = check_removal(node, force)?;
        if up {
            context.empty(id, end).await?;
        }
        let decide = |state: &State| {
            let node = state.node(id).ok_or_else(|| Failure::not_found("node", id))?;
            Ok((removal(state, node, context.clock.now(), &*context.ids), ()))
        };
        // The tasks that don't fit into the entry of the removal are orphaned before it.
        let (mut surplus, ()) = decide(&context.store.view())?;
        if surplus.len() > ACTIONS_PER_COMMAND_MAX {
            surplus.truncate(surplus.len() - ACTIONS_PER_COMMAND_MAX / 2);
            context.propose_chunks(surplus).await?;
        }
        context.propose_decided(&context.store.view(), decide).await
    }
}

impl ControlApi {
    /// Handles the node `id` leaving permanently. Its tasks are replaced, and its object stays
    /// until the user removes it.
    ///
    /// # Errors
    /// The node is unknown, or the change could not be written.
    pub async fn leave(&self, id: NodeId) -> Result<(), RpcError> {
        self.context.leave(id).await.map_err(|failure| failure.error)
    }

    /// Serves [`shoal_model::rpc::Method::Leave`] of the node `caller`.
    ///
    /// # Errors
    /// The stream broke; the caller is gone.
    pub async fn serve_leave(
        &self,
        caller: NodeId,
        mut stream: RpcStream,
    ) -> Result<(), StreamError> {
        let Some(request) = stream.recv::<LeaveRequest>().await? else {
            return Ok(());
        };
        let answer = match (self.context.budgets.admit(caller, Lane::Node, &request), request) {
            (Err(refusal), _) => Err(refusal.into()),
            (Ok(()), LeaveRequest::Drain) => {
                self.context.drain(caller, LEAVE_DRAIN_TIMEOUT_MS).await
            }
            (Ok(()), LeaveRequest::Gone) => self.context.leave(caller).await,
        };
        stream.reply(&answer.map_err(|failure| failure.error)).await
    }
}

impl Context {
    /// Waits for a view in which the node is no longer being demoted. A demotion is acknowledged
    /// before the node has left Raft, so the user's next command may arrive while it is still in
    /// progress.
    async fn after_demotion(&self, id: NodeId) -> Result<Arc<State>, Failure> {
        let end = Instant::now() + DEMOTION_WAIT_MAX;
        loop {
            // If the demoted node is this leader, it transfers leadership. Reading the view then
            // fails, and the new leader gets the request.
            let state = self.fresh_view().await?;
            let members = self.consensus.members();
            let is_in_raft = members.iter().any(|member| member.node_id == id);
            let is_leaving = state.node(id).is_some_and(|node| {
                node.spec.role == NodeRole::Worker && (node.manager.is_some() || is_in_raft)
            });
            if !is_leaving {
                return Ok(state);
            }
            if Instant::now() >= end {
                let obstacle = quorum::loss(&members, id, |id| state.node_name(id));
                let message = format!(
                    "node `{}` is demoted, but is still a Raft member: {}",
                    state.node_name(id),
                    obstacle.as_deref().unwrap_or("try again")
                );
                return Err(Failure::new(ErrorCode::Unavailable, message));
            }
            tokio::time::sleep(REMOVAL_PERIOD).await;
        }
    }

    /// Moves the tasks off a live node before it is removed, because nothing would stop them
    /// afterwards. Tasks that have not ended at `end` are left to the user who forces the removal.
    async fn empty(&self, id: NodeId, end: Instant) -> Result<(), Failure> {
        self.drain(id, 0).await?;
        let holds = || {
            let state = self.store.view();
            let lives = state.node(id).is_some_and(|node| node.status.state != NodeState::Down);
            lives && state.tasks_by_node(id).any(|task| task.occupies_node())
        };
        while holds() && Instant::now() < end {
            tokio::time::sleep(REMOVAL_PERIOD).await;
        }
        Ok(())
    }

    /// Drains a node that is about to be removed, and so can't give its tasks the usual time.
    async fn drain(&self, id: NodeId, timeout_ms: u64) -> Result<(), Failure> {
        let state = self.fresh_view().await?;
        let node = state.node(id).ok_or_else(|| Failure::not_found("node", id))?;
        // A node that is already drained is not written again: the change writes the whole node,
        // which is more than a request to leave is charged for in the write budget.
        let timeout_ms = (state.feature_level() >= level::V0_4).then_some(timeout_ms);
        if node
            .drain()
            .is_some_and(|it| timeout_ms.is_none_or(|ms| it.timeout.as_millis() <= ms.into()))
        {
            return Ok(());
        }
        let mut node = Node::clone(node);
        (node.spec.availability, node.spec.drain_timeout_ms) = (Availability::Drain, timeout_ms);
        node.drained_at = Some(self.clock.now());
        let change = StoreAction::Update(Object::Node(Box::new(node)));
        self.propose(vec![change]).await.map(drop)
    }

    /// Marks a node that has left as down, and orphans its tasks. A manager sends this request only
    /// when it is forced to leave. It stays a member of Raft until the user demotes it.
    async fn leave(&self, id: NodeId) -> Result<(), Failure> {
        let state = self.fresh_view().await?;
        let node = state.node(id).ok_or_else(|| Failure::not_found("node", id))?;
        let mut actions = orphan_tasks(&state, id, self.clock.now(), "the node left the cluster");
        actions.push(StoreAction::SetNodeStatus {
            node_id: id,
            status: NodeStatus {
                state: NodeState::Down,
                message: NodeStatus::LEFT.to_owned(),
                ..node.status.clone()
            },
            description: None,
        });
        self.propose_chunks(actions).await
    }
}

pub(super) fn view(state: &State, node: &Node, members: &[Member]) -> NodeView {
    let member = members.iter().find(|member| member.node_id == node.id);
    NodeView {
        node: node.clone(),
        leader: member.is_some_and(|member| member.leader),
        // Users count the reachable managers before they stop one, so a manager that is not a voter
        // yet must not be shown as reachable.
        reachable: member.is_some_and(|member| member.voter && member.reachable),
        cluster_level: state.feature_level(),
    }
}
