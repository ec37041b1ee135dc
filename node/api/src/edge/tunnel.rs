//! The node's side of `svc exec`, `svc run`, `svc cp` and `svc port-forward`: a tunnel that gives a
//! manager access to one task, and nothing else. A build for this node's platform uses the same
//! kind of tunnel, which then reaches only the builder.

use super::listener::Client;
use crate::caller::{Caller, Confinement, Permission};
use crate::error::{ApiError, ApiResult, chain};
use futures_util::future::BoxFuture;
use http::{HeaderMap, Method, StatusCode, header};
use shoal_engine::EngineHandle;
use shoal_model::messages::task_access::{Purpose, ReachRequest, Target};
use shoal_model::primitives::error::printable;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::{ContainerId, TaskId};
use shoal_transport::tunnel::relay;
use shoal_transport::{RpcStream, StreamError};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::{Semaphore, mpsc};

/// The maximum number of concurrent tunnels. This leaves half of a manager's streams for logs and
/// images.
const TUNNELS_MAX: usize = 128;
const AUTHOR_CHARS_MAX: usize = 256;
const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);

/// Opens tunnels into the tasks of this node. The daemon is responsible for authorizing the
/// callers.
#[derive(Clone)]
pub struct TaskTunnels {
    engine: EngineHandle,
    clients: mpsc::Sender<(Caller, std::os::unix::net::UnixStream)>,
    permits: Arc<Semaphore>,
}

/// The connections to the API that come through [`TaskTunnels`].
pub struct TunnelClients(mpsc::Receiver<(Caller, std::os::unix::net::UnixStream)>);

enum FarEnd {
    Api(UnixStream),
    Port(PortEnd),
}

/// A tunnel's TCP connection to a task's port. The connection is reset unless the tunnel has ended
/// cleanly, so that the task's program does not mistake truncated data for complete data.
struct PortEnd {
    stream: TcpStream,
    is_whole: bool,
}

impl TaskTunnels {
    /// Creates the tunnels. The returned `TunnelClients` must be given to the API's server.
    pub fn new(engine: EngineHandle) -> (Self, TunnelClients) {
        let (clients, waiting) = mpsc::channel(1);
        let permits = Arc::new(Semaphore::new(TUNNELS_MAX));
        (Self { engine, clients, permits }, TunnelClients(waiting))
    }

