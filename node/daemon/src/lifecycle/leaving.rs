//! A node leaves its cluster for good. Its tasks stop before its membership ends, so that no slot
//! runs twice.

use super::context::Context;
use super::ingress_nodes;
use super::record::NodeRecord;
use super::state::Member;
use shoal_agent::agent::SessionState;
use shoal_model::NodeRole;
use shoal_model::control::LeaveRequest;
use shoal_model::primitives::error::chain;
use shoal_model::rpc::Method;
use shoal_transport::{CallError, Expect, call};
use std::time::Duration;

/// Longest time for a manager to answer.
const LEAVE_DEADLINE: Duration = Duration::from_secs(5);
/// Longest time for the tasks to stop; any still running then are killed.
const DRAIN_MAX: Duration = Duration::from_secs(60);
/// Longest wait for a demotion that is under way.
const DEMOTION_MAX: Duration = Duration::from_secs(20);

/// Returns whether this node is a manager. `node demote` returns before the node has received a
/// worker certificate, so this first waits for any demotion in progress.
pub(super) async fn stays_manager(node: &Context, member: &Member) -> bool {
    let stored = node
        .state
        .manager()
        .and_then(|manager| manager.store().view().node(member.node_id).map(|own| own.spec.role));
    let told = *member.agent.wanted_role().borrow();
    let is_manager = || member.certified_role() == NodeRole::Manager;
    if [stored, told].contains(&Some(NodeRole::Worker)) {
        let mut certificates = member.ports.identity().subscribe();
        let demoted = async { while is_manager() && certificates.changed().await.is_ok() {} };
        drop(tokio::time::timeout(DEMOTION_MAX, demoted).await);
    }
    is_manager()
}

/// Asks the managers to drain this node, and notifies them once no task runs here. If the managers
/// can't be reached, they notice later, when the node stays unreachable.
pub(super) async fn empty(node: &Context, member: &Member) {
    // A machine that may still turn out to be a clone does not request a drain, because that would
    // drain its original.
    let record = NodeRecord::load(&node.options.data_root).ok().flatten();
    let may_be_clone = record.is_some_and(|record| node.has_moved(&record))
        && *member.agent.session_state().borrow() == SessionState::Searching;
    let drains = !may_be_clone && ask(member, LeaveRequest::Drain).await;
    if drains {
        Box::pin(ingress_nodes::leave(member)).await;
        let emptied = tokio::time::timeout(DRAIN_MAX, member.agent.emptied()).await;
        match emptied {
            // The goodbye is sent through the agent, because no heartbeat may follow it. The
            // managers would otherwise consider the node alive.
            Ok(()) => drop(member.agent.say_goodbye().await),
            Err(_) => tracing::warn!("tasks did not stop in time; killing them"),
        }
    }
    member.agent.shutdown().await;
    remove_tasks(node).await;
    if drains {
        ask(member, LeaveRequest::Gone).await;
    }
}

/// Removes the containers of every task, and the agent's record of them. No agent may be running.
pub(super) async fn remove_tasks(node: &Context) {
    let runtime = node.machine.runtime();
    let containers = runtime.found().await.unwrap_or_else(|err| {
        tracing::error!(err = %chain(&err), "failed to list the containers of tasks");
        Vec::new()
    });
    for container_id in containers.iter().map(|found| found.container_id) {
        if let Err(err) = runtime.remove(container_id).await {
            tracing::error!(%container_id, err = %chain(&err), "failed to remove the container of a task");
        }
    }
    for task_id in runtime.file_holders() {
        runtime.drop_files(task_id).await;
    }
    if let Err(err) = node.machine.clear_agent_disks(&node.files.agent_directory())
        && err.kind() != std::io::ErrorKind::NotFound
    {
        tracing::error!(%err, "failed to clear the assignments");
    }
}

/// Sends the request to the managers one at a time. Returns false if none of them carried it out.
async fn ask(member: &Member, request: LeaveRequest) -> bool {
    for peer in member.managers() {
        let done: Result<(), CallError> = call(
            &*member.ports.calls(),
            peer.addr,
            Expect::listed(&peer),
            Method::Leave,
            &request,
            LEAVE_DEADLINE,
        )
        .await;
        match done {
            Ok(()) => return true,
            Err(err) => {
                tracing::debug!(?request, err = %chain(&err), "a manager did not accept the request to leave");
            }
        }
    }
    false
}
