//! Starts and stops the manager according to the role in the certificate, and obtains a new Raft
//! log if the manager's log is damaged.

use super::autolock;
use super::context::Context;
use super::state::{Member, Role};
use super::whereabouts::Detouring;
use crate::machine::Ports;
use shoal_backoff::Backoff;
use shoal_manager::manager::{ManagerError, Newcomer, RaftJoinError};
use shoal_manager::{Manager, ManagerHandle, ManagerOptions, Start};
use shoal_model::messages::session::ManagerPeer;
use shoal_model::primitives::error::chain;
use shoal_model::{NodeId, NodeRole};
use shoal_raft::{Restart, Timing};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// The initial delay before retrying a manager that failed to start. The delay doubles with each
/// failure.
const MANAGER_RETRY_MIN: Duration = Duration::from_secs(1);
/// The longest wait between two attempts to start the manager.
const MANAGER_RETRY_MAX: Duration = Duration::from_secs(10);

const WITH_QUORUM: &str = "this manager gets a new log automatically if the other managers have a \
     quorum. If they can't reach a quorum, run `shoal init --force-new-cluster` on a manager with \
     an intact log. If no log is intact, run `shoal swarm restore` here";
const WITHOUT_MANAGERS: &str = "if the cluster has other managers, run `shoal join --token none \
     ADDRESS` here with the address of one of them; otherwise run `shoal swarm restore` here";
const BY_HAND: &str = "if other managers remain, give this node a new Raft log: on one of them, \
     run `shoal node demote` and `shoal node promote` for this node";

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
            // This also runs without a manager. A node that was demoted while its daemon was down,
            // or whose log is damaged, must not resume its old Raft membership when it is promoted
            // again.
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
            (restart, reason) = stopped_for_restart(manager.as_ref()) => {
                let text = match restart {
                    Restart::NoSpace => format!("{reason}; it will restart once disk space is available"),
                    Restart::LogLost => reason,
                };
                tracing::error!(reason = %text, "the manager has stopped");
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
    let start = || {
        let start = Start::Join(managers.clone());
        start_manager(node, &*member.ports, node_id, member.advertise, start)
    };
    let failure = match start().await {
        Err(damage) if damage.is_damage() => match give_up_log(node, member, &managers).await {
            Ok(()) => {
                tracing::error!(err = %chain(&damage), "the manager's log was damaged; getting a new one");
                start().await.err().map(|err| explain(&err))
            }
            Err(obstacle) => {
                Some(format!("{}; {} ({})", chain(&damage), way_out(&obstacle), chain(&obstacle)))
            }
        },
        started => started.err().map(|err| explain(&err)),
    };
    match failure {
        None => tracing::info!(%node_id, "this node is a manager now"),
        Some(text) => {
            tracing::error!(err = %text, "the manager did not start; retrying");
            node.state.set_role(Role::FailedManager(text));
        }
    }
}

async fn give_up_log(
    node: &Context,
    member: &Member,
    managers: &[ManagerPeer],
) -> Result<(), RaftJoinError> {
    let (disk, connector) = (node.machine.raft_disk(), member.ports.control());
    let newcomer = Newcomer {
        disk: &*disk,
        data_dir: &node.files.raft_directory(),
        node_id: member.node_id,
        connector: &*connector,
        managers,
    };
    newcomer.give_up_log().await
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

/// Starts the manager, and changes the node's role to [`Role::Manager`].
pub(super) async fn start_manager(
    node: &Context,
    ports: &dyn Ports,
    node_id: NodeId,
    advertise: SocketAddr,
    start: Start,
) -> Result<(), ManagerError> {
    let _space = crate::reserve::Reserve::of(&node.options.data_root).lend_to_manager();
    let manager = Manager::start(ManagerOptions {
        data_dir: node.files.raft_directory(),
        key: node.files.raft_key().map_err(ManagerError::Key)?,
        node_id,
        advertise,
        start,
        timing: Timing::default(),
        placement: ports.placement(),
        connector: Arc::new(Detouring {
            inner: ports.control(),
            directions: node.directions.clone(),
        }),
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

/// Returns a message that describes the failure and how to fix it.
pub(super) fn explain(err: &ManagerError) -> String {
    let remedy = match err {
        ManagerError::Place(obstacle) => way_out(obstacle),
        _ if err.is_damage() => WITH_QUORUM,
        _ => BY_HAND,
    };
    format!("{}; {remedy}", chain(err))
}

/// Returns the suggested fix for a manager that failed to obtain a new Raft log.
const fn way_out(obstacle: &RaftJoinError) -> &'static str {
    match obstacle {
        RaftJoinError::NobodyKnown => WITHOUT_MANAGERS,
        RaftJoinError::TimedOut { .. } => WITH_QUORUM,
        RaftJoinError::Refused { .. }
        | RaftJoinError::Answer(_)
        | RaftJoinError::OldCluster { .. }
        | RaftJoinError::Record(_) => BY_HAND,
    }
}

async fn stopped_for_restart(manager: Option<&ManagerHandle>) -> (Restart, String) {
    match manager {
        Some(manager) => manager.stopped_for_restart().await,
        None => std::future::pending().await,
    }
}

/// Completes when the managers report that this manager's Raft membership has been superseded.
/// Until then, it forwards the node's list of managers to the local manager.
async fn has_another_place(manager: Option<&ManagerHandle>, member: &Member) {
    let Some(manager) = manager else {
        return std::future::pending().await;
    };
    let unlisted = Notify::new();
    let tell = async {
        loop {
            let changed = member.agent.managers_changed();
            let managers = member.managers();
            if managers.iter().all(|peer| peer.node_id != member.node_id) {
                unlisted.notify_one();
            }
            manager.know_managers(managers);
            changed.await;
        }
    };
    // A node can be demoted and promoted again before it learns of either change. Its certificate
    // then stays the same, and only the list of managers shows that it has lost its previously
    // confirmed Raft membership.
    let ask = async {
        loop {
            tokio::select! {
                () = manager.superseded(|| member.agent.managers()) => return,
                () = unlisted.notified() => {}
            }
        }
    };
    tokio::select! {
        () = ask => {}
        () = tell => {}
    }
}

fn others(managers: &[ManagerPeer], own: NodeId) -> Vec<ManagerPeer> {
    managers.iter().filter(|peer| peer.node_id != own).cloned().collect()
}
