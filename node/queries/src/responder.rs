//! Dispatches each query to its handler.

use crate::ingress::{self, OwnProxy};
use crate::json::{self, ResourcesRequest};
use crate::memory;
use crate::questions::{
    CheckNetwork, FindMissingPaths, ListBackups, ReadAudit, ReadAuditState, ReadRequestHistory,
    ReadUsage, TEXT_LENGTH_MAX,
};
use crate::storage::Storage;
use crate::{access_port, disk, docker, events, log_stream, paths, prune, usage};
use futures_util::future::BoxFuture;
use shoal_engine::EngineHandle;
use shoal_history::audit::AuditLog;
use shoal_history::events::Journal;
use shoal_history::failed_requests::FailureRecorder;
use shoal_history::requests::RequestRecorder;
use shoal_history::usage::Recorder;
use shoal_model::access::port::{CheckAccessPort, PortCheck};
use shoal_model::ingress::floating_ip::HoldAddresses;
use shoal_model::monitoring::readings::ReadMemory;
use shoal_model::primitives::error::{chain, printable};
use shoal_model::route::failed_requests::ReadFailedRequests;
use shoal_model::route::probe::ProbeRoutes;
use shoal_model::route::reachability::{CheckIngress, CheckProxy, ConnectToIngress};
use shoal_model::rpc::{ErrorCode, Method, RpcError};
use shoal_model::service::automation::ReadTaskLoads;
use shoal_model::storage::host_path::InspectPaths;
use shoal_model::storage::sqlite::FindSqlite;
use shoal_model::storage::uploaded_mount::FindWrittenCopies;
use shoal_overlay_net::{FloatingHandle, NodeNetCheck};
use shoal_spawn::AbortOnDropHandle;
use shoal_transport::query::{OwnNode, answer};
use shoal_transport::{RpcStream, StreamError};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, watch};

/// Timeout for inspecting paths, any of which may be on a network file system that hangs.
const PATHS_WAIT_MAX: Duration = Duration::from_secs(2);

/// Held while the disk is measured, so that impatient clients can't multiply the load on it.
static MEASURING: Mutex<()> = Mutex::const_new(());

/// Handles the queries to this node, except for tunnels, which the API handles. Authorization is up
/// to the daemon.
#[derive(Clone)]
pub struct Responder {
    pub storage: Storage,
    pub journal: Journal,
    pub audit: AuditLog,
    pub usage: Recorder,
    pub requests: RequestRecorder,
    pub failures: FailureRecorder,
    pub proxy: Arc<dyn OwnProxy>,
    pub floating: FloatingHandle,
    /// The API's server writes the state of its listener here.
    pub access_port: watch::Sender<PortCheck>,
    /// The daemon's main runtime. Disk work runs there, so that it is not cancelled when the bulk
    /// port stops.
    pub runtime: Handle,
}

impl OwnNode for Responder {
    fn serve(&self, method: Method, stream: RpcStream) -> BoxFuture<'_, Result<(), StreamError>> {
        let engine = &self.storage.engine;
        match method {
            Method::NetCheck => {
                Box::pin(answer::<CheckNetwork>(stream, async move |()| self.check_network().await))
            }
            Method::Usage => Box::pin(answer::<ReadUsage>(stream, async move |()| {
                Ok(json::write(&usage::read(engine).await?))
            })),
            Method::TaskLoads => Box::pin(answer::<ReadTaskLoads>(stream, async move |tasks| {
                Ok(usage::task_loads(&self.usage, &tasks))
            })),
            Method::Memory => Box::pin(answer::<ReadMemory>(stream, async move |()| {
                memory::read(engine, &self.usage).await
            })),
            Method::MissingPaths => Box::pin(answer::<FindMissingPaths>(stream, missing_paths)),
            Method::InspectPaths => Box::pin(answer::<InspectPaths>(stream, async move |asked| {
                Ok(paths::inspect(engine, asked).await)
            })),
            Method::FindSqlite => self.serve_sqlite(stream),
            Method::ProbeRoutes => self.serve_probes(stream),
            Method::WrittenCopies => {
                Box::pin(answer::<FindWrittenCopies>(stream, async move |images| {
                    Ok(engine.written_copies(images).await)
                }))
            }
            Method::RequestHistory => {
                Box::pin(answer::<ReadRequestHistory>(stream, async move |query| {
                    self.requests.query(query).await.ok_or_else(stopping)
                }))
            }
            Method::FailedRequests => self.serve_failures(stream),
            Method::CheckIngress => Box::pin(answer::<CheckIngress>(stream, async move |()| {
                Ok(ingress::check(&*self.proxy).await)
            })),
            Method::CheckProxy => Box::pin(answer::<CheckProxy>(stream, async move |()| {
                Ok(ingress::check_proxy(&*self.proxy).await)
            })),
            Method::CheckAccessPort => {
                Box::pin(answer::<CheckAccessPort>(stream, async move |question| {
                    Ok(access_port::check(self.access_port.subscribe(), question).await)
                }))
            }
            Method::ConnectToIngress => {
                Box::pin(answer::<ConnectToIngress>(stream, async move |address| {
                    Ok(ingress::connect(address).await)
                }))
            }
            Method::HoldAddresses => {
                Box::pin(answer::<HoldAddresses>(stream, async move |orders| {
                    let report = self.floating.obey(&orders).await;
                    report.map_err(|err| RpcError::new(ErrorCode::Unavailable, chain(&err)))
                }))
            }
            Method::Resources => Box::pin(self.serve_resources(stream)),
            Method::Docker => Box::pin(self.serve_docker(stream)),
            Method::ListBackups => {
                Box::pin(answer::<ListBackups>(stream, shoal_volumes::list_backups))
            }
            Method::ReadBackup => shoal_volumes::serve_file(stream),
            Method::Events => Box::pin(events::serve(&self.journal, stream)),
            Method::Audit => Box::pin(answer::<ReadAudit>(stream, async move |query| {
                self.audit.read(query).await
            })),
            Method::AuditState => {
                Box::pin(answer::<ReadAuditState>(stream, async move |()| self.audit.state().await))
            }
            Method::TaskLogs => Box::pin(log_stream::serve(engine, stream)),
            _ => Box::pin(refuse(stream)),
        }
    }
}

