//! The API's interface to the daemon. Each request is dispatched to the lifecycle, the local
//! manager or another node.

use crate::cluster_backup::ClusterBackups;
use crate::lifecycle::{Lifecycle, join_token};
use crate::linux::{DiskWatch, ThisNode};
use crate::metrics;
use async_trait::async_trait;
use futures_util::stream::{self, BoxStream};
use shoal_agent::agent::SessionState;
use shoal_agent::images::Spread;
use shoal_api::{
    ControlFrames, ControlOps, DaemonSettings, ImageOps, ImagePush, InitOptions, JoinOptions,
    LifecycleOps, LocalNode, LocalState, StatusOps,
};
use shoal_engine::EngineHandle;
use shoal_image::{Digest, Distribution, Reference, RegistryAuth};
use shoal_manager::nodes::image_target;
use shoal_model::access::{Actor, Authenticated, CredentialDigest, LoginRefusal};
use shoal_model::cluster::UnlockKey;
use shoal_model::control::{ControlRequest, WatchEvent, WatchRequest};
use shoal_model::messages::images::{Needs, SecondCopy};
use shoal_model::primitives::error::chain;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::{Cluster, Node, NodeId, NodeRole, ServiceId};
use shoal_transport::query::{Nodes, checked_error};
use shoal_wire::v1::cluster::StateSummary;
use std::sync::Arc;
use std::time::Duration;

/// How long a join waits for the new node's first session.
const SESSION_WAIT_MAX: Duration = Duration::from_secs(5);

pub(crate) struct Daemon {
    pub(crate) lifecycle: Lifecycle,
    pub(crate) engine: EngineHandle,
    pub(crate) spread: Spread,
    pub(crate) this_node: ThisNode,
    pub(crate) events: shoal_history::events::NodeEvents,
    pub(crate) disk: DiskWatch,
    pub(crate) status: crate::status::Reporter,
    pub(crate) proxy: shoal_ingress::ProxyHandle,
    pub(crate) settings: tokio::sync::watch::Sender<Arc<DaemonSettings>>,
}

impl Daemon {
    pub(crate) fn audit(&self) -> crate::audit::Audit {
        let log = self.this_node.responder.audit.clone();
        crate::audit::Audit { log, lifecycle: self.lifecycle.clone() }
    }

    pub(crate) fn backups(&self) -> ClusterBackups<'_> {
        ClusterBackups { lifecycle: &self.lifecycle, engine: &self.engine, spread: &self.spread }
    }

    /// Returns a copy of `this_node`. While the node is not in a cluster, the copy has no `spread`,
    /// because no service needs any stored data then, regardless of what an earlier membership has
    /// left on the disk.
    fn this_node_now(&self) -> ThisNode {
        let mut this_node = self.this_node.clone();
        if self.local().state == LocalState::Inactive {
            this_node.responder.storage.spread = None;
        }
        this_node
    }
}

#[async_trait]
impl LifecycleOps for Daemon {
    fn local(&self) -> LocalNode {
        self.lifecycle.local()
    }

    async fn resumed(&self) {
        self.lifecycle.resumed().await;
    }

    async fn init(&self, options: InitOptions) -> Result<NodeId, RpcError> {
        self.lifecycle.init(options).await
    }

    async fn join(&self, options: JoinOptions) -> Result<(), RpcError> {
        self.lifecycle.join(options).await?;
        // Wait for the first session, because the leader learns the node's name from it, and the
        // user's next command may use that name. The join still succeeds if the wait times out.
        if let Some(mut session) = self.lifecycle.agent().map(|agent| agent.session_state()) {
            let opened = session.wait_for(|state| *state != SessionState::Searching);
            drop(tokio::time::timeout(SESSION_WAIT_MAX, opened).await);
        }
        Ok(())
    }

    async fn leave(&self, force: bool) -> Result<(), RpcError> {
        self.lifecycle.leave(force).await
    }

    async fn unlock(&self, key: UnlockKey) -> Result<(), RpcError> {
        self.lifecycle.unlock(key).await
    }

    async fn settle_keys(&self) -> Result<(), RpcError> {
        self.lifecycle.settle_keys().await
    }

    async fn preview_new_cluster(&self) -> Result<StateSummary, RpcError> {
        self.lifecycle.preview_new_cluster().await
    }

    async fn backup(&self, key: UnlockKey, force: bool) -> Result<Vec<u8>, RpcError> {
        self.lifecycle.backup(key, force).await
    }

    async fn restore(
        &self,
        backup: Vec<u8>,
        key: UnlockKey,
        options: Option<InitOptions>,
    ) -> Result<StateSummary, RpcError> {
        self.lifecycle.restore(backup, key, options).await
    }

    async fn restore_from(
        &self,
        from: shoal_api::StateRepository,
        options: Option<InitOptions>,
    ) -> Result<StateSummary, RpcError> {
        self.backups().restore(from, options).await
    }

