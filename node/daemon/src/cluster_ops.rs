//! The daemon as the API sees it: each request goes to the lifecycle, the local manager or another node.

use crate::cluster_backup::ClusterBackups;
use crate::lifecycle::{Lifecycle, join_token};
use crate::linux::{DiskWatch, bulk_port, task_logs, usage};
use crate::{answers, calls, metrics};
use async_trait::async_trait;
use futures_util::stream::{self, BoxStream};
use shoal_agent::images::Spread;
use shoal_api::{
    ClusterOps, ControlFrames, DaemonSettings, InitOptions, JoinOptions, LocalNode, LocalState,
    TaskTunnels,
};
use shoal_engine::EngineHandle;
use shoal_history::usage::{Query, Recorder};
use shoal_image::share::{Step, StepLookup};
use shoal_image::{Digest, Distribution, Layer, Reference, RegistryAuth};
use shoal_model::cluster::UnlockKey;
use shoal_model::control::{ControlRequest, LogLine, LogsRequest, WatchEvent, WatchRequest};
use shoal_model::error::chain;
use shoal_model::images::{Needs, SecondCopy, Source};
use shoal_model::rpc::{ErrorCode, Method, RpcError};
use shoal_model::volume::feed::{BackupQuery, ListedBackup};
use shoal_model::{Cluster, NodeId, NodeRole, ServiceId, TaskId};
use shoal_overlay_net::NodeNetCheck;
use shoal_transport::{CallError, Connector, Expect, RpcStream, call};
use shoal_wire::v1::cluster::StateSummary;
use shoal_wire::v1::usage::Reading;
use shoal_wire::v1::usage_history::UsageHistory;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::mpsc;

/// Timeout for a node's report on its paths or its load.
const REPORT_MAX: Duration = Duration::from_secs(3);
/// Timeout for reading the list of backups, which may be far away.
const LISTING_MAX: Duration = Duration::from_secs(150);

pub(crate) struct Daemon {
    pub(crate) lifecycle: Lifecycle,
    pub(crate) engine: EngineHandle,
    pub(crate) spread: Spread,
    pub(crate) tunnels: TaskTunnels,
    pub(crate) resource_calls: shoal_api::ResourceCalls,
    pub(crate) usage: Recorder,
    pub(crate) events: shoal_history::events::NodeEvents,
    pub(crate) disk: DiskWatch,
    pub(crate) status: crate::status::Reporter,
    pub(crate) proxy: shoal_ingress::ProxyHandle,
    pub(crate) settings: tokio::sync::watch::Sender<std::sync::Arc<DaemonSettings>>,
}

#[async_trait]
impl ClusterOps for Daemon {
    fn settings(&self) -> std::sync::Arc<DaemonSettings> {
        self.settings.borrow().clone()
    }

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
        self.lifecycle.join(options).await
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

    async fn control(
        &self,
        user: &str,
        request: ControlRequest,
    ) -> Result<ControlFrames, RpcError> {
        let (manager, user) = (self.lifecycle.state().require_manager()?.0, user.to_owned());
        // A change of several Raft entries must not stop halfway when its client hangs up.
        let answering =
            shoal_spawn::spawn(async move { manager.control().answer_user(user, request).await });
        let answer = answering
            .await
            .map_err(|err| RpcError::new(ErrorCode::OutcomeUnknown, chain(&err)))??;
        Ok(Box::pin(stream::unfold(answer, async |mut answer| {
            Some((answer.next().await?, answer))
        })))
    }

