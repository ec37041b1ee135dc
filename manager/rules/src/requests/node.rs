//! Changing and removing nodes.

use crate::cluster::quorum;
use crate::task::{fence_after_down, longest_fence_timeout, orphan, orphaned_status};
use crate::{Failure, IdSource, validate};
use shoal_model::control::request::UpdateNode;
use shoal_model::messages::session::HELD_LEASE;
use shoal_model::primitives::fencing;
use shoal_model::spec::OnPartition;
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::{
    Availability, Cluster, Node, NodeId, NodeRole, NodeState, Task, Timestamp, Version,
};
use shoal_store::consensus::Member;
use shoal_store::{State, holds_node};
use std::time::Duration;

/// Updates a node's spec. `is_current` says whether a version that the caller has read still has
/// the current spec.
pub fn update(
    state: &State,
    request: &UpdateNode,
    repeated: bool,
    is_current: &dyn Fn(Version) -> bool,
    members: &[Member],
    now: Timestamp,
    ids: &dyn IdSource,
) -> Result<Vec<StoreAction>, Failure> {
    let UpdateNode { id, ref spec, .. } = *request;
    let stored = state.node(id).ok_or_else(|| Failure::not_found("node", id))?;
    if repeated && stored.spec == **spec {
        return Ok(Vec::new());
    }
    if !is_current(stored.meta.version) {
        return Err(Failure::out_of_date("node", &stored.display_name()));
    }
    validate::node(spec)?;
    let demoted = stored.spec.role == NodeRole::Manager && spec.role == NodeRole::Worker;
    if demoted && let Some(reason) = quorum::loss(members, id, |id| state.node_name(id)) {
        let name = stored.display_name();
        return Err(Failure::precondition(format!("can't demote node `{name}`: {reason}")));
    }
    if demoted && wanted_managers(state) == 1 {
        return Err(Failure::precondition(format!(
            "can't demote node `{}`: no other node has the manager role; promote one first",
            stored.display_name()
        )));
    }
    let mut node = Node::clone(stored);
    node.spec.clone_from(spec);
    note_drain(stored, &mut node, now);
    let noted = note_role(ids, state, stored, spec.role);
    Ok(noted.into_iter().chain([StoreAction::Update(Object::Node(Box::new(node)))]).collect())
}

/// Starts a drain's timeout when the drain begins or its timeout is changed. A node update that
/// specifies no timeout leaves a running drain unchanged.
fn note_drain(stored: &Node, node: &mut Node, now: Timestamp) {
    let timeout = &mut node.spec.drain_timeout_ms;
    if node.spec.availability != Availability::Drain {
        (*timeout, node.drained_at) = (None, None);
    } else if stored.drain().is_none()
        || timeout.is_some_and(|it| Some(it) != stored.spec.drain_timeout_ms)
    {
        node.drained_at = Some(now);
    } else {
        *timeout = stored.spec.drain_timeout_ms;
    }
}

/// Refuses a demoted node that asks for its own removal.
pub fn check_remover(state: &State, id: NodeId, caller: NodeId) -> Result<(), Failure> {
    // The caller's manager stops at the end of its demotion, so it could never return the response.
    let own = state.node(id).filter(|node| node.id == caller);
    if let Some(own) = own.filter(|node| node.spec.role == NodeRole::Worker) {
        let name = own.display_name();
        return Err(Failure::precondition(format!(
            "node `{name}` is demoted, and can't remove itself: run `shoal node rm {name}` on a manager"
        )));
    }
    Ok(())
}

/// Checks that the node may be removed, and returns whether it may still run tasks.
pub fn check_removal(node: &Node, force: bool) -> Result<bool, Failure> {
    let name = node.display_name();
    if node.spec.role == NodeRole::Manager {
        return Err(Failure::precondition(format!(
            "node `{name}` is a cluster manager and is a member of the raft cluster: demote it first \
             (`shoal node demote {name}`)"
        )));
    }
    let up = matches!(node.status.state, NodeState::Ready | NodeState::Unknown);
    if up && !force {
        return Err(Failure::precondition(format!(
            "node `{name}` is {}, not down: have it leave first, or remove it with `--force`",
            node.status.state.as_str()
        )));
    }
    Ok(up)
}