    fn join_token(&self, cluster: &Cluster, role: NodeRole) -> String {
        join_token(cluster, role)
    }
}

#[async_trait]
impl ControlOps for Daemon {
    async fn control(
        &self,
        actor: Actor,
        request: ControlRequest,
    ) -> Result<ControlFrames, RpcError> {
        let (manager, _) = self.lifecycle.state().require_manager()?;
        let is_login = actor.credential.is_some();
        let answering = async move { manager.control().answer_user(actor, request).await };
        // The request runs in a spawned task, because a change that spans several Raft entries must
        // not stop halfway when its client disconnects.
        let answering = if is_login {
            // A logged-in user may have more requests under way than the runtime has threads, so
            // these are polled on blocking threads.
            shoal_spawn::spawn(shoal_spawn::poll_blocking(Box::pin(answering)))
        } else {
            shoal_spawn::spawn(answering)
        };
        let answer = answering
            .await
            .map_err(|err| RpcError::new(ErrorCode::OutcomeUnknown, chain(&err)))??;
        Ok(Box::pin(stream::unfold(answer, async |mut answer| {
            Some((answer.next().await?, answer))
        })))
    }

    fn authenticate(&self, digest: &CredentialDigest) -> Result<Authenticated, LoginRefusal> {
        let manager = self.lifecycle.state().require_manager().ok();
        manager.ok_or(LoginRefusal::OutOfTouch)?.0.control().authenticate(digest)
    }

    fn login_ended(&self, login: Authenticated) -> futures_util::future::BoxFuture<'static, ()> {
        match self.lifecycle.state().require_manager() {
            Ok((manager, _)) => manager.control().login_ended(login),
            Err(_) => Box::pin(std::future::ready(())),
        }
    }

    fn watch(
        &self,
        actor: Actor,
        request: WatchRequest,
    ) -> Result<BoxStream<'static, Result<WatchEvent, RpcError>>, RpcError> {
        Ok(self
            .lifecycle
            .state()
            .require_manager()?
            .0
            .control()
            .watch_as(actor.credential, request))
    }

    fn known_nodes(&self) -> Vec<Node> {
        let Ok((manager, _)) = self.lifecycle.state().require_manager() else { return Vec::new() };
        manager.store().view().nodes().map(|node| (**node).clone()).collect()
    }

    fn nodes(&self) -> Nodes {
        let manager = self.lifecycle.state().require_manager().ok();
        manager.and_then(|(manager, _)| manager.nodes().cloned()).unwrap_or_else(|| Nodes {
            own_id: self.local().node_id,
            own: Arc::new(self.this_node_now()),
            others: None,
            share: None,
        })
    }
}

#[async_trait]
impl ImageOps for Daemon {
    async fn resolve_image(
        &self,
        name: Reference,
        auth: Option<RegistryAuth>,
    ) -> Result<Option<Distribution>, RpcError> {
        match self.lifecycle.state().require_manager() {
            Ok(_) => self.spread.resolve(name, auth).await,
            _ => Ok(None),
        }
    }

    async fn push_image(&self, name: Reference, nodes: Vec<Node>) -> Result<ImagePush, RpcError> {
        let (_, own) = self.lifecycle.state().require_manager()?;
        let (names, targets): (Vec<_>, Vec<_>) = nodes
            .iter()
            .filter_map(|node| Some((node.display_name(), image_target(node)?)))
            .unzip();
        let (digest, outcomes) = self.spread.push(name, own, targets).await?;
        let outcomes = outcomes.into_iter().map(|outcome| outcome.map_err(checked_error));
        Ok(ImagePush { digest, nodes: names.into_iter().zip(outcomes).collect() })
    }

    async fn collect_image(&self, name: Reference, manifest: Digest) -> Result<(), RpcError> {
        self.lifecycle.state().require_manager()?;
        self.spread.collect(name, manifest).await
    }

    async fn needs(&self) -> Result<Needs, RpcError> {
        self.this_node_now().responder.storage.needs().await
    }

    async fn second_copy(&self, service_id: ServiceId) -> Result<SecondCopy, RpcError> {
        match self.lifecycle.state().require_manager() {
            Ok(_) => self.spread.second_copy(service_id).await,
            _ => Ok(SecondCopy::Done),
        }
    }
}

#[async_trait]
impl StatusOps for Daemon {
    fn settings(&self) -> Arc<DaemonSettings> {
        self.settings.borrow().clone()
    }

    async fn status(
        &self,
        access: &shoal_model::access::Access,
    ) -> Result<shoal_wire::v1::status::Status, RpcError> {
        self.status.status(access).await
    }

    fn status_changed(&self) -> futures_util::future::BoxFuture<'static, ()> {
        self.status.changed()
    }

    async fn metrics(&self) -> String {
        metrics::render(&self.engine, &self.lifecycle, &self.disk, &self.proxy, &self.status).await
    }
}