    fn watch(
        &self,
        request: WatchRequest,
    ) -> Result<BoxStream<'static, Result<WatchEvent, RpcError>>, RpcError> {
        Ok(self.lifecycle.state().require_manager()?.0.control().watch(request))
    }

    async fn task_logs(
        &self,
        node_id: NodeId,
        addr: SocketAddr,
        request: LogsRequest,
        further: mpsc::Receiver<Vec<TaskId>>,
    ) -> Result<BoxStream<'static, Result<LogLine, RpcError>>, RpcError> {
        let member = self.lifecycle.state().require_member()?;
        if node_id == member.node_id {
            return task_logs::read(&self.engine, request, further).await;
        }
        let mut stream = self.open(member.ports.calls(), node_id, addr, Method::TaskLogs).await?;
        stream.send(&request).await.map_err(|err| unreachable(node_id, &err))?;
        Ok(calls::task_lines(stream, further))
    }

    async fn events(
        &self,
        node: Option<(NodeId, SocketAddr)>,
        query: shoal_history::events::Query,
    ) -> Result<shoal_history::events::Frames, RpcError> {
        let Some((node_id, addr)) = node else { return self.events.journal().read(query).await };
        let calls = self.lifecycle.state().require_member()?.ports.calls();
        let stream = self.open(calls, node_id, addr, Method::Events).await?;
        crate::linux::journal::ask(stream, &query).await
    }

    async fn reach(&self, node_id: NodeId, addr: SocketAddr) -> Result<RpcStream, RpcError> {
        let member = self.lifecycle.state().require_member()?;
        if node_id != member.node_id {
            return self.open(member.ports.long_calls(), node_id, addr, Method::Reach).await;
        }
        let ([ours, served], tunnels) = (calls::pair(), self.tunnels.clone());
        // The result is dropped, because the caller sees a failure on its own end of the stream.
        shoal_spawn::spawn(async move { drop(tunnels.serve(served).await) });
        Ok(ours)
    }

    async fn net_check(&self, node_id: NodeId, addr: SocketAddr) -> Result<NodeNetCheck, RpcError> {
        let member = self.lifecycle.state().require_member()?;
        if node_id == member.node_id {
            return bulk_port::net_check(&self.engine).await;
        }
        self.ask(node_id, addr, Method::NetCheck, &(), REPORT_MAX).await.map(answers::net_check)
    }

    async fn usage(&self, node_id: NodeId, addr: SocketAddr) -> Result<Reading, RpcError> {
        if node_id == self.lifecycle.state().require_member()?.node_id {
            return usage::read(&self.engine).await;
        }
        answers::usage(&self.ask::<String>(node_id, addr, Method::Usage, &(), REPORT_MAX).await?)
    }

    fn known_nodes(&self) -> Vec<shoal_model::Node> {
        let Ok((manager, _)) = self.lifecycle.state().require_manager() else { return Vec::new() };
        manager.store().view().nodes().map(|node| (**node).clone()).collect()
    }

    async fn resources(&self, node_id: NodeId, addr: SocketAddr) -> Result<RpcStream, RpcError> {
        let member = self.lifecycle.state().require_member()?;
        self.open(member.ports.calls(), node_id, addr, Method::Resources).await
    }

    async fn own_usage(&self, query: Query) -> Result<UsageHistory, RpcError> {
        let stopping = || RpcError::new(ErrorCode::Unavailable, "the daemon is stopping");
        self.usage.query(query).await.ok_or_else(stopping)
    }

    async fn list_backups(
        &self,
        node_id: NodeId,
        addr: SocketAddr,
        query: &BackupQuery,
    ) -> Result<Vec<ListedBackup>, RpcError> {
        if node_id == self.lifecycle.state().require_member()?.node_id {
            return shoal_volumes::list_backups(query.clone()).await.map(answers::backups);
        }
        let listed = self.ask(node_id, addr, Method::ListBackups, query, LISTING_MAX);
        listed.await.map(answers::backups)
    }

    async fn read_backup(&self, node_id: NodeId, addr: SocketAddr) -> Result<RpcStream, RpcError> {
        let member = self.lifecycle.state().require_member()?;
        if node_id != member.node_id {
            return self.open(member.ports.long_calls(), node_id, addr, Method::ReadBackup).await;
        }
        let [ours, served] = calls::pair();
        // The result is dropped, because the caller sees a failure on its own end of the stream.
        shoal_spawn::spawn(async move { drop(shoal_volumes::serve_file(served).await) });
        Ok(ours)
    }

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

    async fn push_image(
        &self,
        name: Reference,
        nodes: Vec<Source>,
    ) -> Result<(Digest, Vec<Result<u64, RpcError>>), RpcError> {
        let (_, own) = self.lifecycle.state().require_manager()?;
        let (digest, taken) = self.spread.push(name, own, nodes).await?;
        Ok((digest, taken.into_iter().map(|it| it.map_err(answers::error)).collect()))
    }

    async fn needs(&self) -> Result<Needs, RpcError> {
        match self.local().state {
            LocalState::Inactive => Ok(Needs::default()),
            _ => self.spread.needs().await,
        }
    }

    async fn second_copy(&self, service_id: ServiceId) -> Result<SecondCopy, RpcError> {
        match self.lifecycle.state().require_manager() {
            Ok(_) => self.spread.second_copy(service_id).await,
            _ => Ok(SecondCopy::Done),
        }
    }

    fn offer_steps(&self, lookup: StepLookup) {
        self.spread.offer_steps(lookup);
    }

    async fn find_step(&self, key: Digest, below: Vec<Layer>) -> Result<Option<Step>, RpcError> {
        self.spread.find_step(key, below).await
    }

    fn join_token(&self, cluster: &Cluster, role: NodeRole) -> String {
        join_token(cluster, role)
    }

    async fn status(&self) -> Result<shoal_wire::v1::status::Status, RpcError> {
        self.status.status().await
    }

    fn status_changed(&self) -> futures_util::future::BoxFuture<'static, ()> {
        self.status.changed()
    }

    async fn metrics(&self) -> String {
        metrics::render(&self.engine, &self.lifecycle, &self.disk, &self.proxy, &self.status).await
    }
}