    /// Serves one call of `Method::Reach`. Dropping the future breaks the tunnel.
    ///
    /// # Errors
    /// The call broke.
    pub fn serve(&self, mut stream: RpcStream) -> BoxFuture<'_, Result<(), StreamError>> {
        Box::pin(async move {
            let Some(request) = stream.recv().await? else { return Ok(()) };
            let permit = self.permits.try_acquire();
            let opened = match permit {
                Ok(_) => self.open(request).await,
                Err(_) => Err(refusal(format!(
                    "the node is at its limit of {TUNNELS_MAX} open tunnels: close some of them"
                ))),
            };
            let end = match opened {
                Ok(end) => end,
                Err(error) => return stream.reply::<()>(&Err(error)).await,
            };
            stream.send(&Ok::<_, RpcError>(())).await?;
            let (read, write) = stream.into_bytes().await?;
            let carrier = Box::new(tokio::io::join(read, write));
            let relayed = match end {
                FarEnd::Api(mut socket) => relay(&mut socket, carrier).await,
                FarEnd::Port(mut end) => {
                    relay(&mut end.stream, carrier).await.inspect(|()| end.is_whole = true)
                }
            };
            relayed.map_err(StreamError::Lost)
        })
    }

    async fn open(
        &self,
        ReachRequest { task_id, target, author, purpose }: ReachRequest,
    ) -> Result<FarEnd, RpcError> {
        let author = printable(&author, AUTHOR_CHARS_MAX);
        let (container_id, port) = match target {
            Target::Api => {
                return self.open_api((&author, purpose), Confinement::Task(task_id)).await;
            }
            Target::UnprivilegedApi => {
                return self
                    .open_api((&author, purpose), Confinement::UnprivilegedTask(task_id))
                    .await;
            }
            Target::Builder => {
                return self.open_api((&author, purpose), Confinement::Builds(None)).await;
            }
            Target::StackBuilder(scope) => {
                return self
                    .open_api((&author, purpose), Confinement::Builds(Some(Arc::new(scope))))
                    .await;
            }
            Target::Port { container_id, port } => (container_id, port),
        };
        let denied = |err: ApiError| RpcError::new(ErrorCode::PermissionDenied, err.message());
        require_owner(&self.engine, task_id, container_id).await.map_err(denied)?;
        let container = container_id.to_string();
        let connecting = self.engine.connect_inside(&container, port);
        let answer = tokio::time::timeout(CONNECT_TIME_MAX, connecting).await;
        let answer = answer.unwrap_or_else(|late| Ok(Err(late.into())));
        match answer.map_err(|err| refusal(chain(&err)))? {
            Ok(stream) => {
                let end = PortEnd { stream, is_whole: false };
                self.engine.on_behalf_of(&author).note_port_forward(&container, port).await;
                Ok(FarEnd::Port(end))
            }
            Err(err) => Err(refusal(format!("port {port}: {}", err.kind()))),
        }
    }

    async fn open_api(
        &self,
        (author, purpose): (&str, Option<Purpose>),
        confinement: Confinement,
    ) -> Result<FarEnd, RpcError> {
        let pair = UnixStream::pair().and_then(|(ours, theirs)| Ok((ours, theirs.into_std()?)));
        let (ours, theirs) = pair.map_err(refusal)?;
        let caller = Caller {
            confinement: Some(confinement),
            purpose,
            ..Caller::new(author, Permission::Write)
        };
        self.clients
            .send((caller, theirs))
            .await
            .map_err(|_| refusal("the node's daemon is stopping"))?;
        Ok(FarEnd::Api(ours))
    }
}

fn refusal(reason: impl ToString) -> RpcError {
    RpcError::new(ErrorCode::Unavailable, reason.to_string())
}

impl Drop for PortEnd {
    fn drop(&mut self) {
        if !self.is_whole {
            // Setting the option only fails if the connection is already gone.
            drop(self.stream.set_zero_linger());
        }
    }
}

impl TunnelClients {
    /// Passes the connections on to the server, on the server's runtime.
    pub(crate) async fn admit(&mut self, clients: &mpsc::Sender<Client>) {
        while let Some((caller, socket)) = self.0.recv().await {
            match UnixStream::from_std(socket) {
                // Sending fails only while the server stops, and the manager then sees the tunnel
                // close.
                Ok(socket) => drop(clients.send((socket, caller)).await),
                Err(err) => tracing::warn!(%err, "a tunnel into a task was dropped"),
            }
        }
    }
}

/// Whether the caller's connection is a tunnel that closes after one request. This restriction
/// exists because the manager must record each refusal in its audit log, but reads only the start
/// of the node's first response. Only root can open tunnels without it.
pub(crate) fn is_for_one_request(caller: &Caller) -> bool {
    caller.purpose.is_some() || matches!(caller.confinement, Some(Confinement::Builds(Some(_))))
}

/// Refuses the header `Expect` in a tunnel that ends after one request, because the status 100
/// would come before the real answer.
pub(crate) fn require_one_answer(caller: &Caller, headers: &HeaderMap) -> ApiResult<()> {
    if is_for_one_request(caller) && headers.contains_key(header::EXPECT) {
        let text = "a request in a tunnel can't have the header `Expect`: leave it out";
        return Err(ApiError::new(StatusCode::FORBIDDEN, text));
    }
    Ok(())
}

