//! Starts and stops the manager according to the role in the certificate.

use super::autolock;
use super::context::Context;
use super::state::{Member, Role};
use crate::machine::Ports;
use shoal_backoff::Backoff;
use shoal_manager::manager::ManagerError;
use shoal_manager::raft::Timing;
use shoal_manager::{Manager, ManagerHandle, ManagerOptions, Start};
use shoal_model::error::chain;
use shoal_model::session::ManagerPeer;
use shoal_model::{NodeId, NodeRole};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Wait before a manager that did not start is tried again; it doubles with each failure.
const MANAGER_RETRY_MIN: Duration = Duration::from_secs(1);
/// The longest wait between two attempts to start the manager.
const MANAGER_RETRY_MAX: Duration = Duration::from_secs(10);

pub(super) async fn follow_certificate(node: Arc<Context>, member: Arc<Member>) {
    let mut changes = member.ports.identity().subscribe();
    let backoff = Backoff::new(MANAGER_RETRY_MIN, MANAGER_RETRY_MAX);
    let mut retries = 0;
    loop {
        let _turn = node.role_turn.lock().await;
        changes.mark_unchanged();
        let role = member.certified_role();
        match role {
            NodeRole::Manager if node.state.manager().is_some() => {}
            NodeRole::Manager => promote(&node, &member).await,
            // This also runs without a manager. A node that was demoted while its daemon was down, or whose log is
            // damaged, must not resume its old Raft membership when it is promoted again.
            NodeRole::Worker => {
                if demote(&node).await
                    && let Err(err) = node.files.keys.unseal_without_raft()
                {
                    tracing::error!(err = %chain(&err), "failed to unseal the keys of a former manager");
                }
            }
        }
        let manager = node.state.manager();
        if manager.is_some() {
            retries = 0;
        }
        let failed = role == NodeRole::Manager && manager.is_none();
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(backoff.pause_after(retries + 1)), if failed => retries += 1,
            () = node.role_turn_wanted.notified() => {}
            () = autolock::follow(&node, manager.as_ref()) => {}
            reason = has_no_room(manager.as_ref()) => {
                tracing::error!(%reason, "the manager has stopped; it will restart once disk space is available");
                let text = format!("{reason}; it will restart once disk space is available");
                stop_manager(&node, Role::FailedManager(text)).await;
            }
            () = has_another_place(manager.as_ref(), &member) => {
                tracing::warn!("this manager was demoted and promoted while it was offline; starting with \
                     an empty log");
                demote(&node).await;
            }
        }
    }
}

async fn promote(node: &Context, member: &Member) {
    let node_id = member.node_id;
    let mut managers = others(&member.agent.managers(), node_id);
    if managers.is_empty() {
        managers = others(&member.seeds, node_id);
    }
    let start = Start::Join(managers);
    match start_manager(node, &*member.ports, node_id, member.advertise, start).await {
        Ok(()) => tracing::info!(%node_id, "this node is a manager now"),
        Err(err) => {
            let text = explain(&err);
            tracing::error!(err = %text, "the manager did not start; retrying");
            node.state.set_role(Role::FailedManager(text));
        }
    }
}

/// Stops the manager and deletes its Raft log. Returns whether the log is gone.
async fn demote(node: &Context) -> bool {
    stop_manager(node, Role::Worker).await;
    let forgotten = node.files.forget_raft();
    if let Err(err) = &forgotten {
        tracing::error!(err = %chain(err), "failed to delete the Raft log of a former manager");
    }
    forgotten.is_ok()
}

/// Enters [`Role::Manager`].
pub(super) async fn start_manager(
    node: &Context,
    ports: &dyn Ports,
    node_id: NodeId,
    advertise: SocketAddr,
    start: Start,
) -> Result<(), ManagerError> {
    let manager = Manager::start(ManagerOptions {
        data_dir: node.files.raft_folder(),
        key: node.files.keys.raft().map_err(ManagerError::Key)?,
        node_id,
        advertise,
        start,
        timing: Timing::default(),
        placement: ports.placement(),
        connector: ports.control(),
        disk: node.machine.raft_disk(),
        clock: node.machine.wall_clock(),
        ids: node.machine.ids(),
        seed: node.machine.seed(),
        host: node.machine.manager_host(ports),
    });
    let manager = manager.await?;
    node.state.set_role(Role::Manager(manager));
    Ok(())
}

pub(super) async fn stop_manager(node: &Context, next: Role) {
    let manager = node.state.manager();
    node.state.set_role(next);
    if let Some(manager) = manager {
        manager.shutdown().await;
        tracing::info!("the manager of this node has stopped");
    }
}

/// The failure and its remedy.
pub(super) fn explain(err: &ManagerError) -> String {
    format!(
        "{}; if other managers remain, run `shoal node demote` and `shoal node promote` for this \
         node on one of them to give it a new log",
        chain(err)
    )
}

/// Ends when this node's manager has stopped because its disk is full.
async fn has_no_room(manager: Option<&ManagerHandle>) -> String {
    match manager {
        Some(manager) => manager.stopped_without_room().await,
        None => std::future::pending().await,
    }
}

/// Ends when the managers report that this one's place in Raft is not the one it runs with. Meanwhile it keeps the
/// manager told of the node's list of managers.
async fn has_another_place(manager: Option<&ManagerHandle>, member: &Member) {
    let Some(manager) = manager else {
        return std::future::pending().await;
    };
    let tell = async {
        loop {
            let changed = member.agent.managers_changed();
            manager.know_managers(member.managers());
            changed.await;
        }
    };
    tokio::select! {
        () = manager.superseded(|| member.agent.managers()) => {}
        () = tell => {}
    }
}

fn others(managers: &[ManagerPeer], own: NodeId) -> Vec<ManagerPeer> {
    managers.iter().filter(|peer| peer.node_id != own).cloned().collect()
}