/// Removes a node, and orphans its tasks. The removal itself is the last action, and the one before
/// it may replace the join tokens.
///
/// A removal does not prove that the machine is off. So each fenced task gets an
/// [unexpired fence](Task::unexpired_fence), for which its replacement waits.
pub fn removal(state: &State, node: &Node, now: Timestamp, ids: &dyn IdSource) -> Vec<StoreAction> {
    const REASON: &str = "the node was removed";
    let mut actions = Vec::new();
    for task in state.tasks_by_node(node.id).filter(|task| !task.status.state.is_terminal()) {
        if task.on_partition != OnPartition::Stop || !holds_node(task) {
            actions.push(orphan(task, now, REASON));
            continue;
        }
        let task = Task {
            status: orphaned_status(task, now, REASON),
            not_before: Some(now.plus(fence_of(state, node, now))),
            ..Task::clone(task)
        };
        actions.push(StoreAction::Update(Object::Task(Box::new(task))));
    }
    actions.extend(revoke_tokens(ids, state, node.id));
    actions.push(StoreAction::Remove {
        key: ObjectKey::Node(node.id),
        version: Some(node.meta.version),
    });
    actions
}

/// Returns how long the node's fenced tasks may keep running after the node was declared down, or
/// after its removal if it was not down.
fn fence_of(state: &State, node: &Node, now: Timestamp) -> Duration {
    if node.status.state == NodeState::Down {
        return fence_after_down(state, now.into());
    }
    let held = node.hold_until.map_or(Duration::ZERO, |_| HELD_LEASE);
    longest_fence_timeout(state, now.into()).max(held) + fencing::MARGIN
}

/// Updates [`Cluster::former_managers`] when a node's role changes to `role`.
fn note_role(
    ids: &dyn IdSource,
    state: &State,
    node: &Node,
    role: NodeRole,
) -> Option<StoreAction> {
    let stored = state.cluster().filter(|_| node.spec.role != role)?;
    let mut cluster = Cluster::clone(stored);
    match role {
        NodeRole::Manager => cluster.former_managers.retain(|former| former.node_id != node.id),
        NodeRole::Worker => {
            cluster.note_demotion(node.id, node.display_name());
            // The node could read the managers' join token, so the token is replaced. For a member
            // of Raft, the role manager does this once the node has left Raft.
            if node.manager.is_none() {
                cluster.manager_secret.secret = ids.secret();
            }
        }
    }
    (cluster != **stored).then(|| StoreAction::Update(Object::Cluster(Box::new(cluster))))
}

/// Replaces the join tokens if the removed node was a manager.
/// A former manager knows the join tokens, and could come back with them as a new node.
fn revoke_tokens(ids: &dyn IdSource, state: &State, removed: NodeId) -> Option<StoreAction> {
    let mut cluster = Cluster::clone(state.cluster()?);
    cluster.former_managers.iter().find(|former| former.node_id == removed)?;
    cluster.worker_secret.secret = ids.secret();
    cluster.manager_secret.secret = ids.secret();
    Some(StoreAction::Update(Object::Cluster(Box::new(cluster))))
}

/// Nodes that the user wants to be managers.
fn wanted_managers(state: &State) -> usize {
    state.nodes().filter(|node| node.spec.role == NodeRole::Manager).count()
}

/// Gives up every task on a node whose outcome will never be known. Each task is replaced, and its
/// resources are freed.
pub fn orphan_tasks(
    state: &State,
    node_id: NodeId,
    now: Timestamp,
    reason: &str,
) -> Vec<StoreAction> {
    let live = state.tasks_by_node(node_id).filter(|task| !task.status.state.is_terminal());
    live.map(|task| orphan(task, now, reason)).collect()
}

/// Returns the node whose loss the caller wants to simulate.
pub fn node_to_lose(state: &State, id: NodeId) -> Result<&Node, Failure> {
    let node = state.node(id).ok_or_else(|| Failure::not_found("node", id))?;
    if node.is_down() {
        let name = node.display_name();
        return Err(Failure::precondition(format!(
            "node `{name}` is down already: `shoal status` shows the impact"
        )));
    }
    Ok(node)
}
