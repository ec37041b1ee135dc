//! Serves the bulk port: managers read the logs of this node's tasks, its load, and its paths to its peers, and
//! reach into its tasks. Nodes get images, and send the data of volumes.

use super::task_logs::read;
use crate::lifecycle::refuse;
use crate::machine::KnownManagers;
use async_trait::async_trait;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use shoal_agent::images::Spread;
use shoal_api::TaskTunnels;
use shoal_engine::EngineHandle;
use shoal_history::grep::Lines;
use shoal_model::TaskId;
use shoal_model::control::{LogLine, LogsRequest};
use shoal_model::error::chain;
use shoal_model::rpc::{Access, ErrorCode, Method, RpcError};
use shoal_overlay_net::NodeNetCheck;
use shoal_transport::{Expect, Peer, PeerIdentity, RpcHandler, RpcStream, StreamError};
use std::sync::Arc;
use tokio::sync::mpsc;

/// Maximum number of queued lists of additional tasks to follow.
const FURTHER_TASKS_WAITING_MAX: usize = 16;

pub(super) struct BulkHandler {
    pub(super) engine: EngineHandle,
    pub(super) managers: KnownManagers,
    /// Signals when `managers` has changed.
    pub(super) control: Arc<dyn RpcHandler>,
    pub(super) spread: Spread,
    pub(super) keeper: shoal_volumes::Keeper,
    pub(super) tunnels: TaskTunnels,
    pub(super) journal: shoal_history::events::Journal,
    pub(super) usage: shoal_history::usage::Recorder,
    pub(super) resource_calls: shoal_api::ResourceCalls,
}

impl BulkHandler {
    async fn serve_loads(&self, mut stream: RpcStream) -> Result<(), StreamError> {
        let tasks = stream.recv::<Vec<TaskId>>().await?.unwrap_or_default();
        stream.reply(&Ok(super::usage::task_loads(&self.usage, &tasks))).await
    }

    async fn serve(&self, mut stream: RpcStream) -> Result<(), StreamError> {
        let Some(request) = stream.recv::<LogsRequest>().await? else {
            return Ok(());
        };
        let (further, wanted) = mpsc::channel(FURTHER_TASKS_WAITING_MAX);
        match read(&self.engine, request, wanted).await {
            Err(error) => stream.reply::<LogLine>(&Err(error)).await,
            Ok(lines) => answer(stream, lines, further).await,
        }
    }
}

/// Sends lines to the caller, and receives from it additional tasks to follow.
async fn answer(
    stream: RpcStream,
    mut lines: Lines,
    further: mpsc::Sender<Vec<TaskId>>,
) -> Result<(), StreamError> {
    let (mut sender, mut receiver) = stream.split();
    let mut further = Some(further);
    loop {
        tokio::select! {
            line = lines.next() => match line {
                Some(line) => sender.send(&line).await?,
                None => return sender.finish().await,
            },
            asked = receiver.recv::<Vec<TaskId>>() => match asked? {
                // An empty list means that no more tasks will follow.
                Some(tasks) if tasks.is_empty() => further = None,
                Some(tasks) => {
                    if let Some(further) = &further
                        && further.send(tasks).await.is_err()
                    {
                        return sender.finish().await;
                    }
                }
                // The caller is gone: a container that writes nothing would never let this side find out.
                None => return Ok(()),
            },
        }
    }
}

#[async_trait]
impl RpcHandler for BulkHandler {
    /// Grants access by the node's list of managers. There is no list of workers, so the leader is asked about those.
    fn rights(&self, caller: &PeerIdentity) -> Access {
        let is_listed = (self.managers)().iter().any(|it| Expect::exactly(it).admits(caller));
        if is_listed { Access::Manager } else { Access::Node }
    }

    fn knows_workers(&self) -> bool {
        false
    }

    fn rights_changed(&self, _: Access) -> BoxFuture<'static, ()> {
        // The caller may have fewer rights at the control port than here.
        self.control.rights_changed(Access::Open)
    }

    async fn handle(&self, peer: Peer, method: Method, mut stream: RpcStream) {
        let served = match method {
            Method::TaskLogs => self.serve(stream).await,
            Method::Events => super::journal::serve(&self.journal, stream).await,
            Method::Usage => {
                let json = |reading| serde_json::to_string(&reading).unwrap_or_default();
                stream.reply(&super::usage::read(&self.engine).await.map(json)).await
            }
            Method::Resources => self.resource_calls.serve(stream).await,
            Method::TaskLoads => self.serve_loads(stream).await,
            Method::NetCheck => stream.reply(&net_check(&self.engine).await).await,
            Method::Reach => self.tunnels.serve(stream).await,
            Method::Pieces | Method::TakeImage => {
                let Some(caller) = peer.identity else { return };
                self.spread.serve(caller, method, stream).await
            }
            Method::ListBackups => shoal_volumes::serve_backups(stream).await,
            Method::ReadBackup => shoal_volumes::serve_file(stream).await,
            Method::VolumeFiles | Method::VolumeSnapshot => {
                let Some(caller) = &peer.identity else { return };
                self.keeper.serve(caller, method, stream).await
            }
            _ => {
                return refuse(stream, "this port only serves bulk transfers").await;
            }
        };
        // A broken stream only affects its caller, which already sees the failure.
        if let Err(err) = served {
            tracing::debug!(addr = %peer.addr, err = %chain(&err), "a bulk transfer ended early");
        }
    }
}

/// Reports this node's paths to its peers, and the published ports that other processes use.
pub(crate) async fn net_check(engine: &EngineHandle) -> Result<NodeNetCheck, RpcError> {
    match engine.overlay() {
        Some(overlay) => {
            let firewall_warnings = engine.firewall_warnings().await;
            Ok(NodeNetCheck { firewall_warnings, ..overlay.check().await })
        }
        None => {
            Err(RpcError::new(ErrorCode::Unavailable, "the node currently has no overlay network"))
        }
    }
}
