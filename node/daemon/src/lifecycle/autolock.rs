//! Keeps a manager's keys sealed with the cluster's unlock key.

use super::context::Context;
use super::error::LifecycleError;
use shoal_manager::ManagerHandle;
use shoal_model::rpc::RpcError;
use std::time::Duration;

/// The delay before a retry, and between checks while this manager's store catches up.
const RETRY: Duration = Duration::from_secs(1);

/// Watches the store of `manager` for changes of the unlock key. Never returns.
pub(super) async fn follow(node: &Context, manager: Option<&ManagerHandle>) {
    let Some(manager) = manager else {
        return std::future::pending().await;
    };
    let mut watcher = manager.store().watch();
    let is_outdated = || {
        let view = manager.store().view();
        view.cluster()
            .is_some_and(|cluster| !node.files.keys.are_sealed_with(cluster.unlock_key.as_ref()))
    };
    let mut failing = false;
    loop {
        if !is_outdated() {
            if watcher.next().await.is_none() {
                return std::future::pending().await;
            }
            continue;
        }
        let failure = settle(node, manager).await.err();
        if let Some(err) = failure.as_ref().filter(|_| !failing) {
            tracing::warn!(%err, "failed to apply the cluster's current unlock key; retrying");
        }
        failing = failure.is_some();
        if is_outdated() {
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// Seals the keys with the unlock key that a quorum has confirmed. The local store is not enough:
/// while it replays its log, it temporarily contains old unlock keys that the operator has
/// discarded.
pub(super) async fn settle(node: &Context, manager: &ManagerHandle) -> Result<(), RpcError> {
    let _turn = node.seal_turn.lock().await;
    let cluster = manager.confirmed_cluster().await?;
    Ok(node.files.keys.seal_with(cluster.unlock_key.as_ref()).map_err(LifecycleError::Seal)?)
}
