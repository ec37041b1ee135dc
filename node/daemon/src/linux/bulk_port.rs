//! Serves the bulk port. Managers use it to read this node's task logs, load and network paths to
//! its peers, and to connect to its tasks. Nodes use it to fetch images and to send volume data.

use crate::machine::KnownManagers;
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use shoal_agent::images::Spread;
use shoal_api::TaskTunnels;
use shoal_model::primitives::error::chain;
use shoal_model::rpc::{Access, Method};
use shoal_queries::Responder;
use shoal_transport::query::OwnNode;
use shoal_transport::{Expect, Peer, PeerIdentity, RpcHandler, RpcStream, StreamError};
use std::sync::Arc;

/// Handles queries from managers, whether they arrive at the bulk port or come from this process.
#[derive(Clone)]
pub(crate) struct ThisNode {
    pub(crate) responder: Responder,
    pub(crate) tunnels: TaskTunnels,
}

impl OwnNode for ThisNode {
    fn serve(&self, method: Method, stream: RpcStream) -> BoxFuture<'_, Result<(), StreamError>> {
        match method {
            Method::Reach => self.tunnels.serve(stream),
            _ => self.responder.serve(method, stream),
        }
    }
}

pub(super) struct BulkHandler {
    pub(super) managers: KnownManagers,
    /// The control port's handler. It is used here to get notified when `managers` has changed.
    pub(super) control: Arc<dyn RpcHandler>,
    pub(super) spread: Spread,
    pub(super) volume_supervisor: shoal_volumes::VolumeSupervisor,
    pub(super) this_node: ThisNode,
}

#[async_trait]
impl RpcHandler for BulkHandler {
    /// Grants access based on the node's list of managers. The node has no list of workers, so it
    /// queries the leader about callers that are workers.
    fn rights(&self, caller: &PeerIdentity) -> Access {
        let is_listed =
            (self.managers)().iter().any(|manager| Expect::exactly(manager).admits(caller));
        if is_listed { Access::Manager } else { Access::Node }
    }

    fn knows_workers(&self) -> bool {
        false
    }

    fn rights_changed(&self, _: Access) -> BoxFuture<'static, ()> {
        // The control port's handler is given `Access::Open`, because the caller may have fewer
        // rights there than at the bulk port.
        self.control.rights_changed(Access::Open)
    }

    async fn handle(&self, peer: Peer, method: Method, stream: RpcStream) {
        let served = match method {
            Method::Pieces | Method::TakeImage => {
                let Some(caller) = peer.identity else { return };
                self.spread.serve(caller, method, stream).await
            }
            Method::VolumeFiles | Method::VolumeSnapshot => {
                let Some(caller) = &peer.identity else { return };
                self.volume_supervisor.serve(caller, method, stream).await
            }
            _ => self.this_node.serve(method, stream).await,
        };
        // A broken stream only affects its caller, which already sees the failure.
        if let Err(err) = served {
            tracing::debug!(addr = %peer.addr, err = %chain(&err), "a bulk transfer ended early");
        }
    }
}
