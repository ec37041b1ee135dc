//! Asks nodes and registries for the leader, which scales services and follows tags.

use crate::cluster_ops::Daemon;
use crate::linux::usage;
use async_trait::async_trait;
use shoal_image::{Digest, PullError, Reference, RegistryAuth, RegistryError};
use shoal_manager::automation::Outside;
use shoal_model::automation::TaskLoad;
use shoal_model::error::chain;
use shoal_model::rpc::{ErrorCode, Method, RpcError};
use shoal_model::spec::Platform;
use shoal_model::{Node, TaskId};
use std::sync::Arc;
use std::time::Duration;

/// The timeout for a node's loads, which it has in memory.
const LOADS_MAX: Duration = Duration::from_secs(2);

/// Serves each manager that this node runs. Never returns.
pub(crate) async fn run(daemon: Arc<Daemon>) {
    loop {
        let changed = daemon.lifecycle.state_changed();
        let manager = daemon.lifecycle.state().require_manager();
        if let Ok(automating) = manager.map(|(manager, _)| manager.automate(daemon.clone())) {
            automating.await;
        }
        changed.await;
    }
}

#[async_trait]
impl Outside for Daemon {
    async fn loads(
        &self,
        node: &Node,
        tasks: &[TaskId],
    ) -> Result<Vec<(TaskId, TaskLoad)>, RpcError> {
        if node.id == self.lifecycle.state().require_member()?.node_id {
            return Ok(usage::task_loads(&self.usage, tasks));
        }
        let addr = node.description.as_ref().and_then(|it| it.bulk_addr);
        let addr =
            addr.ok_or_else(|| RpcError::new(ErrorCode::Unavailable, "its address is not known"))?;
        self.ask(node.id, addr, Method::TaskLoads, &tasks, LOADS_MAX).await
    }

    async fn tag_digest(&self, name: &Reference, auth: Option<&str>) -> Result<Digest, RpcError> {
        let found = self.engine.image_store().tag_digest(name, credentials(auth)).await;
        found.map_err(|err| refusal(&err))
    }

    async fn platforms(
        &self,
        name: &Reference,
        auth: Option<&str>,
    ) -> Result<Vec<Platform>, RpcError> {
        let found = self.engine.image_store().distribution(name, credentials(auth)).await;
        found.map(|it| it.platforms).map_err(|err| refusal(&err))
    }
}

/// The API has checked the header before it was stored.
fn credentials(header: Option<&str>) -> Option<RegistryAuth> {
    RegistryAuth::from_header(header?).ok()?
}

/// The causes go only to the log, because they may quote a signed URL.
fn refusal(err: &PullError) -> RpcError {
    tracing::debug!(err = %chain(err), "failed to look up a tag that a service follows");
    match err {
        PullError::Registry(RegistryError::UnknownImage { .. }) => {
            RpcError::new(ErrorCode::NotFound, err.to_string())
        }
        PullError::Registry(RegistryError::Denied { repository, .. }) => RpcError::new(
            ErrorCode::PermissionDenied,
            format!(
                "the registry denies access to `{repository}`: push the image there, or update the \
                 service with `--with-registry-auth`"
            ),
        ),
        _ => RpcError::new(ErrorCode::Unavailable, err.to_string()),
    }
}