impl Daemon {
    pub(crate) fn backups(&self) -> ClusterBackups<'_> {
        ClusterBackups { lifecycle: &self.lifecycle, engine: &self.engine, spread: &self.spread }
    }

    /// What a node must prove when this manager calls it.
    fn expect(&self, node_id: NodeId) -> Result<Expect, RpcError> {
        let (manager, _) = self.lifecycle.state().require_manager()?;
        let key = manager.store().view().node(node_id).map(|node| node.public_key_digest);
        let text = || format!("node `{node_id}` is not known to this manager: try again");
        let key = key.ok_or_else(|| RpcError::new(ErrorCode::Unavailable, text()))?;
        Ok(Expect::Node(node_id, Some(key)))
    }

    /// Begins a call to another node's bulk port.
    async fn open(
        &self,
        calls: std::sync::Arc<dyn Connector>,
        node_id: NodeId,
        addr: SocketAddr,
        method: Method,
    ) -> Result<RpcStream, RpcError> {
        let mut opened = Err(RpcError::new(ErrorCode::Unavailable, "no request was sent"));
        for place in places(&self.engine, node_id, addr) {
            let stream = calls.open(place, self.expect(node_id)?, method);
            opened = stream.await.map_err(|err| unreachable(node_id, &err));
            if opened.is_ok() {
                break;
            }
        }
        opened
    }

    /// Asks another node's bulk port for a report.
    pub(crate) async fn ask<T: serde::de::DeserializeOwned + Send>(
        &self,
        node_id: NodeId,
        addr: SocketAddr,
        method: Method,
        request: &(impl serde::Serialize + Sync),
        deadline: Duration,
    ) -> Result<T, RpcError> {
        let member = self.lifecycle.state().require_member()?;
        let mut failure = String::new();
        for place in places(&self.engine, node_id, addr) {
            let (calls, expect) = (member.ports.calls(), self.expect(node_id)?);
            let asked = call(&*calls, place, expect, method, request, deadline);
            match asked.await {
                Ok(said) => return Ok(said),
                Err(CallError::Remote(err)) => return Err(answers::error(err)),
                Err(err) => failure = chain(&err),
            }
        }
        // The failure may quote the reason with which the node has closed the connection.
        let text = format!("node `{node_id}` does not answer: {failure}");
        Err(answers::error(RpcError::new(ErrorCode::Unavailable, text)))
    }
}

fn unreachable(node_id: NodeId, err: &dyn std::error::Error) -> RpcError {
    RpcError::new(
        ErrorCode::Unavailable,
        format!("node `{node_id}` does not answer: {}", chain(err)),
    )
}

/// Where a node's bulk port may be: at its own address, and for one behind a NAT at its address in the mesh.
fn places(
    engine: &EngineHandle,
    node_id: NodeId,
    addr: SocketAddr,
) -> impl Iterator<Item = SocketAddr> {
    let mesh = engine.overlay().and_then(|overlay| overlay.mesh_address(node_id));
    let mesh = mesh.map(|ip| SocketAddr::new(ip.into(), addr.port()));
    [Some(addr), mesh].into_iter().flatten()
}
