//! A cluster node's connections to the leader and to other nodes.

use super::board::ASKED_PER_PEER_MAX;
use futures_util::FutureExt as _;
use serde::de::DeserializeOwned;
use shoal_model::messages::images::ImageRequest;
use shoal_model::messages::session::ManagerPeer;
use shoal_model::primitives::error::chain;
use shoal_model::rpc::{ErrorCode, Method, RpcError};
use shoal_transport::limits::travel_time;
use shoal_transport::stream::Refused;
use shoal_transport::{CallError, Connector, Expect, StreamError, call};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

/// The timeout for delivering a request, or for receiving the beginning of a piece.
pub(super) const PIECE_WAIT_MAX: Duration = Duration::from_secs(10);
/// The timeout for the leader's response. A new leader may first wait for the nodes to send their
/// image lists.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(5);

/// A node's connections and runtimes while it is in a cluster.
#[derive(Clone)]
pub struct Link {
    /// The connector for calls to managers. Its connections also carry heartbeats, so it is used
    /// only on the [`Self::ordinary`] runtime.
    pub calls: Arc<dyn Connector>,
    pub ordinary: Handle,
    /// The connector for calls to other nodes. It is used on the [`Self::transfers`] runtime.
    pub bulk: Arc<dyn Connector>,
    /// The runtime of the bulk port. All work on it ends when the port closes.
    pub transfers: Handle,
    /// Returns the known managers, starting with the most recent leader.
    pub managers: Arc<dyn Fn() -> Vec<ManagerPeer> + Send + Sync>,
}

impl Link {
    /// Sends a request to the leader. Fails with [`ErrorCode::FailedPrecondition`] if this cluster
    /// does not share images between nodes.
    pub(super) async fn ask<T: DeserializeOwned + Send + 'static>(
        &self,
        request: ImageRequest,
    ) -> Result<T, RpcError> {
        let calls = Arc::clone(&self.calls);
        let managers = (self.managers)();
        let mut asking = tokio::task::JoinSet::new();
        let ask = async move {
            let mut failure = unavailable("no manager is known");
            for manager in managers {
                let addr = manager.addr;
                let expect = Expect::listed(&manager);
                let method = Method::Images;
                failure = match call(&*calls, addr, expect, method, &request, ANSWER_WAIT_MAX).await
                {
                    Ok(answer) => return Ok(answer),
                    Err(CallError::Remote(error)) if !error.code.is_retryable() => {
                        return Err(error);
                    }
                    Err(CallError::Stream {
                        err: StreamError::Refused(Refused::UnknownMethod),
                        ..
                    }) => {
                        let reason = "a manager is too old to track images: upgrade every node";
                        return Err(RpcError::new(ErrorCode::FailedPrecondition, reason));
                    }
                    Err(err) => unavailable(chain(&err)),
                };
            }
            Err(failure)
        };
        asking.spawn_on(ask.boxed(), &self.ordinary);
        asking.join_next().await.and_then(Result::ok).unwrap_or_else(|| Err(stopping()))
    }
}

/// Returns the timeout for receiving the first `bytes` of a piece. It allows for the piece sharing
/// bandwidth with the other pieces from the same node.
pub(super) fn piece_time_max(bytes: usize) -> Duration {
    PIECE_WAIT_MAX + travel_time(bytes * ASKED_PER_PEER_MAX)
}

pub(super) fn unavailable(reason: impl Into<String>) -> RpcError {
    RpcError::new(ErrorCode::Unavailable, reason)
}

pub(super) fn stopping() -> RpcError {
    unavailable("the node is leaving its cluster, or stopping")
}

/// Runs blocking file I/O outside the async runtime's worker threads.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, RpcError> {
    shoal_spawn::spawn_blocking(work).await.map_err(|_| stopping())
}