/// Refuses a request that does not match the purpose of its tunnel, so that the manager's audit
/// record is accurate.
pub(crate) fn require_purpose(
    purpose: Option<Purpose>,
    method: &Method,
    path: &str,
) -> ApiResult<()> {
    let Some(purpose) = purpose else { return Ok(()) };
    let is_served = match path.split('/').collect::<Vec<_>>()[..] {
        ["", "containers", _, "archive"] => match purpose {
            Purpose::CopyIn => method != Method::GET,
            Purpose::CopyOut => method != Method::PUT,
            Purpose::Exec | Purpose::Attach => false,
        },
        ["", "containers", _, "exec"] | ["", "exec", ..] => purpose == Purpose::Exec,
        _ => purpose == Purpose::Attach,
    };
    if is_served {
        return Ok(());
    }
    let (purpose, header) = (purpose.as_str(), Purpose::HEADER);
    let text = format!(
        "this tunnel serves only `{purpose}`: set another purpose in the header `{header}`"
    );
    Err(ApiError::new(StatusCode::FORBIDDEN, text))
}

/// Refuses a path outside of the confinement. The path has no version prefix.
pub(crate) async fn confine(
    engine: &EngineHandle,
    confinement: Confinement,
    method: &Method,
    path: &str,
) -> ApiResult<()> {
    match confinement {
        Confinement::Task(task_id) => confine_to_task(engine, task_id, path).await,
        Confinement::UnprivilegedTask(task_id) => confine_unprivileged(engine, task_id, path).await,
        Confinement::Builds(_) => confine_to_builds(method, path),
    }
}

/// Allows only the routes for a build, its session, its cached context, and inspecting its result.
fn confine_to_builds(method: &Method, path: &str) -> ApiResult<()> {
    match path.split('/').collect::<Vec<_>>()[..] {
        ["", "build" | "session"] | ["", "shoal", "v1", "build", "contexts", _] => Ok(()),
        // Allow only `GET`. With any other method, this path would refer to an image whose name
        // ends in `/json`.
        ["", "images", _, "json"] if method == Method::GET => Ok(()),
        _ => Err(ApiError::new(StatusCode::FORBIDDEN, "a tunnel to a builder only serves builds")),
    }
}

/// Refuses a path that does not lead to the execs or files of the task, or to the streams of a
/// one-off task. Only whole ids are accepted, so the route finds the container that was checked.
async fn confine_to_task(engine: &EngineHandle, task_id: TaskId, path: &str) -> ApiResult<()> {
    let whole = |id: &str| id.parse::<ContainerId>().ok().filter(|parsed| parsed.to_string() == id);
    let container_id = match path.split('/').collect::<Vec<_>>()[..] {
        ["", "containers", id, "exec" | "archive"] => whole(id),
        ["", "containers", id, "attach" | "start" | "wait" | "resize" | "kill"] => {
            let is_one_off =
                engine.inspect(id).await.is_ok_and(|info| info.config.ends_with_client);
            whole(id).filter(|_| is_one_off)
        }
        ["", "exec", id, "start" | "resize" | "json"] => {
            Some(engine.exec_inspect(id).await?.container_id)
        }
        _ => None,
    };
    let closed = "only the execs and files of a task's containers can be reached from another node";
    let container_id = container_id.ok_or_else(|| ApiError::new(StatusCode::FORBIDDEN, closed))?;
    require_owner(engine, task_id, container_id).await
}

/// Like [`confine_to_task`], but reports anything that belongs to another task as not found. An
/// admin's privileged exec is also reported as not found.
async fn confine_unprivileged(engine: &EngineHandle, task_id: TaskId, path: &str) -> ApiResult<()> {
    let missing = || ApiError::not_found(format!("task {task_id} has no such container or exec"));
    match confine_to_task(engine, task_id, path).await {
        Err(err) if err.status().is_client_error() => return Err(missing()),
        confined => confined?,
    }
    if let ["", "exec", id, _] = path.split('/').collect::<Vec<_>>()[..]
        && engine.exec_inspect(id).await?.config.privileged
    {
        return Err(missing());
    }
    Ok(())
}

async fn require_owner(engine: &EngineHandle, task_id: TaskId, id: ContainerId) -> ApiResult<()> {
    let info = engine.inspect(&id.to_string()).await?;
    if info.id == id && info.config.owner.task() == Some(task_id) {
        return Ok(());
    }
    let text = format!("container {id} does not belong to task {task_id}");
    Err(ApiError::new(StatusCode::FORBIDDEN, text))
}