impl Responder {
    async fn check_network(&self) -> Result<NodeNetCheck, RpcError> {
        let mut check = net_check(&self.storage.engine).await?;
        let port = access_port::current(&self.access_port.subscribe()).await;
        check.firewall_warnings.extend(port.firewall);
        check.firewall_warnings.extend(
            port.problem.map(|problem| format!("the access port is not served: {problem}")),
        );
        Ok(check)
    }

    fn serve_failures(&self, stream: RpcStream) -> BoxFuture<'_, Result<(), StreamError>> {
        Box::pin(answer::<ReadFailedRequests>(stream, async move |query| {
            self.failures.query(query).await.ok_or_else(stopping)
        }))
    }

    fn serve_sqlite(&self, stream: RpcStream) -> BoxFuture<'_, Result<(), StreamError>> {
        Box::pin(answer::<FindSqlite>(stream, async move |asked| {
            Ok(crate::sqlite::find(&self.storage.engine, asked).await)
        }))
    }

    fn serve_probes(&self, stream: RpcStream) -> BoxFuture<'_, Result<(), StreamError>> {
        Box::pin(answer::<ProbeRoutes>(stream, async move |asked| {
            Ok(self.proxy.probe_routes(asked).await)
        }))
    }

    async fn serve_docker(&self, mut stream: RpcStream) -> Result<(), StreamError> {
        let Some(request) = stream.recv::<String>().await? else { return Ok(()) };
        let work = docker::serve(self.storage.engine.clone(), request);
        let outcome = shoal_spawn::spawn_on(&self.runtime, work).await;
        stream.reply(&outcome.unwrap_or_else(|_| Err(stopping()))).await
    }

    async fn serve_resources(&self, mut stream: RpcStream) -> Result<(), StreamError> {
        let Some(request) = stream.recv::<String>().await? else { return Ok(()) };
        let work = shoal_spawn::spawn_on(&self.runtime, self.clone().resources(request));
        let outcome = tokio::select! {
            biased;
            outcome = AbortOnDropHandle::new(work) => outcome.unwrap_or_else(|_| Err(stopping())),
            // The caller sends nothing after its request, so if this returns, the caller has
            // cancelled.
            _ = stream.recv::<()>() => return Ok(()),
        };
        stream.reply(&outcome).await
    }

    /// Handles a `Resources` request. Disk work that has started continues even if the future is
    /// dropped.
    async fn resources(self, request: String) -> Result<String, RpcError> {
        let Self { storage, usage, .. } = self;
        let work = match json::read(&request)? {
            ResourcesRequest::Usage(query) => {
                return Ok(json::write(&usage.query(query).await.ok_or_else(stopping)?));
            }
            ResourcesRequest::Disk => {
                let turn = MEASURING.lock().await;
                let measuring = async move {
                    let measured = disk::measure(&storage).await;
                    drop(turn);
                    measured.map(|disk| json::write(&disk))
                };
                // Measuring reads directories, so it runs on a blocking thread. A slow disk must
                // not hold up the agent, which shares this runtime.
                shoal_spawn::spawn(shoal_spawn::poll_blocking(Box::pin(measuring)))
            }
            ResourcesRequest::Prune { request, author } => {
                let engine = storage.engine.on_behalf_of(&printable(&author, TEXT_LENGTH_MAX));
                let storage = Storage { engine, ..storage };
                shoal_spawn::spawn(async move {
                    prune::prune(&storage, request).await.map(|pruned| json::write(&pruned))
                })
            }
        };
        Ok(work.await.map_err(|_| stopping())??)
    }
}

/// Reports this node's paths to its peers, and the published ports that other processes use.
async fn net_check(engine: &EngineHandle) -> Result<NodeNetCheck, RpcError> {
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

/// Keeps the paths that certainly do not exist.
async fn missing_paths(mut paths: Vec<String>) -> Result<Vec<String>, RpcError> {
    let looking = shoal_spawn::spawn_blocking(move || {
        paths.retain(|path| matches!(Path::new(path).try_exists(), Ok(false)));
        paths
    });
    let missing = tokio::time::timeout(PATHS_WAIT_MAX, looking).await.ok().and_then(Result::ok);
    missing.ok_or_else(|| {
        RpcError::new(ErrorCode::Unavailable, "the node's file systems do not respond")
    })
}

async fn refuse(mut stream: RpcStream) -> Result<(), StreamError> {
    let error = RpcError::new(ErrorCode::NotLeader, "this port only serves bulk transfers");
    stream.reply::<()>(&Err(error)).await
}

fn stopping() -> RpcError {
    RpcError::new(ErrorCode::Unavailable, "the node's daemon is stopping: try again")
}
